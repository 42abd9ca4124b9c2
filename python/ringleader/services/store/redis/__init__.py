"""Redis clients: their connections, commands and replies."""
