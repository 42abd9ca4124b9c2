"""Replicates a Python class over several machines."""

from ringleader._extras import require

require("replicated", "ringleader.replicated")
