"""Shuffle sharding: the kernel against its reference."""

from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ringleader._native import shuffle as native
from ringleader._reference import shuffle as reference

#: Few salts, so that draws are equal; and weights whose times overflow.
entries = st.tuples(
    st.sampled_from([0, 1, 2**64 - 1]) | st.integers(0, 2**64 - 1),
    st.sampled_from([1.0, 1.0, 2.5, 1e-320, 1e308]),
)


@pytest.mark.ci
@settings(max_examples=60)
@given(st.lists(st.lists(entries, min_size=1, max_size=6), min_size=1, max_size=5), st.data())
def test_implementations(zones: list[list[tuple[int, float]]], data: st.DataObject) -> None:
    salts, weights = zip(*(entry for zone in zones for entry in zone), strict=True)
    if data.draw(st.booleans()):
        weights = (3.0,) * len(salts)
    positions = data.draw(st.permutations(range(len(salts))))
    size = data.draw(st.integers(1, len(salts)))
    starts = np.cumsum([0, *map(len, zones)]).tolist()
    random = np.random.default_rng(size)
    keys = random.integers(0, 2**64, 24, np.uint64)
    tenants = np.concatenate([keys[:10], keys[:10], np.array([0, 1, 32, 0], np.uint64)])
    flags = random.integers(0, 2, len(salts), np.uint8)
    found = []
    for kernel in (native, reference):
        state = kernel.State(0, 9, 0, salts, weights, positions, starts)
        rows, owners = np.empty((24, size), np.uint32), np.empty((2, 24), np.uint32)
        state.subsets(tenants, rows)
        state.owners(tenants, keys, size, None, owners[0])
        state.owners(tenants, keys, size, flags, owners[1])
        one = [(state.owner(it, 5, size), state.order(it, 5, size)) for it in ("a", "b", "a")]
        found.append((rows.tolist(), owners.tolist(), one, kernel.overlaps(rows)))
    assert found[0] == found[1]


@pytest.mark.parametrize("kernel", [native, reference])
def test_refusals(kernel: Any) -> None:
    state = kernel.State(0, 0, 0, [1, 2], [1.0, 1.0], [0, 5], [0, 2])
    one, out = np.zeros(1, np.uint64), np.zeros(1, np.uint32)
    for function, *arguments in (
        (kernel.State, 0, 0, 0, [1, 2], [1.0, 1.0], [0, 0], [0, 2]),
        (kernel.State, 0, 0, 0, [1, 2], [1.0, 0.0], [0, 1], [0, 2]),
        (kernel.State, 0, 0, 0, [1, 2], [1.0, 1.0], [0, 1], [0, 0, 2]),
        (kernel.State, 0, 0, 0, [1, 2], [1.0, 1.0], [0, 1], [0, 3]),
        (kernel.State, 0, 0, 0, [], [], [], [0]),
        (state.owner, "t", "k", 3),
        (state.subsets, one, np.zeros((2, 1), np.uint32)),
        (state.owners, one, one, 0, None, out),
        (state.owners, one, one, 1, np.zeros(5, np.uint8), out),
        (kernel.overlaps, np.zeros((2, 2), np.uint32)),
    ):
        with pytest.raises(ValueError, match=r"subset|length|nodes|weight"):
            function(*arguments)
