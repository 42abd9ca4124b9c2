"""Names the master for the clients of Redis Sentinel, and tells them when it has changed.

Every node is a sentinel, and takes any command. `commands/sentinel.py` has the commands. A cluster
`orders` has these services:

    orders-eu     One for each datacenter. Its master is the first node that serves, in an order
                  that all nodes derive from the cluster map. So they give the same answer.
    orders        Its master is the node that was asked, for as long as that node is ready.
    orders-db3    The same for one database. Most clients log in at a sentinel without choosing a
                  database, and a node that is cut off from all others may still serve this one.

A client asks again when its connection breaks or times out, or when it gets `+switch-master`. At
that event, ioredis drops its connection without waiting for replies, and sends those commands
again. So it gets the event only if its own master has failed. Otherwise that node closes its
connection.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple, TypeVar, final

from ringleader.limits import SENTINEL_CONNECT_S_MAX, SENTINEL_DOWN_S_MIN, SENTINEL_HOSTS_MAX
from ringleader.runtime.datadir import level
from ringleader.runtime.groups.routing import CommandRouter
from ringleader.services.store.redis.cluster_info import ClusterInfo, NodeView, has_majority
from ringleader.services.store.redis.links import Links
from ringleader.services.store.redis.presence import ASKED, CLIENTS, READY, Presence
from ringleader.services.store.redis.pubsub import Client, PubSub

_T = TypeVar("_T")
_IOREDIS: Final = (b"ioredis", b"iovalkey")


class Service(NamedTuple):
    """What a service name stands for: a database, and a datacenter unless that is None."""

    database: int = 0
    dc: str | None = None


class _Outage(NamedTuple):
    """When a node ceased to serve, by the clock that never jumps and by the system's."""

    since_s: float
    wall_s: float


