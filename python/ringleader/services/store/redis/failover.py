"""Moves clients to a node that can serve them: it names the master, and sends clients away.

Every node is a sentinel of Redis Sentinel. Any node takes any command, so the master is the node
that was asked, for as long as it is ready. `commands/sentinel.py` has the commands.

A client asks again when its connection breaks or times out. So that it need not wait for that:

- A node publishes `+switch-master` to its own subscribers when a peer has gone, and names itself.
- A node that is cut off from a database closes the connections to that database.

Most clients log in at a sentinel without choosing a database. So each database has a service name
of its own, under which a node that is cut off from all others can still be its master.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Mapping
from typing import Protocol, TypeVar, final

from ringleader.limits import (
    CLIENTS_CHECKED_PER_TURN,
    SENTINEL_CONNECT_S_MAX,
    SENTINEL_DOWN_S_MIN,
    SENTINEL_HOSTS_MAX,
)
from ringleader.runtime.groups.routing import CommandRouter
from ringleader.services.store.redis.cluster_info import ClusterInfo, NodeView, has_majority
from ringleader.services.store.redis.pubsub import PubSub, Subscriber

_T = TypeVar("_T")


class Session(Protocol):
    """The part of a `RedisSession` that decides whether its client is sent away."""

    database: int
    id: int
    is_readonly: bool
    subscriber: Subscriber | None

    @property
    def blocker(self) -> object:
        """Return the blocking command that waits, or None."""

    @property
    def unanswered_count(self) -> int:
        """Return the number of commands that have arrived and are not answered."""


class Connection(Protocol):
    """The part of a `RedisConnection` that sends a client away."""

    uses_sentinel: bool

    @property
    def session(self) -> Session | None:
        """The connection's session, or None once it has closed."""

    def abort(self) -> None:
        """Close the connection at once."""

    def end(self) -> None:
        """Answer the received commands, and then close."""


