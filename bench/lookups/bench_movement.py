"""What moves between two rings: exact ranges, the plan, and the lookups during a move."""

from typing import Any

import numpy as np
import pytest
from numpy.typing import NDArray

from bench.support.cases import VNODES, names, scaled, user_keys, words
from bench.support.harness import AtMost, Case, Compare, Contestant, Within
from ringleader import HashRing, Node
from ringleader.placement import Phase, Replicas, plan_phases

NODES = scaled(1_000, 20)
JOINING = scaled(10, 2)
CALLS = scaled(5_000, 100)
KEYS = scaled(1_000_000, 2_000)
SIZES = pytest.mark.parametrize("size", [10, 100, 1_000])


def rings() -> tuple[HashRing, HashRing]:
    nodes = [
        Node(name, dc=f"dc{number % 3}", zone=f"zone{number % 9}")
        for number, name in enumerate(names(NODES + JOINING))
    ]
    return HashRing(nodes[:NODES], vnodes=VNODES), HashRing(nodes, vnodes=VNODES)


def merged(old: HashRing, new: HashRing) -> tuple[NDArray[Any], ...]:
    """NumPy's way: merge the tokens of both, and count those of each. Neighbours are not joined."""
    numbers = {name: at for at, name in enumerate(dict.fromkeys((*old.names, *new.names)))}
    both = np.concatenate([old.tokens, new.tokens])
    order = both.argsort(kind="stable")  # It merges two sorted runs in linear time.
    tokens, is_old = both[order], order < old.point_count
    firsts = np.flatnonzero(np.append(True, tokens[1:] != tokens[:-1]))
    olds_below = (np.cumsum(is_old) - is_old)[firsts]
    owners = [
        np.array([numbers[name] for name in on.names])[on.token_owners.take(below, mode="wrap")]
        for on, below in ((old, olds_below), (new, firsts - olds_below))
    ]
    ends, moved = tokens[firsts], np.flatnonzero(owners[0] != owners[1])
    return ends[moved - 1], ends[moved], owners[0][moved], owners[1][moved]


def searched(old: HashRing, new: HashRing) -> tuple[NDArray[Any], ...]:
    """Another way: look each ring's tokens up in the other. The ranges come in two sorted runs."""
    numbers = {name: at for at, name in enumerate(dict.fromkeys((*old.names, *new.names)))}
    tokens = old.tokens, new.tokens
    owners = [np.array([numbers[name] for name in on.names])[on.token_owners] for on in (old, new)]
    in_old = tokens[0].searchsorted(tokens[1])
    only_old = np.ones(len(tokens[0]), bool)
    only_old[in_old[tokens[0].take(in_old, mode="wrap") == tokens[1]]] = False
    of_new = np.flatnonzero(owners[0].take(in_old, mode="wrap") != owners[1])
    ends = np.concatenate([tokens[1][of_new], tokens[0][only_old]])
    at = [each.searchsorted(ends) for each in tokens]
    lengths = np.minimum(ends - tokens[0][at[0] - 1], ends - tokens[1][at[1] - 1])
    before, after = (
        each.take(places, mode="wrap") for each, places in zip(owners, at, strict=True)
    )
    return tuple(each[before != after] for each in (ends - lengths, ends, before, after))


def test_diff(compare: Compare) -> None:
    old, new = rings()
    for starts, ends, _, _ in (merged(old, new), searched(old, new)):
        assert int((ends - starts).sum(dtype=np.uint64)) == old.diff(new).length
    compare(
        Case(
            f"Find the ranges that move when {JOINING} nodes join {NODES:,}",
            "diff",
            [
                Contestant(
                    "ringleader",
                    lambda: old.diff(new).starts,
                    1,
                    "ours",
                    answers=lambda: [old.diff(new).length],
                ),
                Contestant(
                    "NumPy",
                    lambda: merged(old, new),
                    1,
                    answers=lambda: [merged(old, new)[1].tolist()],
                ),
                Contestant("NumPy with `searchsorted`", lambda: searched(old, new), 1),
            ],
            [AtMost(5e6)],
        )
    )


def test_diff_of_replicas(compare: Compare) -> None:
    old, new = rings()
    policy = Replicas({"dc0": 2, "dc1": 2, "dc2": 2}, spread="zone")
    compare(
        Case(
            f"diff of 3 datacenters x 2 replicas, {NODES:,} x {VNODES}",
            "movement",
            [
                Contestant(
                    "ringleader",
                    lambda: old.diff(new, policy).starts,
                    1,
                    "ours",
                    answers=lambda: [old.diff(new, policy).length],
                ),
                Contestant(
                    "ranges of both alone",
                    lambda: (old.ranges(policy), new.ranges(policy)),
                    1,
                    "floor",
                    answers=lambda: [int(old.ranges(policy).owners.sum())],
                ),
            ],
            [],
        )
    )


def test_plan(compare: Compare) -> None:
    old, new = rings()
    movement = old.diff(new)

    def made() -> Any:
        return movement.plan(max_concurrent_per_node=2, max_bytes_per_s=1e8, bytes_per_share=10**13)

    compare(
        Case(
            f"plan of {JOINING} nodes joining {NODES:,} x {VNODES}",
            "movement",
            [Contestant("ringleader", made, 1, "ours", answers=lambda: [repr(made().seconds)])],
            [],
        )
    )


def amid_a_move(size: int) -> tuple[HashRing, Phase]:
    """A ring, and the phase that copies in the middle step while a tenth more nodes join it."""
    size = scaled(size, 10 + size // 50)
    fleet = names(size + size // 10)
    old = HashRing(fleet[:size], vnodes=VNODES)
    phases = plan_phases(old, HashRing(fleet, vnodes=VNODES), 3, max_concurrent_per_node=4)
    copying = [phase for phase in phases if phase.transfers]
    return old, copying[len(copying) // 2]


@SIZES
def test_readers(compare: Compare, size: int) -> None:
    (old, phase), keys = amid_a_move(size), user_keys(CALLS)

    def readers() -> list[str]:
        for key in keys:
            answer = phase.readers(key)
        return answer

    def get_nodes() -> list[str]:
        for key in keys:
            answer = old.get_nodes(key, 3)
        return answer

    compare(
        Case(
            f"The 3 readers of a key during a move, {size:,} nodes",
            "key",
            [
                Contestant("ringleader", readers, CALLS, "ours"),
                Contestant("get_nodes", get_nodes, CALLS, "floor"),
            ],
            [Within(2, "get_nodes")],
            in_cpu_time=True,
        )
    )


@SIZES
def test_select(compare: Compare, size: int) -> None:
    (old, phase), keys = amid_a_move(size), words(KEYS)
    transfer = phase.transfers[0]
    compare(
        Case(
            f"Select the keys of a transfer from a column of uint64, {size:,} nodes",
            "key",
            [
                Contestant("ringleader", lambda: transfer.select(keys), KEYS, "ours"),
                Contestant("lookup", lambda: old.lookup(keys), KEYS, "floor"),
            ],
            [Within(3, "lookup")],
            in_cpu_time=True,
        )
    )
