"""Ports for the servers of tests. Each process has a range of its own, so workers never collide."""

import atexit
import socket
from collections.abc import Iterator
from functools import cache
from itertools import cycle

#: The demo takes ports from 21,000 on, and Linux gives those from 32,768 on to clients.
PORT_MIN, PORT_MAX = 10_000, 21_000
RANGE_PORTS = 1_375


@cache
def _own_ports() -> Iterator[int]:
    """Reserve a range by listening on its first port until this process ends."""
    for first in range(PORT_MIN, PORT_MAX, RANGE_PORTS):
        try:
            atexit.register(socket.create_server(("127.0.0.1", first)).close)
        except OSError:
            continue
        return cycle(range(first + 1, first + RANGE_PORTS))
    raise RuntimeError("Other test processes hold all ranges of ports. Use fewer WORKERS.")


def _is_free(port: int) -> bool:
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


def free_ports(count: int) -> list[int]:
    """Return consecutive free ports. A port is handed out again only after all others were."""
    found: list[int] = []
    for _, port in zip(range(2 * RANGE_PORTS), _own_ports(), strict=False):
        if not _is_free(port):
            continue
        found = [*found, port] if found and found[-1] + 1 == port else [port]
        if len(found) == count:
            return found
    raise RuntimeError(f"There are no {count} consecutive free ports.")
