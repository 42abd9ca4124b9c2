"""The small files of a data directory: its identity, disk ids and feature level."""
