"""Which server a session uses.  The threaded and the asyncio client both run this code.

A session uses one of the nearest servers that serve. To find them, it *probes* all addresses at
once with ZooKeeper's `srvr`, which needs no login and no setting. So silent servers cost one wait
together, and none at all if another server answers. Only the chosen server gets a connect request,
because a second one would take the session away from the first.

- If a connection breaks, the session dials the servers that were as near, without a probe. So the
  death of a node costs the others one connection for each of its sessions. After a silence it
  probes, because the neighbours of a silent server are often silent too.
- A server that has not accepted the session, or has not answered its last ping, is chosen again
  only if no other one serves. A server that is cut off says for some seconds that it still serves.
- A session at a distant server probes again from time to time. It moves to a nearer server while
  it has no request in flight, so no write gets an unknown outcome from that. If one of those
  servers is silent, or all refuse the session, it goes back and waits longer next time.
"""

from __future__ import annotations

import math
import random
import time
from collections.abc import Callable, Generator
from typing import NamedTuple, Protocol, TypeAlias, TypeVar

from ringleader.locks._names import Names, Server, is_address, shown
from ringleader.locks.options import Host
from ringleader.locks.protocol.session import ANSWER_S_MIN, PING, SAFE, Session

#: What a probe sends, and how much of the reply it reads.
PROBE, PROBE_REPLY_BYTES_MAX = b"srvr", 4096
#: A server is as near as another if its round trip is longer by at most this share and this time.
_NEAR_SHARE, _NEAR_S = 0.25, 0.005
#: For how long further answers are awaited after the first, besides that share of its time.
_OTHERS_S = 0.02
#: A session at a distant server probes again after once to twice this time, which doubles with
#: each failed return.
_RETURN_S, _RETURN_S_MAX = 60.0, 480.0
#: The pause before a probe grows by so much with each failure.
_PAUSE_S = 0.02
#: How long a lookup may take before the addresses that are known are used.
_LOOKUP_S = 0.25
_DOWN = (ConnectionRefusedError, TimeoutError)

_T = TypeVar("_T")
_T_co = TypeVar("_T_co", covariant=True)
#: A procedure that yields the seconds after which it must be resumed.  Earlier does no harm.
_Waits: TypeAlias = Generator[float, None, _T]


class Answer(NamedTuple):
    """A server's reply to a probe, and the time from the request to the reply."""

    reply: bytes
    round_trip_s: float

    @property
    def serves(self) -> bool:
        """Whether the server takes sessions.  Without a leader, it gives one of these replies."""
        refusals = b"Mode: read-only", b"not currently serving"
        return bool(self.reply) and not any(words in self.reply for words in refusals)


class Pending(Protocol[_T_co]):
    """A thread's future or a task."""

    def done(self) -> bool: ...
    def cancelled(self) -> bool: ...
    def exception(self) -> BaseException | None: ...
    def result(self) -> _T_co: ...


class Network(Protocol):
    """What makes connections for a dialer.  Each stage of an attempt may take `wait_s`."""

    def probe(self, server: Server, wait_s: float) -> Pending[Answer]:
        """Begin to send `PROBE` on a connection of its own.  Call `tick` when that has ended."""

    def connect(self, server: Server, wait_s: float) -> Pending[None]:
        """Begin to make the session's connection.  Call `tick` when that has ended."""

    def wake(self) -> None:
        """Call `tick` soon.  Any thread may ask for that."""


