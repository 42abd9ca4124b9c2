"""Durable storage for consensus cores.

`files` is the interface of a disk, and `directory` (with `spares`) a real one. `record` frames
records. `wal` (with `group_log`) writes the log of a node's groups, and `recovery` reads it at a
start. `examine` reads a log without changing it. `memory` is storage without a disk.
"""
