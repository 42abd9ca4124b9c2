"""The replicated stores that are measured side by side: real processes, three members each.

Each store is asked where it is best: for writes and fresh reads at its leader, and for reads that
may be stale at all members.
"""
