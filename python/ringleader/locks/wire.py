"""What the threaded and the asyncio client share to reach a server: the clock, and whom to dial."""

from __future__ import annotations

import ipaddress
import random
import socket
import sys
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from ringleader._internal.threads import start_thread
from ringleader.locks.options import Host
from ringleader.locks.protocol.session import ANSWER_S_MIN, PING, SAFE, Session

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
#: How long a lookup may take before the addresses that the name had earlier are used.
_LOOKUP_S = 0.25


class Attempt(NamedTuple):
    """Whom to dial next, after which pause, and how long each stage of the attempt may take."""

    host: Host
    pause_s: float
    wait_s: float

    def __str__(self) -> str:
        name, port = self.host
        return f"[{name}]:{port}" if ":" in name else f"{name}:{port}"


class Servers:
    """Takes a session's hosts in turn, and the addresses of each host in turn.

    A name is looked up again for each attempt, so the session follows changes in DNS.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._random = random.SystemRandom()  # the program may have seeded the shared generator
        self._given = self._shuffled(session.options.hosts)
        self._turn = -1
        self._lookups: dict[Host, Future[None]] = {}
        #: The addresses of each host, with the one that was tried longest ago first.
        self._addresses: dict[Host, list[Host]] = {}
        self._failures, self._began_s = -1, session.now()

    def next(self) -> Attempt:
        session, timeout_s = self._session, self._session.timeout_s
        has_worked = session.safe_until > self._began_s + timeout_s * (SAFE + PING)
        self._failures, self._began_s = 0 if has_worked else self._failures + 1, session.now()
        hosts = [*self._given, *session.learned]
        self._turn = (self._turn + 1) % len(hosts)
        count = sum(len(self._addresses.get(host, [host])) for host in hosts)
        rounds = self._failures // count
        pause_s = min(0.02 * rounds, timeout_s * PING / count)
        return Attempt(hosts[self._turn], pause_s, _first_wait_s(timeout_s) * min(1 + rounds, 3))

    def look_up(self, attempt: Attempt) -> tuple[Future[None], float] | None:
        """Start to look up a name.  Returns what to wait for, and for how long at most."""
        host = attempt.host
        if _is_address(host):
            self._addresses[host] = [host]
            return None
        if host not in self._lookups or self._lookups[host].done():
            self._lookups[host] = start_thread(
                partial(self._resolve, host), "ringleader.locks lookup"
            )
        return self._lookups[host], _LOOKUP_S if host in self._addresses else attempt.wait_s

    def address(self, attempt: Attempt) -> Host:
        """The address to dial.  Raises the error of the lookup if the name never had one."""
        if attempt.host not in self._addresses:
            lookup = self._lookups[attempt.host]
            if not lookup.done():
                raise TimeoutError("the lookup of the name got no reply")
            lookup.result()
        first, *others = self._addresses[attempt.host]
        self._addresses[attempt.host] = [*others, first]
        return first

    def _resolve(self, host: Host) -> None:
        found = [_numeric(each[4]) for each in socket.getaddrinfo(*host, type=socket.SOCK_STREAM)]
        known = [each for each in self._addresses.get(host, ()) if each in found]
        self._addresses[host] = self._shuffled([*{*found} - {*known}]) + known

    def _shuffled(self, hosts: list[Host]) -> list[Host]:
        return self._random.sample(hosts, len(hosts))


def round_s(hosts: list[Host], timeout_s: float) -> float:
    """How long it takes to try each host once if all are silent.  A name counts as three."""
    return _first_wait_s(timeout_s) * sum(1 if _is_address(host) else 3 for host in hosts)


def _first_wait_s(timeout_s: float) -> float:
    return max(ANSWER_S_MIN, timeout_s * PING)


def _is_address(host: Host) -> bool:
    with suppress(ValueError):
        return bool(ipaddress.ip_address(host[0]))
    return False


def _numeric(address: tuple[Any, ...]) -> Host:
    """The address of a socket as a host.  An IPv6 address keeps its zone."""
    ip, port, *more = address
    return f"{ip}%{more[1]}" if more and more[1] and "%" not in ip else ip, port
