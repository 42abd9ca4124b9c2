"""The runtime: it runs consensus groups on real disks and sockets, and imports no service."""
