"""Plain-Python twins of ringleader._native, module for module and name for name.

They are slow, simple, and written independently of the C. The tests compare the two.
"""
