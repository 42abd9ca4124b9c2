"""The cluster file, and what a node knows of its cluster: its identity, its level, its shards."""
