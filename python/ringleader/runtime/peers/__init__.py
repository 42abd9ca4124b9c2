"""Connections between nodes: who is there, what is sent, and in which form."""
