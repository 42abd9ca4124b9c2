"""Turns the results of one run into the performance pages and the figures of the README."""
