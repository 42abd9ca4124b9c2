"""The TLS contexts, handshakes and listener that a node's ports share."""
