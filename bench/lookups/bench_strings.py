"""Columns of text: Arrow, lists of `str`, NumPy's `S16` and `StringDType`.

The texts have 8 to 40 bytes, and those of `S16` have 16.
"""

from typing import Any

import numpy as np
import pytest

from bench.lookups import columns, rings
from bench.support.cases import (
    arrow_texts,
    expected_owners,
    fixed_texts,
    names,
    ring,
    sample,
    scaled,
    shuffled,
    texts,
    verify_owners,
)
from bench.support.harness import Absent, AtMost, Case, Compare, Contestant, Faster
from ringleader.hashing import xxh3_64_column

NODES = scaled(100, 10)
KEYS = scaled(1_000_000, 2_000)
#: These hash Python objects, and so read a list.
LIST_PEERS = (columns.XXHASH, columns.XXHASH_NUMBA, columns.POLARS_NUMBA)


def ours(keys: Any) -> Contestant:
    on = ring(NODES)
    out = np.empty(len(keys), np.uint32)
    verify_owners(on, keys, on.lookup(keys, out))
    return Contestant("ringleader", lambda: on.lookup(keys, out), len(keys), "ours")


def ours_hash(keys: Any) -> Contestant:
    out = np.empty(len(keys), np.uint64)
    return Contestant(
        "our hash of the keys, without a lookup",
        lambda: xxh3_64_column(keys, out=out),
        len(keys),
        "floor",
    )


def rivals(keys: Any, *chosen: columns.ColumnPeer) -> list[Contestant | Absent]:
    on = ring(NODES)
    return [peer.enter(on.tokens, on.token_owners, keys) for peer in chosen]


def test_arrow_strings(compare: Compare) -> None:
    keys = arrow_texts(KEYS)
    compare(
        Case(
            f"Look up an Arrow column of {KEYS:,} strings, {NODES} nodes",
            "key",
            [
                ours(keys),
                ours_hash(keys),
                *rivals(
                    keys, columns.POLARS_HASH, columns.POLARS, columns.POLARS_NUMBA, columns.DUCKDB
                ),
            ],
            [AtMost(9), Faster(9, columns.POLARS_HASH.name)],
        )
    )


@pytest.mark.parametrize(
    ("order", "goal_ns"),
    [("adjacent", 8.0), ("scattered", 22.0)],
    ids=["alloc", "shuffled"],
)
def test_list_of_str(compare: Compare, order: str, goal_ns: float) -> None:
    keys = texts(KEYS) if order == "adjacent" else shuffled(texts(KEYS))
    compare(
        Case(
            f"Look up a list of {KEYS:,} strings, {order} in memory, {NODES} nodes",
            "key",
            [
                ours(keys),
                ours_hash(keys),
                rings.fastring_batch(names(NODES), keys),
                *rivals(keys, *LIST_PEERS),
            ],
            [AtMost(goal_ns)],
        )
    )


def test_numpy_s16(compare: Compare) -> None:
    keys = fixed_texts(KEYS)
    compare(
        Case(
            f"Look up a NumPy `S16` array of {KEYS:,} strings, {NODES} nodes",
            "key",
            [ours(keys), ours_hash(keys), *rivals(keys, columns.XXHASH, columns.NUMBA_S16)],
            [AtMost(7)],
        )
    )


def test_numpy_string_dtype(compare: Compare) -> None:
    keys = np.array(texts(KEYS), dtype=np.dtypes.StringDType())
    compare(
        Case(
            f"Look up a NumPy `StringDType` array of {KEYS:,} strings, {NODES} nodes",
            "key",
            [ours(keys), ours_hash(keys), *rivals(keys, *LIST_PEERS)],
            [AtMost(7)],
        )
    )


def test_the_same_text_has_one_owner_everywhere() -> None:
    """What the cases above look up differs in its container only."""
    on = ring(NODES)
    _, chosen = sample(texts(KEYS))
    expected = expected_owners(on, chosen)
    arrow = arrow_texts(KEYS).take(sample(texts(KEYS))[0])
    for keys in (chosen, arrow, np.array(chosen, dtype=np.dtypes.StringDType())):
        assert on.lookup(keys).tolist() == expected
