"""Moves replicas between nodes: the coordinator, and what leaders and other nodes do for it."""
