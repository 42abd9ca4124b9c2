"""The commands of the lock service: `lock` and `cell`."""
