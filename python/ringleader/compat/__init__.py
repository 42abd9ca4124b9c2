"""Adapters that replace the key placement of other libraries, and move no key.

Each module is named after the library that it serves. It gives every key the same node as that
library does, and raises the same kinds of errors. This package imports none of its modules.
"""
