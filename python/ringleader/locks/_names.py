"""The addresses of a session's hosts."""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from ringleader._internal.threads import start_thread
from ringleader.locks.options import Host


class Server(NamedTuple):
    """One address of a host.  Its certificate must have the name of `host`."""

    host: Host
    address: Host

    def __str__(self) -> str:
        return shown(self.host)


class Names:
    """Looks names up in threads.  A name keeps its last addresses while its lookups fail."""

    def __init__(self, wake: Callable[[], object]) -> None:
        self._wake = wake
        self._lookups: dict[Host, Future[None]] = {}
        self._addresses: dict[Host, list[Host]] = {}

    def look_up(self, hosts: list[Host]) -> list[Future[None]]:
        """Look the names up again, and return what to wait for."""
        names = [host for host in hosts if not is_address(host)]
        for host in names:
            if host not in self._lookups or self._lookups[host].done():
                lookup = start_thread(partial(self._resolve, host), "ringleader.locks lookup")
                lookup.add_done_callback(lambda _: self._wake())
                self._lookups[host] = lookup
        return [self._lookups[host] for host in names]

    def servers(self, hosts: list[Host]) -> list[Server]:
        """The servers whose addresses are known."""
        return [
            Server(host, address)
            for host in dict.fromkeys(hosts)
            for address in ([host] if is_address(host) else self._addresses.get(host, []))
        ]

    def failure(self, host: Host) -> object:
        """Why a name that was looked up has no address."""
        lookup = self._lookups[host]
        return lookup.exception() if lookup.done() else "the lookup of the name got no reply"

    def _resolve(self, host: Host) -> None:
        found: list[Host] = []
        for *_, address in socket.getaddrinfo(*host, type=socket.SOCK_STREAM):
            ip, port = str(address[0]), int(address[1])
            if len(address) == 4 and address[3] and "%" not in ip:
                ip += f"%{address[3]}"  # an IPv6 address keeps its zone
            found.append((ip, port))
        self._addresses[host] = [*dict.fromkeys(found)]


def is_address(host: Host) -> bool:
    with suppress(ValueError):
        return bool(ipaddress.ip_address(host[0]))
    return False


def shown(host: Host) -> str:
    name, port = host
    return f"[{name}]:{port}" if ":" in name else f"{name}:{port}"
