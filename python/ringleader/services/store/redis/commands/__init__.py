"""The commands that the Redis server answers itself, or divides among shards."""
