"""Holds the settings of a cluster, and warns of doubtful ones. `parse.py` reads them from TOML."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields, replace
from functools import cached_property
from pathlib import Path
from types import MappingProxyType
from typing import Any

from ringleader.errors import ClusterFileError, nearest
from ringleader.limits import CELL_GROUP
from ringleader.placement import Node
from ringleader.runtime.config.layout import Layout, ShardLayout
from ringleader.runtime.config.names import is_loopback
from ringleader.runtime.config.tables import listed
from ringleader.runtime.config.timing import (
    ELECTION_MS,
    ELECTION_ROUND_TRIPS,
    HEARTBEAT_MS,
    TICK_MS,
    TIMING_TOLERANCE,
    advisable_election_ms,
    expected_quorum_ms,
    in_ticks,
    lease_ms,
)
from ringleader.runtime.datadir.identity import Identity, service_of

LOCKS_PORT = 2181
CELL_REPLICAS = 5
#: The settings for the ports on which a node listens, where they differ from the advertised ones.
BIND_PORTS = (
    "bind_port",
    "bind_peer_port",
    "bind_http_port",
    "bind_locks_port",
    "bind_second_port",
)
#: The settings of a node that the cluster map does not hold, so that `node.toml` has them.
BINDING = ("bind", *BIND_PORTS, "client_host")


@dataclass(frozen=True, slots=True)
class Limits:
    """The `[limits]` settings, which bound what clients and peers can make a node do.

    Attributes:
        clients_max: client connections. Further ones get an error and are closed.
        clients_bytes_max: memory held for all clients together. Above it, the clients that hold
            most are not read from, or are closed.
        client_output_bytes_max: size of one reply. A larger one is replaced by an error.
        client_idle_s_max: seconds without a command before a client is closed; 0: no limit.
        client_pending_max: unanswered commands of one connection. At the limit, the node stops
            reading from it.
        command_bytes_max: size of one command with all its arguments.
        command_args_max: arguments of one command.
        value_bytes_max: size of one value or other argument.
        patience_ms: how long a node tries to execute a command.
        uncommitted_bytes_max: uncommitted commands of one shard. Further ones are refused.
        peer_queue_bytes_max: bytes queued for a slow peer. Above it, messages to it are dropped.
        memory_bytes_max: data of all shards. Above it, writes that add data are refused; 0: no
            limit.
    """

    clients_max: int = 10_000
    clients_bytes_max: int = 2**30
    client_output_bytes_max: int = 64 * 2**20
    client_idle_s_max: int = 0
    client_pending_max: int = 1_000
    command_bytes_max: int = 64 * 2**20
    command_args_max: int = 2**20
    value_bytes_max: int = 16 * 2**20
    patience_ms: int = 5_000
    uncommitted_bytes_max: int = 256 * 2**20
    peer_queue_bytes_max: int = 256 * 2**20
    memory_bytes_max: int = 0


@dataclass(frozen=True, slots=True)
class Tls:
    """The TLS settings of a cluster.

    Attributes:
        cert, key: this node's certificate chain and private key, as PEM files.
        ca: the trusted authority's certificate; required for `peers`.
        clients: the node's port accepts only TLS.
        peers: nodes use TLS between each other, and both sides need a certificate of `ca`.
    """

    cert: str = ""
    key: str = ""
    ca: str = ""
    clients: bool = False
    peers: bool = False


@dataclass(frozen=True, slots=True)
class Locks:
    """The `[locks]` settings, which configure the ZooKeeper-compatible lock service.

    Attributes:
        replicas: the number of nodes that hold the service; 0 means five, or fewer in a small
            cluster.
        cache_ms: how long a caching client that does not answer can delay a write.
        words: "few", or "all" to also answer the four-letter commands that show sessions and paths.
        super_file: the file with the password of the user "super", whom no ACL restricts.
        timeout_ms_min, timeout_ms_max: a session's timeout is brought into this range.
        znodes_max, bytes_max, sessions_max: limits for the whole service. Paths and ACLs count as
            bytes, too.
        ephemerals_max, watches_max: limits for one session. All its ephemeral znodes are deleted in
            one iteration of the event loop.
        clients_max: the limit of connections to one node.
    """

    replicas: int = 0
    cache_ms: int = 3_000
    words: str = "few"
    super_file: str = ""
    timeout_ms_min: int = 2_000
    timeout_ms_max: int = 60_000
    znodes_max: int = 250_000
    bytes_max: int = 2**27
    sessions_max: int = 20_000
    ephemerals_max: int = 2_000
    watches_max: int = 100_000
    clients_max: int = 8_000


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """The name, location, addresses and weight of one node of the cluster.

    Attributes:
        host: the address at which clients and other nodes reach it.
        bind: the address to listen on; "": `host`.
        port, peer_port, http_port: the ports for clients, for other nodes, for metrics and health.
            With another service than the store, each may be 0, and is then not opened.
        locks_port: the port for ZooKeeper clients, if the node holds the lock service.
        second_port: the port for Redis Cluster clients, on which KEYS and SCAN return no keys; 0:
            none.
        weight: its share of the shards relative to other nodes; 0: none.
        bind_port, bind_peer_port, bind_http_port, bind_locks_port, bind_second_port: the ports to
            listen on; 0: the advertised port, which is the setting without "bind_".
        client_host: the host that is advertised to clients; "": `host`.
    """

    name: str
    dc: str
    zone: str
    host: str
    port: int
    peer_port: int
    http_port: int
    weight: float = 1.0
    bind: str = ""
    locks_port: int = LOCKS_PORT
    second_port: int = 0
    bind_port: int = 0
    bind_peer_port: int = 0
    bind_http_port: int = 0
    bind_locks_port: int = 0
    bind_second_port: int = 0
    client_host: str = ""

    @property
    def listen(self) -> str:
        """The address that the node listens on: `bind` if it is set, else `host`."""
        return self.bind or self.host

    def listen_port(self, kind: str) -> int:
        """Return the port to listen on for an advertised one, such as "http_port"; 0: none."""
        advertised: int = getattr(self, kind)
        bound = {
            "port": self.bind_port,
            "peer_port": self.bind_peer_port,
            "http_port": self.bind_http_port,
            "locks_port": self.bind_locks_port,
            "second_port": self.bind_second_port,
        }
        return advertised and (bound[kind] or advertised)

    @property
    def binding(self) -> dict[str, Any]:
        """Those settings of `BINDING` that are set, by key."""
        return {key: value for key in BINDING if (value := getattr(self, key))}

    @property
    def host_for_clients(self) -> str:
        """The host at which clients reach the node: `client_host` if it is set, else `host`."""
        return self.client_host or self.host

    @property
    def placed(self) -> Node:
        """This node's name, weight, location and address, as the placement algorithms take them."""
        return Node(self.name, self.weight, self.dc, self.zone, f"{self.host}:{self.port}")