@final
class Sentinel:
    """Names the master of each service, and publishes `+switch-master` to this node's clients.

    Attributes:
        serving: the nodes that were ready and answered at the last `poll`, this one included.
        displaced: the datacenter of each host that cannot be served there (`failback.py`).
    """

    def __init__(
        self,
        cluster: ClusterInfo,
        router: CommandRouter,
        pubsub: PubSub,
        presence: Presence,
        clock_s: Callable[[], float],
    ) -> None:
        self._cluster, self._router, self._pubsub = cluster, router, pubsub
        self._presence, self._clock_s = presence, clock_s
        self.serving: frozenset[str] = frozenset()
        self.displaced: dict[bytes, str] = {}
        #: For each host: when any node last sent it to a master, and how many times
        #: in a row this node has named none. The latest host comes last.
        self._named_s: dict[bytes, float] = {}
        self._refusals: dict[bytes, int] = {}
        #: For each host: its datacenter, and how many of its questions are yet to be passed there.
        self._referrals: dict[bytes, tuple[str, int]] = {}
        #: The nodes that no longer serve, until the subscribers are told.
        self._outages: dict[str, _Outage] = {}
        #: For each datacenter: the nodes that clients may take for its master.
        self._named: dict[str, set[str]] = {}
        #: Whether this node hears most nodes, and when that last changed. For a short time then, it
        #: awaits the nodes that it has not heard since, because the fault may be its own.
        self._is_in_majority, self._changed_s = True, -math.inf
        self._awaited: set[str] = set()

    def services(self) -> dict[bytes, Service]:
        """Return all services by their names."""
        name = self._cluster.cluster_name
        found = {name: Service()}
        if self._cluster.level.active >= level.PRESENCE:
            found |= {f"{name}-{node.dc}": Service(0, node.dc) for node in self._cluster.nodes()}
        found |= {f"{name}-db{it}": Service(it) for it in sorted(self._router.shard_of_database)}
        return {key.encode(): service for key, service in found.items()}

    @property
    def down_after_s(self) -> float:
        """How long a peer must be silent or disconnected before subscribers are told. By then, a
        broken link has its detour."""
        return max(self._cluster.election_s, SENTINEL_DOWN_S_MIN)

    @property
    def has_clients(self) -> bool:
        """Whether any client is known to have asked a node for its master."""
        return bool(self._named_s)

    def own(self) -> NodeView:
        """Return this node."""
        return next(it for it in self._cluster.nodes() if it.name == self._cluster.name)

    def others(self) -> list[NodeView]:
        """Return the other nodes."""
        return [it for it in self._cluster.nodes() if it.name != self._cluster.name]

    # --- questions ------------------------------------------------------------------------------

    def master(self, service: Service, address: str) -> NodeView | None:
        """Return the master of a service for the client at an address, or None if it should ask
        another sentinel."""
        host = host_of(address)
        if service.dc is not None:
            if node := self._master_of(service.dc):
                self._named.setdefault(service.dc, set()).add(node.name)
        elif service.database or not (node := self._referral(host)):
            node = None if self._cluster.why_unready(service.database) else self.own()
        if node is not None and (not service.database or node.name in self.serving):
            self.note_named(host)
            self._presence.set(ASKED, host, int(self._clock_s()))
        return node

    def any_master(self, service: Service, address: str) -> NodeView | None:
        """Return what `master` does, but not None twice in a row for one host.

        Lettuce asks only the first sentinel that accepts its connection. So a host that comes back
        after None gets another node, each in turn, although this node may not know which are up.
        A node in a minority names those that it does not hear, because the rest are cut off too.
        """
        host = host_of(address)
        refusals = self._refusals.pop(host, 0)
        if node := self.master(service, address):
            if service.dc not in (None, node.dc):
                remember(self.displaced, host, str(service.dc))
            return node
        nodes = self._cluster.nodes()
        is_in_majority = has_majority(nodes)
        if is_in_majority and service.dc is not None:
            return None  # this node has just connected, and will know the master in a moment
        remember(self._refusals, host, refusals + 1)
        others = [it for it in self._in_order(service.dc, nodes) if it.name != self._cluster.name]
        others = [it for it in others if it.answers == is_in_majority]
        if not (refusals % 2 and others):
            return None
        node = others[refusals // 2 % len(others)]
        if service.dc is not None:
            self._named.setdefault(service.dc, set()).add(node.name)
        return node

    def _in_order(self, dc: str | None, nodes: tuple[NodeView, ...]) -> list[NodeView]:
        """Return the nodes of a datacenter, then those near the leaders, and then the others."""
        dcs = [dc, *self._cluster.leader_dcs]
        return sorted(
            nodes, key=lambda it: (dcs.index(it.dc) if it.dc in dcs else len(dcs), it.name)
        )

    def _master_of(self, dc: str) -> NodeView | None:
        """Return the master of a datacenter's service, or None if this node cannot tell."""
        nodes, name = self._cluster.nodes(), self._cluster.name
        if name in self.serving or has_majority(nodes):
            for node in self._in_order(dc, nodes):
                if node.name in self.serving:
                    return node
                if node.name in self._awaited:
                    break
        return None

    def refer(self, host: bytes, dc: str) -> None:
        """Send a host to its datacenter the next time that it asks under the cluster's name."""
        remember(self._referrals, host, (dc, self._referrals.get(host, (dc, 0))[1] + 1))

    def _referral(self, host: bytes) -> NodeView | None:
        """Use up one of a host's referrals, and return the node in its datacenter, if one
        serves."""
        dc, count = self._referrals.pop(host, ("", 0))
        node = self._master_of(dc) if count else None
        if node is None or node.dc != dc:
            return None
        if count > 1:
            self._referrals[host] = dc, count - 1
        return node

    def note_named(self, host: bytes, is_now: bool = True) -> None:
        """Note that some node has sent a host to a master, just now or at some time."""
        named_s = self._clock_s() if is_now else self._named_s.get(host, -math.inf)
        if (forgotten := remember(self._named_s, host, named_s)) is not None:
            self._presence.set(ASKED, forgotten, 0)

    def expects(self, address: str, opened_s: float) -> bool:
        """Return whether a connection counts as that of a client of Sentinel, because its host was
        sent to a master at that time. Such a client asks before each connection, on another one."""
        named_s = self._named_s.get(host_of(address), -math.inf)
        return abs(opened_s - named_s) <= SENTINEL_CONNECT_S_MAX

    # --- events ---------------------------------------------------------------------------------

    def poll(self, links: Links, now_s: float) -> None:
        """Find out which nodes serve, and publish the switches that are due. Call this
        periodically, and whenever that may have changed."""
        before, name, presence = self.serving, self._cluster.name, self._presence
        names, has_awaited = links.names, bool(self._awaited)
        heard = [it for it in names if links.answers(it)]
        if self._is_in_majority != (2 * len(heard) >= len(names)):
            self._is_in_majority, self._changed_s = not self._is_in_majority, now_s
            self._awaited = set(names)
        if now_s - self._changed_s >= 2 * self.down_after_s:
            self._awaited.clear()
        else:
            self._awaited.difference_update(it for it in heard if it in presence.copies)
        serving = [it for it in heard if not links.draining(it)]
        if self._cluster.level.active >= level.PRESENCE:
            serving = [it for it in serving if presence.is_ready(it)]
        if not self._cluster.why_unready(0):
            serving.append(name)
        self.serving = frozenset(serving)
        presence.set(READY, b"", int(name in self.serving))
        if self.serving != before or self._outages or has_awaited:
            gone = dict.fromkeys(before - self.serving - {name}, _Outage(now_s, self._clock_s()))
            outages = self._outages | gone
            self._outages = {it: outages[it] for it in sorted(outages.keys() - self.serving)}
            self._publish_switches(links, now_s)

    def _publish_switches(self, links: Links, now_s: float) -> None:
        """Publish the switches away from each node that stops, has failed, or is no master now."""
        nodes = {node.name: node for node in self._cluster.nodes()}
        failed = {
            name: outage
            for name, outage in self._outages.items()
            if not (links.answers(name) or links.draining(name))
        }
        doubtful = {
            it
            for it in failed
            if it in self._awaited or now_s - failed[it].since_s < self.down_after_s
        }
        due = self._outages.keys() - doubtful
        for name, (database, dc) in self.services().items():
            # A node in the minority must not call the clients of the others to itself.
            if dc is None and not self._cluster.why_unready(database):
                new, old = nodes.get(self._cluster.name), due
                self._outages = {it: self._outages[it] for it in doubtful}
            elif dc is not None and (new := self._master_of(dc)):
                named = self._named.get(dc, set())
                old = named - doubtful - {new.name}
                if old or not named:
                    self._named[dc] = named - old | {new.name}
            else:
                continue
            for node in (nodes[it] for it in sorted(old & nodes.keys())):
                if new is not None:
                    switch = f" {node.host} {node.port} {new.host} {new.port}".encode()
                    hosts = self._hosts_of(node.name) if dc is None else None
                    wants = partial(_wants, failed.get(node.name), hosts)
                    self._pubsub.publish_event(b"+switch-master", name + switch, wants)

    def _hosts_of(self, name: str) -> tuple[set[bytes], set[bytes]] | None:
        """Return the hosts that have asked a node, and those that use it, if they are known."""
        table = self._presence.copies.get(name)
        if table is None:
            return None
        return set(table.counts[ASKED]), {it.partition(b" ")[0] for it in table.counts[CLIENTS]}


def _wants(
    failure: _Outage | None, hosts: tuple[set[bytes], set[bytes]] | None, client: Client
) -> bool:
    """Return whether a subscriber is told of a switch away from a node.

    Args:
        failure: None if the node has not failed, and so closes its connections by itself.
        hosts: the result of `_hosts_of`, or None if all clients of the service use that node.
    """
    has_asked, is_connected = (host_of(client.address) in it for it in hosts) if hosts else (1, 1)
    if not client.library.startswith(_IOREDIS):
        return bool(has_asked or is_connected)
    # It subscribes anew with each connection, so a later subscriber has left that node already.
    return bool(is_connected and failure and client.created_s <= failure.wall_s)


def remember(hosts: dict[bytes, _T], host: bytes, value: _T) -> bytes | None:
    """Store a host's value as the latest. If there are too many, forget and return the oldest."""
    hosts.pop(host, None)
    hosts[host] = value
    if len(hosts) <= SENTINEL_HOSTS_MAX:
        return None
    del hosts[oldest := next(iter(hosts))]
    return oldest


def host_of(address: str) -> bytes:
    """Return an address without its port."""
    return address.rpartition(":")[0].encode()
