"""Coordinates transactions across shards, and recovers those whose coordinator is lost."""
