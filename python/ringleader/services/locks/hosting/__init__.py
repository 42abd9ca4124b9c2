"""The lock service on a node: `ringleader.services.locks` with a consensus group, peers and
sockets."""
