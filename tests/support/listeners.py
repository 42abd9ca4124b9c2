"""Finds servers that other machines could reach. Those of tests and benchmarks use loopback."""

import os
import sys
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

_LISTEN = "0A"


def exposed(*pids: int) -> list[str]:
    """Return the TCP addresses other than loopback on which these processes listen.

    Only Linux tells. On other systems, the list is empty.
    """
    found = []
    for process in (Path(f"/proc/{pid}") for pid in pids):
        own = set()
        for descriptor in process.glob("fd/*"):
            with suppress(OSError):  # it was closed meanwhile
                own.add(os.readlink(descriptor))
        for table in process.glob("net/tcp*"):
            for row in map(str.split, table.read_text("utf-8").splitlines()[1:]):
                if row[3] == _LISTEN and f"socket:[{row[9]}]" in own:
                    found.append(outside_address(row[1]))
    return [address for address in found if address]


def outside_address(field: str) -> str:
    """Return an address of /proc/net/tcp or tcp6 as text, or "" if it is one of loopback."""
    digits, port = field.split(":")
    words = (int(digits[at : at + 8], 16) for at in range(0, len(digits), 8))
    host = ip_address(b"".join(word.to_bytes(4, sys.byteorder) for word in words))
    host = getattr(host, "ipv4_mapped", None) or host
    return "" if host.is_loopback else f"{host} port {int(port, 16)}"
