"""The kernel of phases and its reference find the ranges that the definition gives."""

from importlib import import_module
from typing import Any

import numpy as np
import pytest

from ringleader import Node, hashing

TOP = 2**64 - 1
KEYS = np.arange(1_100, dtype=np.uint64)


class Twin:
    """One implementation of the kernel, with a table and columns of the same implementation."""

    def __init__(self, package: str) -> None:
        self.phases, self.ring, placer, keys = (
            import_module(f"ringleader.{package}.{name}")
            for name in ("phases", "ring", "placer", "keys")
        )
        self.table = placer.Placer(self.ring.State(0, 0, 0, ("a",), [1]), (Node("a"),))
        self.column = keys.Column

    def index(self, ends: Any, slot_count: int = 0) -> Any:
        """The labels of these ascending ends count 0, 1, 2 and begin again."""
        shift = 64 - slot_count.bit_length() if slot_count else 0
        parts = [np.array(ends, np.uint64)[label::3] << np.uint64(shift) for label in range(3)]
        ring = self.ring.State(0, 0, 0, ("0", "1", "2"), [*map(len, parts)], np.concatenate(parts))
        return self.phases.RangeIndex(self.table, slot_count, ring)


@pytest.fixture(params=["_native", "_reference"])
def twin(request: pytest.FixtureRequest) -> Twin:
    return Twin(request.param)


@pytest.mark.parametrize("slot_count", [0, 2, 251, 65_537])
def test_a_key_on_an_end_belongs_to_the_range_before_it(twin: Twin, slot_count: int) -> None:
    values = hashing.hash_column(KEYS, "xxh3")
    if slot_count:
        values %= np.uint64(slot_count)
    near = np.concatenate(
        [values[:200], values[100:300] - np.uint64(1), values[:50] + np.uint64(1)]
    )
    top = slot_count - 1 if slot_count else TOP
    for ends in ([0], [0, top], values[:1], np.unique(near[near <= top])):
        index = twin.index(ends, slot_count)
        due = np.array(ends, np.uint64).searchsorted(values) % len(ends) % 3
        labels, marks = np.full(len(KEYS), 7, np.uint32), np.zeros(len(KEYS), np.uint8)
        index.labels(twin.column(KEYS), labels, 1, len(KEYS) - 1)
        assert labels.tolist() == [7, *due[1:-1].tolist(), 7]
        index.marks(twin.column(KEYS), marks, 0, len(KEYS))
        assert marks.tolist() == (due > 0).tolist()
        assert twin.phases.marked_rows(marks).tolist() == np.flatnonzero(due).tolist()


def test_a_range_passes_through_four_states(twin: Twin) -> None:
    index = twin.index([0, *hashing.hash_column([b"key"], "xxh3").tolist()])
    begins, switches = np.array([0, 1, 0], np.uint32), np.array([0, 3, 0], np.uint32)
    kept = ["x", "c", "a"]
    sides = (lambda key, n: ["a", "x", "b"]), (lambda key, n: kept)
    down = frozenset("x")
    routers = [
        twin.phases.Router(number, index, begins, switches, None, *sides, (3, 3), down, {})
        for number in range(5)
    ]
    assert ["".join(it.readers(b"key")) for it in routers] == ["ab", "ab", "ab", "ca", "ca"]
    assert ["".join(it.writers(b"key")) for it in routers] == ["ab", "abc", "abc", "abc", "ca"]
    assert kept == ["x", "c", "a"]


@pytest.mark.parametrize(
    ("dead", "readers", "writers"),
    [
        ({"a": 1}, "bbcc", ["b", "bc", "bc", "c"]),
        ({"a": 0, "b": 1}, ["ab"] * 4, ["ab"] * 4),
        ({"a": 1, "b": 2}, "cccc", "cccc"),
        ({"c": 2}, ["ab"] * 4, ["ab"] * 4),
        ({"c": 3}, "cccc", "cccc"),
    ],
)
def test_the_last_death_of_a_side_decides(twin: Twin, dead: dict, readers, writers) -> None:
    begins, switches = np.array([1], np.uint32), np.array([2], np.uint32)
    sides = (lambda key, n: ["a", "b", "y"][:n]), (lambda key, n: ["c", "z"][:n])
    arguments = None, begins, switches, None, *sides, (2, 1), frozenset(dead), dead
    routers = [twin.phases.Router(number, *arguments) for number in range(4)]
    assert ["".join(it.readers(b"key")) for it in routers] == list(readers)
    assert ["".join(it.writers(b"key")) for it in routers] == list(writers)


def test_what_does_not_fit_is_refused(twin: Twin) -> None:
    with pytest.raises(ValueError, match="need a ring with points"):
        twin.index([])
    for slot_count in (1, 2**26 + 1):
        with pytest.raises(ValueError, match="no table has"):
            twin.index([0], slot_count)
    index, column, short = twin.index([5, 6]), twin.column(KEYS), np.zeros(1, np.uint32)
    with pytest.raises(ValueError, match="outside the column or out"):
        index.labels(column, short, 0, 2)
    with pytest.raises(ValueError, match="do not match 3 labels"):
        twin.phases.Router(0, index, short, short, None, None, None, (1, 1), frozenset(), {})
