"""The parts of backups that all services share: the file, serving snapshots, and restoring."""
