"""Runs replicated objects on the runtime: the service, the way of a call, and monitoring."""