class Dialer:
    """Keeps a session connected.  Its transport calls `tick` after each `tick` of the session."""

    def __init__(self, session: Session, network: Network) -> None:
        self._session, self._network, self._names = session, network, Names(network.wake)
        self._random = random.SystemRandom()  # the program may have seeded the shared generator
        #: The nearest servers that have not been tried yet, with their round trips.
        self._nearest: list[tuple[Server, float]] = []
        #: The servers that are chosen only if no other one serves, until one accepts the session.
        self._suspect: set[Server] = set()
        #: The server that the session has left, while no nearer one has accepted it yet.
        self._left: tuple[Server, float] | None = None
        self._return_s = _RETURN_S
        #: The attempts and probes that have failed since a connection last worked.
        self._failures = 0
        self._waits = self._run()

    def tick(self) -> float:
        """Do what is due.  Returns the seconds until the next tick, which may be infinite."""
        return next(self._waits)

    @property
    def _wait_s(self) -> float:
        """How long each stage of an attempt may take.  That grows, for the sake of slow links."""
        return _first_wait_s(self._session.timeout_s) * min(1 + self._failures, 3)

    def _run(self) -> _Waits[None]:
        while True:
            if self._left and not self._nearest:
                self._nearest, self._left = [self._left], None
                self._return_s = min(2 * self._return_s, _RETURN_S_MAX)
            if not self._nearest:
                pause_s = min(_PAUSE_S * self._failures, self._session.timeout_s * PING)
                yield from _wait(pause_s)
                self._nearest = yield from self._find_nearest()
            has_worked = bool(self._nearest) and (yield from self._use(*self._nearest.pop()))
            self._failures = 0 if has_worked else self._failures + 1

    def _use(self, server: Server, round_trip_s: float) -> _Waits[bool]:
        """Use a server until the connection ends, and return whether it has answered a ping."""
        session, began_s = self._session, self._session.now()
        connecting = self._network.connect(server, self._wait_s)
        yield from _wait(math.inf, connecting.done)
        if error := _error_of(connecting):
            session.connection_failed(str(server), error)
        yield from _wait(math.inf, lambda: session.is_attached or not session.is_connected)
        if session.is_attached and (self._left or _is_as_near(round_trip_s, 0.0)):
            self._left, self._return_s = None, _RETURN_S
        yield from self._stay(server, round_trip_s)
        if isinstance(session.failure, TimeoutError):
            self._nearest.clear()
        heard_s = session.safe_until - session.timeout_s * SAFE
        was_accepted = heard_s >= began_s
        if was_accepted:
            self._suspect.clear()
        if session.was_unanswered or not was_accepted:
            self._suspect.add(server)
        return heard_s > began_s + session.timeout_s * PING

    def _stay(self, server: Server, round_trip_s: float) -> _Waits[None]:
        """Wait for the end of the connection, and end it if a nearer server serves."""
        session = self._session

        def has_ended() -> bool:
            return not session.is_connected

        while not _is_as_near(round_trip_s, 0.0):
            yield from _wait(self._return_s * self._random.uniform(1, 2), has_ended)
            if has_ended():
                return
            self._suspect.clear()
            nearest = dict((yield from self._find_nearest(has_ended)))
            if server in nearest:
                round_trip_s = nearest[server]
            elif nearest and not _is_as_near(round_trip_s, min(nearest.values())):
                yield from _wait(_RETURN_S, lambda: has_ended() or session.is_idle)
                if session.is_idle:
                    self._nearest, self._left = [*nearest.items()], (server, round_trip_s)
                    session.connection_lost("a nearer server serves")
        yield from _wait(math.inf, has_ended)

    def _find_nearest(
        self, gives_up: Callable[[], bool] = bool
    ) -> _Waits[list[tuple[Server, float]]]:
        """The nearest servers that serve, with their round trips, in a random order."""
        servers = yield from self._look_up()
        if len(servers) == 1:
            return [(servers[0], math.inf)]
        serving = yield from self._probe(servers, gives_up)
        chosen = [each for each in serving.items() if each[0] not in self._suspect]
        if not chosen:
            self._suspect.clear()
            chosen = [*serving.items()]
        least_s = min((round_trip_s for _, round_trip_s in chosen), default=0.0)
        self._random.shuffle(chosen)
        return [each for each in chosen if _is_as_near(each[1], least_s)]

    def _look_up(self) -> _Waits[list[Server]]:
        """All servers.  Names are looked up each time, so the session follows changes in DNS."""
        session, names = self._session, self._names
        hosts = [*session.options.hosts, *session.learned]
        lookups = names.look_up(hosts)

        def are_done() -> bool:
            return all(lookup.done() for lookup in lookups)

        yield from _wait(_LOOKUP_S, are_done)
        yield from _wait(self._wait_s, lambda: are_done() or bool(names.servers(hosts)))
        if not (servers := names.servers(hosts)):
            session.connection_failed(shown(hosts[0]), names.failure(hosts[0]))
        return servers

    def _probe(
        self, servers: list[Server], gives_up: Callable[[], bool]
    ) -> _Waits[dict[Server, float]]:
        """The round trips of the servers that serve, and that are among the first to say so."""
        session, wait_s, began_s = self._session, self._wait_s, time.monotonic()
        probes = {server: self._network.probe(server, wait_s) for server in servers}
        until_s = began_s + wait_s * (2 if session.options.tls else 1)
        serving: dict[Server, float] = {}
        troubles: dict[Server, object] = {}
        while probes and not gives_up() and (left_s := until_s - time.monotonic()) > 0:
            yield left_s
            now_s = time.monotonic()
            for server in [server for server, probe in probes.items() if probe.done()]:
                probe = probes.pop(server)
                if error := _error_of(probe):
                    troubles[server] = error
                    continue
                if probe.result().serves:
                    serving[server] = probe.result().round_trip_s
                elif probe.result().reply:
                    troubles[server] = "the server takes no sessions now"
                else:
                    troubles[server] = "the connection was closed"
                if server in serving and server not in self._suspect:
                    until_s = min(until_s, now_s + (now_s - began_s) * _NEAR_SHARE + _OTHERS_S)
                else:  # the server may soon be of use, so silent ones do not get all their time
                    until_s = min(until_s, now_s + wait_s / 2)
        if not (serving or session.is_connected or gives_up()):
            troubles |= dict.fromkeys(probes, TimeoutError("no reply"))
            # Messages name the last one. A bad certificate says more than a server that is down.
            for server in sorted(troubles, key=lambda it: not isinstance(troubles[it], _DOWN)):
                session.connection_failed(str(server), troubles[server])
        return serving


def connect_s(hosts: list[Host], timeout_s: float) -> float:
    """How long it takes to try all hosts once if they are silent."""
    is_probed = len(hosts) > 1 or not is_address(hosts[0])
    return _first_wait_s(timeout_s) * (2 if is_probed else 1)


def _first_wait_s(timeout_s: float) -> float:
    return max(ANSWER_S_MIN, timeout_s * PING)


def _is_as_near(round_trip_s: float, least_s: float) -> bool:
    return round_trip_s <= least_s * (1 + _NEAR_SHARE) + _NEAR_S


def _error_of(ended: Pending[object]) -> BaseException | None:
    return ConnectionAbortedError("cancelled") if ended.cancelled() else ended.exception()


def _wait(seconds: float, is_over: Callable[[], bool] = bool) -> _Waits[None]:
    until_s = time.monotonic() + seconds
    while not is_over() and (left_s := until_s - time.monotonic()) > 0:
        yield left_s
