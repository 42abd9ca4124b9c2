"""The modules that write parts of the manual. `docs/generate.py` runs them all."""
