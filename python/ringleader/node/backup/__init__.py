"""Backups: their file format, how a node serves one, and how data directories become or use one."""
