"""Waits for a condition in an event loop."""

import asyncio
import time
from collections.abc import Callable


async def until(
    condition: Callable[[], object], seconds: float = 10.0, step: float = 0.005
) -> None:
    """Return as soon as `condition` holds, and fail if it does not within `seconds`."""
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"The condition did not hold within {seconds:g} s."
        await asyncio.sleep(step)
