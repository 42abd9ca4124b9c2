"""The clock that the threaded and the asyncio client share."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from functools import partial

#: Seconds on a steady clock that goes on while the machine sleeps, as the cell's timeouts do.
now: Callable[[], float]
if sys.platform == "linux":
    now = partial(time.clock_gettime, time.CLOCK_BOOTTIME)
elif sys.platform == "darwin":
    now = partial(time.clock_gettime, time.CLOCK_MONOTONIC)
else:
    now = time.monotonic

#: No wait is longer, because the timers of threads and loops stand still while the machine sleeps.
SLEEP_S_MAX = 1.0
