"""Tells systemd when a node is ready, by the protocol of sd_notify(3).

The packaged unit only shows that as its status. A unit with `Type=notify` also waits for it.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import Callable
from typing import Final

_VARIABLE: Final = "NOTIFY_SOCKET"
#: The seconds between two checks of a node that is not ready, and of one that is.
_UNREADY_POLL_S: Final = 0.25
_READY_POLL_S: Final = 5.0


def notify(*fields: str) -> bool:
    """Send fields such as "READY=1" to the service manager. Return whether that has worked."""
    if not (address := os.environ.get(_VARIABLE, "")).startswith(("/", "@")):
        return False
    text = "".join(f"{' '.join(field.split())}\n" for field in fields)
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.setblocking(False)
        target = f"\0{address[1:]}" if address[0] == "@" else address
        return sock.sendto(text.encode(errors="replace"), target) > 0
    return False


async def report_readiness(problems: Callable[[], list[str]]) -> None:
    """Report when a node is ready, and keep the line current that `systemctl status` shows.

    `problems` returns why the node is not ready. Without a service manager, this returns at once.
    """
    reported = None
    while _VARIABLE in os.environ:
        found = problems()
        fields = [f"STATUS=not ready: {'; '.join(found)}"] if found else ["READY=1", "STATUS=ready"]
        if fields != reported and notify(*fields):
            reported = fields
        await asyncio.sleep(_UNREADY_POLL_S if found else _READY_POLL_S)
