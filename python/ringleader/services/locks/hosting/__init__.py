"""Hosts the lock service on a node: it gives `services.locks` a replica, peers and sockets."""