class Peers(Protocol):
    """The part of `Peers` that tells which nodes have gone."""

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all other nodes."""

    def answers(self, peer_name: str) -> bool:
        """Return whether a node is connected and not silent."""

    def draining(self, peer_name: str) -> bool:
        """Return whether a node has said that it is stopping."""


@final
class Sentinel:
    """Names the master of each service, and tells subscribers when a master has gone."""

    def __init__(
        self,
        cluster: ClusterInfo,
        router: CommandRouter,
        pubsub: PubSub,
        clock_s: Callable[[], float],
    ) -> None:
        self._cluster = cluster
        self._router = router
        self._pubsub = pubsub
        self._clock_s = clock_s
        #: For each host: when this node last told it that it is the master of database 0, and how
        #: many times in a row it has been none. The latest host comes last.
        self._named_s: dict[str, float] = {}
        self._refusals: dict[str, int] = {}
        #: For each peer that has answered: since when it no longer does, or infinity.
        self._silent_s: dict[str, float] = {}

    def services(self) -> dict[bytes, int]:
        """Return the database of each service name. The cluster's name stands for database 0."""
        name = self._cluster.cluster_name.encode()
        databases = sorted(self._router.shard_of_database)
        return {name: 0} | {b"%b-db%d" % (name, number): number for number in databases}

    @property
    def down_after_s(self) -> float:
        """How long a peer must be silent or disconnected before subscribers are told. By then, a
        broken link has its detour."""
        return max(self._cluster.election_s, SENTINEL_DOWN_S_MIN)

    def own(self) -> NodeView:
        """Return this node."""
        return next(it for it in self._cluster.nodes() if it.name == self._cluster.name)

    def others(self) -> list[NodeView]:
        """Return the other nodes."""
        return [it for it in self._cluster.nodes() if it.name != self._cluster.name]

    def names_itself(self, database: int, address: str) -> bool:
        """Return whether this node is the master of a database, for the client at an address."""
        is_master = not self._cluster.why_unready(database)
        if is_master and database == 0:
            _remember(self._named_s, _host(address), self._clock_s())
        return is_master

    def expects(self, address: str) -> bool:
        """Return whether a new connection counts as that of a client of Sentinel, because its host
        has just been sent here. Such a client asks before each connection, on another one."""
        named_s = self._named_s.get(_host(address), -math.inf)
        return abs(self._clock_s() - named_s) <= SENTINEL_CONNECT_S_MAX

    def master(self, database: int, address: str) -> NodeView | None:
        """Return the master of a database for the client at an address, or None if it should ask
        another sentinel.

        Lettuce asks only the first sentinel that accepts its connection. So a host that comes back
        after None gets another node, each in turn, although this node may not know which are up.
        A node in a minority names those that it does not hear, because the rest are cut off too.
        """
        host = _host(address)
        refusals = self._refusals.pop(host, 0)
        if self.names_itself(database, address):
            return self.own()
        _remember(self._refusals, host, refusals + 1)
        is_in_majority = has_majority(self._cluster.nodes())
        others = [it for it in self.others() if it.answers == is_in_majority]
        return others[refusals // 2 % len(others)] if refusals % 2 and others else None

    def poll(self, peers: Peers, now_s: float) -> None:
        """Tell the subscribers of the peers that have gone. Call this periodically."""
        self._silent_s = {
            name: math.inf if is_up else min(self._silent_s[name], now_s)
            for name in peers.names
            if (is_up := peers.answers(name) and not peers.draining(name)) or name in self._silent_s
        }
        for name, since_s in list(self._silent_s.items()):
            is_due = now_s - since_s >= self.down_after_s or peers.draining(name)
            # A node in the minority must not call the clients of the others to itself.
            if is_due and self._announce(name):
                del self._silent_s[name]

    def _announce(self, gone: str) -> bool:
        """Publish that this node replaces a peer, for each service of which it can be the master.
        Return whether there is any."""
        names = [it for it, db in self.services().items() if not self._cluster.why_unready(db)]
        new = self.own()
        for old in (it for it in self.others() if it.name == gone):
            switch = f"{old.host} {old.port} {new.host} {new.port}".encode()
            for name in names:
                self._pubsub.publish_event(b"+switch-master", b"%b %b" % (name, switch))
        return bool(names)


@final
class CutOffClients:
    """Closes the connections to the databases from which this node is cut off.

    1. A connection that was open when the node was cut off is closed. In database 0, its commands
       in flight are answered first, because a client that repeats them could apply them twice.
    2. A client of Sentinel can go elsewhere, so it is closed at once. If it arrives later, it is
       closed when it waits for something, unless the node would name itself as the master again.
    3. Other clients that connect later have no other address. Their commands wait for a leader.
    4. READONLY connections stay, and so do the subscribers of Sentinel's events.

    Args:
        connections: the open connections, by the ids of their sessions, which only grow.
        expire_abandoned: keeps the waiting commands of closed connections from being sent. Their
            clients repeat them elsewhere, and go on to newer writes.
        call_soon: calls a function in the next iteration of the event loop.
        log: writes an event and its fields to the node's log.
    """

    def __init__(
        self,
        is_cut_off: Callable[[int], bool],
        connections: Mapping[int, Connection],
        expire_abandoned: Callable[[], None],
        call_soon: Callable[[Callable[[], None]], object],
        log: Callable[..., object],
    ) -> None:
        self._is_cut_off = is_cut_off
        self._connections = connections
        self._expire_abandoned = expire_abandoned
        self._call_soon = call_soon
        self._log = log
        #: For each database from which the node is cut off: the id of the last session before that.
        #: A node starts without a leader, which sends nobody away.
        self._last_ids = {0: 0}
        self._known: tuple[int, ...] = (0,)
        self._rest: deque[Connection] = deque()

    def poll(self, databases: tuple[int, ...]) -> None:
        """Begin to look at all connections, if a rule may apply in one of these databases."""
        before, self._known = self._last_ids, databases
        self._last_ids = {
            it: before[it] if it in before else max(self._connections, default=0)
            for it in databases
            if self._is_cut_off(it)
        }
        if begun := sorted(self._last_ids.keys() - before.keys()):
            event = "closing clients, because this node reaches no leader of their database"
            self._log(event, databases=",".join(map(str, begun)))
        is_looking = bool(self._rest)
        if begun or (0 in self._last_ids and not is_looking):
            self._rest = deque(self._connections.values())
            if not is_looking:
                self._close_some()

    def _close_some(self) -> None:
        """Look at the next few connections, and leave the others to the next turn."""
        for _ in range(min(len(self._rest), CLIENTS_CHECKED_PER_TURN)):
            self._close(self._rest.popleft())
        if self._rest:
            self._call_soon(self._close_some)
        elif self._last_ids:
            self._expire_abandoned()

    def _close(self, connection: Connection) -> None:
        """Close a connection if the rules say so."""
        session = connection.session
        if session is None or session.is_readonly:
            return
        last_id = self._last_ids.get(session.database if session.database in self._known else 0)
        subscriber = session.subscriber
        if last_id is None or (subscriber is not None and subscriber.has_only_events):
            return
        if session.id > last_id:
            is_waiting = subscriber is not None or session.unanswered_count
            if connection.uses_sentinel and is_waiting and 0 in self._last_ids:
                connection.abort()
        elif connection.uses_sentinel or session.database or session.blocker is not None:
            connection.abort()
        else:
            connection.end()


def _remember(hosts: dict[str, _T], host: str, value: _T) -> None:
    """Store a host's value as the latest, and forget the oldest host if there are too many."""
    hosts.pop(host, None)
    hosts[host] = value
    if len(hosts) > SENTINEL_HOSTS_MAX:
        del hosts[next(iter(hosts))]


def _host(address: str) -> str:
    """Return an address without its port."""
    return address.rpartition(":")[0]
