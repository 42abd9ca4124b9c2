"""Runs the Lua scripts of EVAL in a sandbox that knows nothing of the store."""
