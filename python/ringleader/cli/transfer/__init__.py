"""`ringleader import` and `ringleader export`, which copy data between running servers.

Both sides are used through their ordinary protocols, so both directions are the same code. To
resume, a transfer compares the two sides. Its journal tells which differences it may remove.
"""
