"""Suites that measure consensus, the log and the simulator in one process."""
