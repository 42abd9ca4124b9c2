"""Backups: their file, how a node serves one, and the ways from and to directories."""
