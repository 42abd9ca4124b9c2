"""Threads look up keys in a locator that another thread changes. Without the GIL, each of them
holds the table and the names in a way of its own (pyx/tablecell.h)."""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import pytest

from ringleader.placement import HashRing, Maglev, Rendezvous, ShuffleShards

NODES = [f"node-{number}" for number in range(8)]
KEYS = [f"user:{number}" for number in range(50)]

each_kind = pytest.mark.parametrize(
    "make",
    [HashRing, partial(Maglev, table_size=503), Rendezvous],
    ids=["ring", "maglev", "rendezvous"],
)


def answers(locator: Any) -> list[object]:
    return [
        answer
        for key in KEYS
        for answer in (locator[key], locator.get_node(key), locator.get_nodes(key, 3))
    ]


@each_kind
def test_a_change_is_seen_as_soon_as_it_has_returned(make: Any) -> None:
    locator, turns = make(NODES), threading.Barrier(4, timeout=100)
    expected = [answers(make([*NODES, "extra"])), answers(make(NODES))]
    assert expected[0] != expected[1]

    def read() -> list[int]:
        wrong = []
        for turn in range(40):
            during = answers(locator)
            turns.wait()
            is_either = all(it in pair for it, *pair in zip(during, *expected, strict=True))
            if not is_either or answers(locator) != expected[turn % 2]:
                wrong.append(turn)
            turns.wait()
        return wrong

    with ThreadPoolExecutor(3) as pool:
        readers = [pool.submit(read) for _ in range(3)]
        for turn in range(40):
            (locator.remove_node if turn % 2 else locator.add_node)("extra")
            turns.wait()
            turns.wait()
        assert [reader.result() for reader in readers] == [[]] * 3


@each_kind
def test_an_idle_thread_keeps_no_old_table_alive(make: Any) -> None:
    locator = make(NODES)
    table = locator.table
    before = sys.getrefcount(table)
    answers(locator)
    for name in ("first", "second"):  # a ring keeps one old table, to reuse its memory
        locator.add_node(name)
    assert sys.getrefcount(table) == before - 1


def test_threads_replace_each_others_cached_subsets() -> None:
    shards, sizes = ShuffleShards(NODES, 1), [1, 2, 3, 4]  # all sizes share the tenant's slot
    expected = [{shards.get_node("acme", "key", size=size)} for size in sizes]
    rounds = 100 if sys._is_gil_enabled() else 20_000

    def read(size: int) -> set[str]:
        return {shards.get_node("acme", "key", size=size) for _ in range(rounds)}

    with ThreadPoolExecutor(len(sizes)) as pool:
        assert list(pool.map(read, sizes)) == expected
