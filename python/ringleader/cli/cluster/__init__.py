"""The commands that start, change, back up, inspect and benchmark a cluster."""
