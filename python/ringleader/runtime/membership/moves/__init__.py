"""The coordinator, and the steps that move a replica."""
