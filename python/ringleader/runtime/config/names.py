"""The valid names, hosts and weights of nodes: in a cluster file, and in commands."""

from __future__ import annotations

import re

NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}")
DC = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,63}")
HOST = re.compile(r"[A-Za-z0-9_.:%-]{1,255}")
NAME_RULE = "up to 64 letters, digits, '_', '-' and '.', with a letter or digit first"
DC_RULE = "up to 64 letters, digits, '_' and '-', with a letter or digit first"
WEIGHT_MAX = 10**6


def is_host(name: str) -> bool:
    """Whether this can be a host name."""
    try:
        name.encode("idna")
    except UnicodeError:
        return False
    return True
