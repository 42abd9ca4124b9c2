"""Plain-Python reference implementations of ringleader._native, with the same modules and names.

They are slow, simple, and written independently of the C. The tests compare the two.
"""
