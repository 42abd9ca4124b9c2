# C types for hashes.py.

cpdef stable_hash(key)
