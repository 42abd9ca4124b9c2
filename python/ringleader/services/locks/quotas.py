"""ZooKeeper's quotas: /zookeeper/quota/PATH/zookeeper_limits bounds the subtree at PATH.

Only hard limits refuse a write.  The sibling zookeeper_stats shows what is used.
"""

from __future__ import annotations

import re
from typing import Final

from ringleader.locks.jute import Code
from ringleader.services.locks.commands import KeeperError

ROOT: Final = b"/zookeeper/quota"
LIMITS: Final = b"/zookeeper_limits"
STATS: Final = b"/zookeeper_stats"

_HARD = re.compile(rb"(count|byte)HardLimit=([0-9]{1,18})")
_TEXT_BYTES_MAX = 256


def subtree_of(path: bytes, ending: bytes) -> bytes:
    """The subtree whose `LIMITS` or `STATS` this path is; else b""."""
    if path.endswith(ending) and path.startswith(ROOT + b"/"):
        return path[len(ROOT) : -len(ending)]
    return b""


def check(limits: bytes, used: tuple[int, int], more: tuple[int, int]) -> None:
    """Refuse growth beyond a hard limit.  `used` and `more` are znodes and bytes."""
    for unit, most in _HARD.findall(limits, 0, _TEXT_BYTES_MAX):
        at = 0 if unit == b"count" else 1
        if more[at] > 0 and used[at] + more[at] > int(most):
            raise KeeperError(Code.QUOTA_EXCEEDED)
