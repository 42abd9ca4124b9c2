"""The transport between nodes: connections, authentication, frames and RPC."""
