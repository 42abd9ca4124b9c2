"""Suites that measure whole clusters, and the servers and clients that they run."""
