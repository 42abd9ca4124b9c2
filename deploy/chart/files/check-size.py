"""Exits with 1 if a StatefulSet of this size would stop pods that are members of the cluster.

Usage: check-size.py STATEFULSET SIZE HEADLESS_SERVICE HTTP_PORT

A cluster that does not answer passes, because the change may be what mends it. The script runs in
the image of any release, so it needs only the standard library and the nodes' page /layout.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import re
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterable
from typing import Any

#: The time for each of the three steps: to find the pods, to ask them, and to look up the members.
STEP_S = 5.0
LAYOUT_BYTES_MAX = 4 * 2**20


def answers(ask: Callable[[str], Any], hosts: Iterable[str]) -> dict[str, Any]:
    """Ask about all hosts at once, and return the results that arrive in time, by host."""
    found = {}

    def attempt(host: str) -> None:
        with contextlib.suppress(OSError, http.client.HTTPException, ValueError, LookupError):
            found[host] = ask(host)

    threads = [threading.Thread(target=attempt, args=[it], daemon=True) for it in hosts]
    deadline = time.monotonic() + STEP_S
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0, deadline - time.monotonic()))
    return dict(found)


def addresses(host: str) -> set[str]:
    """Return the IP addresses of a DNS name."""
    return {str(it[4][0]) for it in socket.getaddrinfo(host, None)}


def layout(address: str, port: int) -> tuple[int, list[str]]:
    """Return the version of a node's cluster map, and the names of the members in it."""
    with contextlib.closing(http.client.HTTPConnection(address, port, timeout=STEP_S)) as node:
        node.request("GET", "/layout")
        found = json.loads(node.getresponse().read(LAYOUT_BYTES_MAX))
    return found["epoch"], [it["name"] for it in found["nodes"]]


def check(name: str, size: int, service: str, port: int) -> int:
    """Print whether the size is safe, and return the exit code."""
    pods = answers(addresses, [service]).get(service, ())
    layouts = answers(lambda address: layout(address, port), pods)
    if not layouts:
        print("No node answers, so the size is not checked.")
        return 0

    _, members = max(layouts.values())  # a removed or lagging node has an older map
    ordinals = (re.fullmatch(rf"{name}-([0-9]+)", it) for it in members)
    beyond = [it[0] for it in ordinals if it and int(it[1]) >= size]
    # A member whose pod is already gone has no DNS name, and this change does not stop it.
    existing = answers(lambda pod: addresses(f"{pod}.{service}"), beyond)
    if not existing:
        print(f"A size of {size} stops no member.")
        return 0

    print(
        f"Nothing was changed, because a size of {size} would stop these members of the cluster: "
        f"{', '.join(sorted(existing))}. Shards could lose their majority. Keep the present size, "
        "or first run `ringleader cluster remove NAME` for each of them.\n"
        "Helm leaves a refused rollback pending. To end it, roll back to the revision that "
        "`helm history` lists as deployed. The option --no-hooks skips this check."
    )
    return 1


if __name__ == "__main__":
    sys.exit(check(sys.argv[1], int(sys.argv[2]), sys.argv[3], int(sys.argv[4])))
