"""A cluster that changes while it runs: its map, and the moves of replicas between nodes."""
