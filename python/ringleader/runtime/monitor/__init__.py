"""Monitoring for operators: health, metrics, logs, and the status of all nodes."""
