"""Counts what one operation costs, and fails if that has changed. Run `python -m bench.counts`."""
