"""What a user writes to look up keys in a snapshot, in numba, Cython, C, and threads of Python."""
