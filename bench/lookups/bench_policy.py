"""Replica policies across datacenters: bulk, one key at a time, and the table made beforehand."""

from bisect import bisect_left
from collections.abc import Callable, Container
from typing import Any

import numpy as np

from bench.support import peers
from bench.support.cases import SAMPLE_KEYS, VNODES, names, scaled, user_keys, words
from bench.support.harness import Absent, AtMost, Case, Compare, Contestant
from ringleader import HashRing, Node, Replicas

NODES = scaled(1_000, 30)
KEYS = scaled(10_000_000, 2_000)
CALLS = scaled(20_000, 100)
DCS = ("eu", "us", "ap")
POLICY = Replicas(dict.fromkeys(DCS, 2), spread="zone")


def fleet(count: int = NODES) -> HashRing:
    """Three datacenters of three zones."""
    return HashRing(
        (Node(name, dc=DCS[i % 3], zone="abc"[i // 3 % 3]) for i, name in enumerate(names(count))),
        vnodes=VNODES,
    )


class Driver:
    """cassandra-driver's NetworkTopologyStrategy and TokenMap, on our tokens."""

    NAME = "cassandra-driver"

    def __init__(self, on: HashRing, policy: Replicas = POLICY) -> None:
        from cassandra import metadata

        class Host:
            def __init__(self, node: Node) -> None:
                self.name, self.datacenter, self.rack = node.name, node.dc, node.zone

        hosts = [Host(node) for node in on.nodes]
        self.tokens = [metadata.Murmur3Token(int(token) - 2**63) for token in on.tokens]
        self.owners = dict(zip(self.tokens, (hosts[i] for i in on.token_owners), strict=True))
        self.strategy = metadata.NetworkTopologyStrategy(
            {dc: str(count) for dc, count in (policy.by_dc or {}).items()}
        )
        self.map = metadata.TokenMap(metadata.Murmur3Token, self.owners, self.tokens, None)
        self.map.tokens_to_hosts_by_ks["bench"] = self.build()
        self.token_of = metadata.Murmur3Token.from_key

    def build(self) -> Any:
        return self.strategy.make_token_replica_map(self.owners, self.tokens)

    def get(self, key: bytes, keyspace: str = "bench") -> list[Any]:
        found: list[Any] = self.map.get_replicas(keyspace, self.token_of(key))
        return found

    def in_own_table(self, keys: list[bytes], down: Container[str] = ()) -> Contestant:
        """Its hash and its replicas, without its classes, which compare tokens in Python.

        The table has no nodes that are down, so it must be made again for each failure.
        """
        from cassandra.cmurmur3 import murmur3

        replicas, tokens = self.build(), [token.value for token in self.tokens]
        table = [[it.name for it in replicas[each] if it.name not in down] for each in self.tokens]
        table.append(table[0])

        def run() -> list[str]:
            for key in keys:
                answer = table[bisect_left(tokens, murmur3(key))]
            return answer

        assert run() == [host.name for host in self.get(keys[-1]) if host.name not in down]
        return Contestant(f"bisect with a table from {self.NAME}", run, len(keys))


def driver(on: HashRing) -> Driver | Absent:
    reason = peers.missing("cassandra-driver")
    return Absent(Driver.NAME, reason) if reason else Driver(on)


def verified(on: HashRing, keys: Any, rows: Any) -> None:
    """By the definition, on the order in which a walk meets all nodes."""
    for key, row in zip(keys[:SAMPLE_KEYS], rows, strict=False):
        order = [on.node(name) for name in [on[key], *on.handoffs(key, 1)]]
        assert [on.nodes[at] for at in row] == POLICY.choose(order)


def loop(get: Callable[[Any, Any], Any], keys: list[Any], policy: Any) -> Callable[[], Any]:
    def run() -> Any:
        for key in keys:
            answer = get(key, policy)
        return answer

    return run


def test_lookup_replicas(compare: Compare) -> None:
    keys, on = words(KEYS), fleet()
    out = np.empty((KEYS, POLICY.total), np.uint32)
    on.lookup_replicas(keys, POLICY, out)
    verified(on, keys, out.tolist() if KEYS < 10_000 else out[:SAMPLE_KEYS].tolist())
    compare(
        Case(
            f"lookup_replicas({KEYS:,} uint64, 3 datacenters x 2), {NODES * VNODES:,} points",
            "key",
            [
                Contestant(
                    "ringleader", lambda: on.lookup_replicas(keys, POLICY, out), KEYS, "ours"
                ),
            ],
            [AtMost(8)],
        )
    )


def test_get_nodes(compare: Compare) -> None:
    keys, on = user_keys(CALLS), fleet()
    on.lookup_replicas(words(on.point_count), POLICY)  # enough keys to have the table built
    verified(on, keys, [[on.names.index(name) for name in on.get_nodes(key, POLICY)]
                        for key in keys[:SAMPLE_KEYS]])  # fmt: skip
    rival = driver(on)
    coded = [key.encode() for key in keys]
    compare(
        Case(
            f"Find 2 replicas of one key in each of 3 datacenters, {NODES:,} nodes",
            "call",
            [
                Contestant(
                    "ringleader",
                    loop(on.get_nodes, keys, POLICY),
                    CALLS,
                    "ours",
                    answers=lambda: [on.get_nodes(key, POLICY) for key in keys],
                ),
                rival
                if isinstance(rival, Absent)
                else Contestant(
                    Driver.NAME,
                    loop(rival.get, coded, "bench"),
                    CALLS,
                    answers=lambda: [[host.name for host in rival.get(key)] for key in coded],
                ),
                *([] if isinstance(rival, Absent) else [rival.in_own_table(coded)]),
            ],
            [AtMost(400)],
        )
    )


def test_table(compare: Compare) -> None:
    """All successors of a ring, as they are made on first use."""
    on = fleet()
    rival = driver(on)
    table = on.table

    def answers() -> Any:
        return on._rows(table, POLICY)

    compare(
        Case(
            f"the replicas of all {NODES * VNODES:,} points, 3 datacenters x 2",
            "table",
            [
                Contestant(
                    "ringleader",
                    answers,
                    1,
                    "ours",
                    answers=answers,
                ),
                rival
                if isinstance(rival, Absent)
                else Contestant(
                    Driver.NAME,
                    rival.build,
                    1,
                    answers=lambda: [[h.name for h in row] for row in rival.build().values()],
                ),
            ],
            [AtMost(15_000_000)],
        )
    )
