"""Consensus groups, and the routing of commands to their leaders."""
