"""Turns the results of one run into docs/performance.md and the figures of the README."""
