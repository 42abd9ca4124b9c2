"""`ringleader import` and `ringleader export`, which copy data between running servers.

Both sides are used through their ordinary protocols, so both directions are the same code. A
transfer stores no state: to resume, it compares the two sides, and copies what differs.
"""
