"""Balanced rings: how long choosing points takes, and how even they come out."""

import random
from functools import cache
from typing import Any

import pytest

from bench.support.cases import VNODES, names, ring, scaled
from bench.support.harness import AtMost, Case, Compare, Contestant
from ringleader import HashRing

NODES = scaled(1_000, 20)
FIRST = "ringleader, first change after loading"
HASHED = "our ring with hashed points"


def balanced(vnodes: int = VNODES) -> HashRing:
    return HashRing(names(NODES), vnodes=vnodes, placement="balanced")


@cache
def saved() -> bytes:
    return balanced().to_bytes()


@pytest.mark.parametrize("vnodes", [16, VNODES])
def test_build(compare: Compare, vnodes: int) -> None:
    most = 1.05 if vnodes == 16 else 1.01
    assert balanced(vnodes).stats().peak_to_mean < most
    compare(
        Case(
            f"Build a balanced ring of {NODES:,} nodes with {vnodes} points each",
            "ring",
            [
                Contestant(
                    "ringleader",
                    lambda: balanced(vnodes),
                    1,
                    "ours",
                    answers=lambda: balanced(vnodes).stats().arcs,
                ),
                Contestant(
                    HASHED,
                    lambda: HashRing(names(NODES), vnodes=vnodes),
                    1,
                    "floor",
                    answers=lambda: HashRing(names(NODES), vnodes=vnodes).stats().arcs,
                ),
            ],
            [AtMost(1e9 if vnodes == VNODES else 0.1e9)],
        )
    )


@pytest.mark.parametrize("adds", [True, False], ids=["add", "remove"])
def test_change_one_node(compare: Compare, adds: bool) -> None:
    data, floor = saved(), ring(NODES).copy()
    own = HashRing.from_bytes(data)

    def contestant(name: str, on: HashRing, kind: Any, *, reloads: bool = False) -> Contestant:
        """Each lap changes another node. The opposite change, outside the time, keeps the size."""
        rng = random.Random(1)
        chosen = ""

        def choose(joins: bool) -> str:
            neighbour = rng.choice(on.names)
            return f"{neighbour[:12]}-{rng.getrandbits(48):x}" if joins else neighbour

        def prepare() -> None:
            nonlocal on, chosen
            if reloads:
                on = HashRing.from_bytes(data)
            else:
                (on.remove_node if adds else on.add_node)(choose(not adds))
            chosen = choose(adds)

        def run() -> None:
            (on.add_node if adds else on.remove_node)(chosen)

        start = list(on.names)
        return Contestant(name, run, 1, kind, prepare=prepare, answers=lambda: start)

    change = "Add a node to" if adds else "Remove a node from"
    compare(
        Case(
            f"{change} a balanced ring of {NODES:,} nodes",
            "change",
            [
                contestant("ringleader", own, "ours"),
                *([contestant(FIRST, own, "ours", reloads=True)] if adds else []),
                contestant(HASHED, floor, "floor"),
            ],
            [AtMost(2e6)],
        )
    )
