"""Who may see keys, values and locks: who has the password, or else is on this machine."""

from __future__ import annotations

import ipaddress
import time
from collections.abc import Callable
from typing import Final, Literal, NamedTuple
from urllib.parse import unquote_to_bytes

from ringleader.node.console.interfaces import ConsoleHost
from ringleader.runtime.monitor.http_server import HttpRequest
from ringleader.runtime.net.listener import host_of, is_local_connection

#: An address may guess so often at once, and then once in `GUESS_S`.
GUESSES: Final = 5
GUESS_S: Final = 5.0
#: Further addresses count as one.
ADDRESSES_MAX: Final = 256


class AccessDecision(NamedTuple):
    """`state` is "password" if the right one would open, and "closed" if none would."""

    state: Literal["open", "password", "closed"]
    why: str = ""


class PasswordThrottle:
    """Throttles wrong passwords, by address."""

    def __init__(self, now_s: Callable[[], float] = time.monotonic) -> None:
        self._now_s = now_s
        #: When all its wrong guesses are forgotten.
        self._clear_s: dict[str, float] = {}

    def _account(self, address: str) -> str:
        now_s = self._now_s()
        self._clear_s = {it: at_s for it, at_s in self._clear_s.items() if at_s > now_s}
        return address if address in self._clear_s or len(self._clear_s) < ADDRESSES_MAX else ""

    def wait_s(self, address: str) -> float:
        """Until this address may try a password."""
        account = self._account(address)
        return max(0.0, self._clear_s.get(account, 0) - self._now_s() - (GUESSES - 1) * GUESS_S)

    def note_wrong(self, address: str) -> None:
        account = self._account(address)
        self._clear_s[account] = self._clear_s.get(account, self._now_s()) + GUESS_S


def password_of(request: HttpRequest) -> bytes | None:
    """It comes percent-encoded, as `Authorization: Bearer`, which no browser adds by itself."""
    scheme, _, given = request.headers.get("authorization", "").partition(" ")
    return unquote_to_bytes(given) if scheme.lower() == "bearer" else None


def is_own_name(header: str, own: str) -> bool:
    """Whether a `Host` is one that no stranger's DNS can point here.  Otherwise a foreign page
    could pass for the console (DNS rebinding), in a browser that is allowed in."""
    name = header[1:].partition("]")[0] if header.startswith("[") else header.partition(":")[0]
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return name.lower() in ("localhost", own.lower())
    return True


class Access:
    """See the module docstring."""

    def __init__(self, host: ConsoleHost) -> None:
        self._host = host
        self._guesses = PasswordThrottle()

    def check(self, request: HttpRequest) -> AccessDecision:
        server, config = self._host.server, self._host.config
        own = config.node(self._host.name)
        tunnel = f"ssh -L {own.http_port}:{own.host}:{own.http_port} {own.host}"
        if not is_own_name(request.headers.get("host", ""), own.host):
            return AccessDecision(
                "closed", f"Open this page at the node's own address, {own.host}."
            )
        # A proxy on this machine must not make everybody local.
        is_relayed = not {"forwarded", "x-forwarded-for"}.isdisjoint(request.headers)
        is_local = is_local_connection(request.peer, request.local) and not is_relayed
        if config.tls.clients and not is_local:
            why = "Clients use TLS, and this port has none: it takes no password over the network."
            return AccessDecision("closed", f"{why} Use a tunnel: {tunnel}")
        if not server.state.has_password:
            # Whatever `protected_mode` says: a firewall may guard only the clients' ports.
            why = "Without a password, only the node's own machine sees this."
            closed = AccessDecision("closed", f"{why} Set password_file, or use a tunnel: {tunnel}")
            return AccessDecision("open") if is_local else closed
        if (given := password_of(request)) is None:
            return AccessDecision("password")
        address = host_of(request.peer)
        if wait_s := self._guesses.wait_s(address):  # not even looked at, or guessing would go on
            return AccessDecision(
                "password", f"Too many wrong passwords. Wait {int(wait_s) + 1} s."
            )
        if server.state.is_password(given):
            return AccessDecision("open")
        self._guesses.note_wrong(address)
        server.state.failed_authentications += 1
        return AccessDecision("password", "That is not the cluster's password.")
