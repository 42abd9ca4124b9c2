"""The parts of backups that belong to the store and the lock service. See also `runtime.backup`."""
