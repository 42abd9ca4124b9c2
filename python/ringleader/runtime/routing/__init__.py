"""The router, which takes each command to the leader of its shard, and retries it in order."""