@dataclass(frozen=True, slots=True)
class MapPlacement:
    """The nodes of each consensus group according to the replicated cluster map.

    `identity` holds the settings with which the cluster was bootstrapped.
    """

    layout: Layout
    cell: ShardLayout | None
    identity: Identity


@dataclass(frozen=True, kw_only=True)
class ClusterConfig:
    """The validated settings of a cluster, from its file and, if it has one, its cluster map.

    `runtime.membership.map.effective` applies a map to the settings of a file.

    Attributes:
        name: the cluster's name, with that of its service (`identity.qualified_name`).
        consensus: "raft" or "paxos".
        shards: number of shards.
        replicas: replicas of each shard: in total, or by datacenter.
        leaders: preferred datacenters for leaders, best first.
        nodes: in the order of the file.
        tick_ms, heartbeat_ms, election_ms: in milliseconds, with "auto" replaced by its value.
        readonly_bound_ms: maximum age of READONLY reads, unless a connection sets its own.
        settle_ms: how long a preferred node must be up to date before it takes over leadership, so
            that an unstable node does not move leaders back and forth.
        wan: simulated round trips in ms between datacenters, for tests on one machine.
        round_trips: expected round trips in ms between datacenters.
        password: the password of clients; "": none.
        second_password: is accepted too, so that a rotation refuses nobody; "": none.
        locks: None without a lock service.
        protected_mode: without a password, a new cluster serves only clients on the node's own
            machine.
        data_dir: an absolute path.
        auto: the names of the timing settings that were given as "auto".
        named_limits: the keys of the `[limits]` table, even those that have their default.
        path: the file's path, for messages.
        epoch: the version of the cluster map that was applied, or 0 if none was.
        moved: which Redis clients get -MOVED redirects, according to that map.
        mapped: the nodes of each group, according to that map.
        is_local: whether the settings come from `node.toml`, which says nothing about nodes, shards
            and replicas.
        is_embedded: whether the node runs inside a program, so that messages name arguments.
            Its groups then begin only once all their replicas have met.
        is_from_environment: whether the settings come from environment variables. Nodes with a
            certificate of the cluster may then join without an operator's invitation.
    """

    name: str
    shards: int
    replicas: int | Mapping[str, int]
    nodes: tuple[NodeConfig, ...]
    consensus: str = "raft"
    leaders: tuple[str, ...] = ()
    tick_ms: int = TICK_MS
    heartbeat_ms: int = HEARTBEAT_MS
    election_ms: int = ELECTION_MS
    readonly_bound_ms: int = 5_000
    settle_ms: int = 2_000
    wan: Mapping[frozenset[str], float] = field(default_factory=lambda: MappingProxyType({}))
    round_trips: Mapping[frozenset[str], float] = field(
        default_factory=lambda: MappingProxyType({})
    )
    limits: Limits = field(default_factory=Limits)
    tls: Tls = field(default_factory=Tls)
    password: str = field(default="", repr=False)
    second_password: str = field(default="", repr=False)
    locks: Locks | None = None
    super_password: str = field(default="", repr=False)
    second_super_password: str = field(default="", repr=False)
    password_file: str = ""
    password_env: str = ""
    protected_mode: bool = True
    data_dir: str = "data"
    log_level: str = "info"
    log_format: str = "auto"
    auto: frozenset[str] = frozenset()
    named_limits: frozenset[str] = field(default=frozenset(), compare=False)
    path: str = "cluster.toml"
    epoch: int = 0
    moved: str = "auto"
    mapped: MapPlacement | None = field(default=None, repr=False)
    is_local: bool = False
    is_embedded: bool = False
    is_from_environment: bool = False

    @property
    def service(self) -> str:
        """The name of the service that owns the shards, or "" for the store."""
        return service_of(self.name)

    @property
    def explicit_limits(self) -> dict[str, int]:
        """The limits that the user has set. A node may fit the others to its memory."""
        return {
            it.name: getattr(self.limits, it.name)
            for it in fields(Limits)
            if it.name in self.named_limits or getattr(self.limits, it.name) != it.default
        }

    # --- nodes ----------------------------------------------------------------------------------

    def node(self, name: str) -> NodeConfig:
        """Return the settings of the node with this name.

        Raises:
            ClusterFileError: there is no such node.
        """
        for node in self.nodes:
            if node.name == name:
                return node
        names = [node.name for node in self.nodes]
        raise ClusterFileError(
            f"{self.path}: no node {name!r}{nearest(name, names)}: the nodes are {listed(names)}"
        )

    @cached_property
    def dcs(self) -> tuple[str, ...]:
        """The names of the datacenters, in the order of their first nodes."""
        return tuple(dict.fromkeys(node.dc for node in self.nodes))

    @cached_property
    def layout(self) -> Layout:
        """The placement of all shards on nodes: from the cluster map, or computed from the file."""
        if self.mapped:
            return self.mapped.layout
        placed = [node.placed for node in self.nodes]
        return Layout.of_nodes(placed, self.shards, self.replicas, self.leaders)

    @cached_property
    def cell(self) -> ShardLayout | None:
        """The placement of the lock service's group on nodes; None if there is no lock service."""
        if self.mapped:
            return self.mapped.cell
        if self.locks is None:
            return None
        placed = [node.placed for node in self.nodes if node.weight > 0]
        # Two nodes both get a replica: a single one could not be fetched after a lost disk.
        most = 2 if len(placed) == 2 else (len(placed) - 1) | 1
        count = self.locks.replicas or min(CELL_REPLICAS, most)
        (group,) = Layout.of_nodes(placed, 1, count, self.leaders).shards
        return replace(group, number=CELL_GROUP, slots=range(0))

    def groups_of(self, name: str) -> tuple[ShardLayout, ...]:
        """Return the consensus groups with a replica on a node: shards and the lock service."""
        cell = (self.cell,) if self.cell and name in self.cell.replicas else ()
        return self.layout.of(name) + cell

    @property
    def port_kinds(self) -> tuple[str, ...]:
        """The names of the port fields of `NodeConfig` that this cluster uses."""
        second = ("second_port",) if any(node.second_port for node in self.nodes) else ()
        return ("port", "peer_port", "http_port", *(("locks_port",) if self.locks else ()), *second)

    @property
    def refetch_option(self) -> str:
        """The flag or argument that makes a node fetch its data again, as messages name it."""
        return 'refetch="a new label"' if self.is_embedded else "--refetch"

    def directory(self, name: str) -> Path:
        """Return the path of a node's data directory."""
        return Path(self.data_dir) / name

    def identity(self) -> Identity:
        """Return the settings that must not change while the cluster has data."""
        return self.mapped.identity if self.mapped else self._identity

    @cached_property
    def _identity(self) -> Identity:
        return Identity(
            cluster=self.name,
            consensus=self.consensus,
            shards=self.shards,
            sets=tuple(tuple(names) for names in self.layout.sets()),
        )

    def check_identity(self, directory: str | os.PathLike[str], name: str) -> None:
        """Check that a data directory belongs to the named node, or initialise an empty one for it.

        Raises:
            IdentityError: the directory belongs to another node, or to a cluster with other
                settings.
        """
        self.identity().claim(directory, self.node(name).name, is_embedded=self.is_embedded)

    # --- timing ---------------------------------------------------------------------------------

    @property
    def election_ticks(self) -> int:
        """The election timeout, in ticks."""
        return self.election_ms // self.tick_ms

    @property
    def heartbeat_ticks(self) -> int:
        """The interval between heartbeats, in ticks."""
        return self.heartbeat_ms // self.tick_ms

    @property
    def priority_ticks(self) -> int:
        """How long a preferred node must be up to date before it takes over as leader, in ticks."""
        return self.settle_ms // self.tick_ms

    @property
    def patience_ticks(self) -> int:
        """How long the node retries a client's command before it gives up, in ticks."""
        return max(1, self.limits.patience_ms // self.tick_ms)

    @property
    def lease_ms(self) -> int:
        """How long a leader may read locally after it sent a heartbeat that a quorum answered."""
        return lease_ms(self.election_ms, self.tick_ms)

    @cached_property
    def older_lease_ms(self) -> int:
        """The longest lease that is safe beside a node that does not announce its own.

        Up to release 0.2.0, an "auto" election timeout covered only the cluster's first shards.
        `node.toml` does not say whether its timeout was once "auto", so that is assumed.
        """
        between = self.round_trips or self.wan
        if not between or not (self.is_local or "election_ms" in self.auto):
            return self.lease_ms
        dc = {node.name: node.dc for node in self.nodes}
        expected = expected_quorum_ms(dc, self.identity().sets, between)
        election_ms = advisable_election_ms(expected, self.tick_ms, self.heartbeat_ms)
        return min(self.lease_ms, lease_ms(election_ms, self.tick_ms))

    def quorum_round_trip_ms(self, node: str, round_trips: Mapping[str, float]) -> float:
        """Return the longest wait for a quorum that `node` would have as leader of a group, in ms.

        Args:
            round_trips: from `node` to other nodes by name, in ms. Nodes not listed are ignored.
        """
        longest = 0.0
        for shard in self.groups_of(node):
            known = sorted(
                round_trips[name] for name in shard.replicas if name != node and name in round_trips
            )
            needed = len(shard.replicas) // 2  # plus itself: a quorum
            if known and needed:
                longest = max(longest, known[min(needed, len(known)) - 1])
        return longest

    def advisable_election_ms(self, node: str, round_trips: Mapping[str, float]) -> int:
        """Return the shortest election timeout in ms that a node's measured round trips allow.

        Unlike an "auto" timeout, the result has no minimum, and it has less slack.
        """
        return self._needed_election_ms(self.quorum_round_trip_ms(node, round_trips))

    def _needed_election_ms(self, quorum_round_trip_ms: float) -> int:
        asked = ELECTION_ROUND_TRIPS * quorum_round_trip_ms + self.heartbeat_ms
        return in_ticks(asked, self.tick_ms)

    def timing_warning(self, node: str, round_trips: Mapping[str, float]) -> str | None:
        """Return a warning if the election timeout is too short for these round trips, or None."""
        longest = self.quorum_round_trip_ms(node, round_trips)
        return self._timing_warning(longest, f"{node} measures")

    def _timing_warning(self, longest: float, who: str) -> str | None:
        is_short = self.election_ms < self._needed_election_ms(longest) * TIMING_TOLERANCE
        has_lease = self.lease_ms > longest + self.heartbeat_ms
        if has_lease and not is_short:
            return None
        heartbeat_ms = None if "heartbeat_ms" in self.auto else self.heartbeat_ms
        advisable = advisable_election_ms(longest, self.tick_ms, heartbeat_ms)
        if not has_lease:
            effect = (
                "leaders cannot hold a lease, so every read waits for a quorum, and leaders may "
                "step down needlessly"
            )
        else:
            effect = "slightly late messages cause needless elections"
        return (
            f"timing.election_ms is {self.election_ms}, but {who} {longest:.0f} ms for a round "
            f"trip to a quorum: {effect}; set it to {advisable} or more"
        )

    # --- advice ---------------------------------------------------------------------------------

    def warnings(self) -> list[str]:
        """Return a warning for each setting that is valid, but probably a mistake."""
        found: list[str] = []
        replicas = self.replicas if isinstance(self.replicas, int) else sum(self.replicas.values())
        if replicas == 1:
            found.append("replicas: 1: while a node is down, its data cannot be read or written")
        elif replicas % 2 == 0:
            found.append(
                f"replicas: {replicas} replicas survive no more failures than {replicas - 1}, and "
                "every write waits for one more node"
            )
        if len(self.dcs) > 1:
            found += self._lost_places("datacenter", lambda node: node.dc)
        elif len({node.zone for node in self.nodes}) > 1:
            found += self._lost_places("zone", lambda node: node.zone)
        for dc in self.leaders:
            if not any(self._dc_of(name) == dc for s in self.layout.shards for name in s.replicas):
                found.append(f"leaders: no shard has a replica in {dc!r}")
        idle = [node.name for node in self.nodes if not self.layout.of(node.name)]
        if idle and not self.epoch:  # with a map, their shards may be on the way
            found.append(f"nodes: without any shard, only forwarding commands: {listed(idle)}")
        expected = self.round_trips or self.wan
        if expected and (warning := self._timing_warning(self._expected_ms(), "there are")):
            found.append(warning)
        return found + self.security_warnings()

    def security_warnings(self, only: str = "") -> list[str]:
        """Return the warnings about passwords, TLS and open ports, for all nodes or `only` one."""
        found: list[str] = []
        nodes = [self.node(only)] if only else self.nodes
        open_hosts = [n.name for n in nodes if not is_loopback(n.listen)]
        is_protected = open_hosts and not self.password and self.protected_mode and not self.service
        if is_protected and self.is_from_environment:
            found.append(
                "RINGLEADER_PASSWORD: is not set, so this node refuses clients on other machines "
                "and in other containers. To serve everybody, set RINGLEADER_PROTECTED_MODE=false"
            )
        elif is_protected:
            found.append(
                "password: none: set password_file. Without it, a new cluster serves only clients "
                "on a node's own machine, and a cluster made by an older release serves everybody "
                "who reaches a node's port. To serve everybody, set protected_mode = false"
            )
        if open_hosts and not self.tls.peers:
            found.append(
                "tls.peers: off: turn it on, or keep the peer ports in a private network: nodes "
                + (
                    "trust everybody who has the password or can read their traffic, and before "
                    "`ringleader cluster upgrade --finish` everybody who reaches them"
                    if self.password
                    else "trust everybody who reaches them"
                )
            )
        if self.tls.clients and not self.tls.ca:
            found.append(
                "tls.ca: none: name your certificate authority. Without it, `ringleader bench` "
                "and `up` send the password only to nodes with a certificate that this system "
                "trusts"
            )
        if open_hosts and self.wan:
            found.append(
                "wan: delays messages between nodes, for tests on one machine; between machines, "
                "use [round_trips]"
            )
        for key, name in (("password_file", self.password_file), ("tls.key", self.tls.key)):
            if name and _others_may_read(path := Path(self.path).absolute().parent / name):
                found.append(f"{key}: run chmod 600 {path}: other users can read it")
        return found

    def _dc_of(self, name: str) -> str:
        return self.node(name).dc

    def _expected_ms(self) -> float:
        """Return the longest wait for a quorum that the round trips in the cluster file predict."""
        dc = {node.name: node.dc for node in self.nodes}
        return expected_quorum_ms(dc, self.layout.sets(), self.round_trips or self.wan)

    def _lost_places(self, kind: str, place_of: Callable[[NodeConfig], str]) -> list[str]:
        """Return a warning for each datacenter or zone whose loss would stop writes."""
        place = {node.name: place_of(node) for node in self.nodes}
        places = sorted(set(place.values()))
        found = []
        for lost in places:
            stopped = 0
            for shard in self.layout.slot_shards:
                left = sum(place[name] != lost for name in shard.replicas)
                stopped += 2 * left <= len(shard.replicas)
            if stopped:
                some = "all shards" if stopped == self.shards else f"{stopped} of the shards"
                why = f"the others hold no majority of the replicas of {some}"
                found.append(f"the loss of {kind} {lost!r} stops writes: {why}")
        if found and len(places) == 2:
            found.append(
                f"two {kind}s cannot survive the loss of either: add a third {kind} with one "
                "replica of each shard"
            )
        return found


def _others_may_read(path: Path) -> bool:
    """Return whether the file exists and is readable for its group or for everybody.

    Root may share a file with this process's own group, which is how Kubernetes mounts secrets.
    """
    if os.name != "posix":
        return False
    try:
        found = path.stat()
    except OSError:
        return False
    is_shared_by_root = found.st_uid == 0 != os.geteuid() and found.st_gid == os.getegid()
    return bool(found.st_mode & (0o004 if is_shared_by_root else 0o044))
