"""Pure functions that decide where replicas go, and that turn admin requests into new maps."""
