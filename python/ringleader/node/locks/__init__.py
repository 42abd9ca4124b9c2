"""The lock service on a node: `ringleader.cell` with a consensus group, peers and sockets."""
