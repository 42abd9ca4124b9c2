"""The ring's lookup of real ids. Their lengths are nearly equal, and not all of them are ASCII."""

import uuid
from dataclasses import replace
from random import Random

import numpy as np
import pytest

from bench.lookups import columns, rings
from bench.support.cases import SEED, ring, scaled, user_keys, verify_owners
from bench.support.harness import Case, Compare, Contestant

NODES = scaled(100, 10)
COLUMN_KEYS = scaled(1_000_000, 2_000)
LIST_KEYS = scaled(100_000, 2_000)
ASCII = "abcdefghijklmnopqrstuvwxyz"
#: The words of a title for each kind of key.
KINDS = {
    "users": "ids such as `user:42`",
    "uuids": "UUIDs as text",
    "emails": "e-mail addresses",
    "urls": "URLs",
    "accents": "names with accents",
    "cyrillic": "Cyrillic names",
    "cjk": "Chinese names",
}
#: The letters of names, and how many a name has at least and at most.
SCRIPTS = {
    "accents": (ASCII + "éüñ", 8, 24),
    "cyrillic": ("".join(map(chr, range(0x430, 0x450))) + " -01", 8, 24),
    "cjk": ("".join(map(chr, range(0x4E00, 0x5E00))), 2, 8),
}


def ids(kind: str, count: int) -> list[str]:
    some = Random(SEED)

    def word(least: int, most: int, letters: str = ASCII) -> str:
        return "".join(some.choices(letters, k=some.randint(least, most)))

    if kind == "users":
        return user_keys(count)
    if kind == "uuids":
        return [str(uuid.UUID(int=some.getrandbits(128), version=4)) for _ in range(count)]
    if kind in SCRIPTS:
        letters, least, most = SCRIPTS[kind]
        return [word(least, most, letters) for _ in range(count)]
    sizes = (3, 9) if kind == "emails" else (3, 30)
    words = [word(*sizes) for _ in range(2_000)]
    form = "{}.{}@{}.com" if kind == "emails" else "https://{}.com/{}/{}"
    return [form.format(*some.choices(words, k=3)) for _ in range(count)]


def contest(
    container: str, kind: str, keys: object, count: int, *peers: columns.ColumnPeer
) -> Case:
    on, out = ring(NODES), np.empty(count, np.uint32)
    verify_owners(on, keys, on.lookup(keys))
    contestants = [
        Contestant("ringleader", lambda: on.lookup(keys, out), count, "ours"),
        *(peer.enter(on.tokens, on.token_owners, keys) for peer in peers),
    ]
    if isinstance(keys, list):
        contestants.append(rings.fastring_batch(on.names, keys))
    title = f"Look up {container} of {count:,} {KINDS[kind]}, {NODES} nodes"
    return Case(title, "key", contestants, in_cpu_time=True, rounds=scaled(9, 2))


@pytest.mark.parametrize("kind", ["users", "uuids", "emails", "urls"])
@pytest.mark.headline("users")
def test_column(compare: Compare, kind: str) -> None:
    keys = pytest.importorskip("pyarrow").array(ids(kind, COLUMN_KEYS))
    peers = columns.NUMBA_OFFSETS, columns.POLARS_NUMBA
    compare(contest("an Arrow column", kind, keys, COLUMN_KEYS, *peers))


@pytest.mark.parametrize("kind", ["users", "uuids"])
def test_views(compare: Compare, kind: str) -> None:
    """Polars keeps text as Arrow's views."""
    pa = pytest.importorskip("pyarrow")
    keys = pa.array(ids(kind, COLUMN_KEYS), pa.string_view())
    compare(contest("Polars' views", kind, keys, COLUMN_KEYS, columns.POLARS_NUMBA))


@pytest.mark.parametrize("count", [1_000, 100_000])
def test_names(compare: Compare, count: int) -> None:
    """ringleader returns a Series of names, and the peer only positions."""
    pl, pa = pytest.importorskip("polars"), pytest.importorskip("pyarrow")
    count = scaled(count, count // 5)
    on, keys = ring(NODES), ids("users", count)
    series = pl.Series(keys)
    assert on.lookup_names(series).to_list() == [on[key] for key in keys]
    contestants = [
        Contestant(
            "ringleader",
            lambda: on.lookup_names(series),
            count,
            "ours",
            answers=lambda: on.lookup(series),
        ),
        columns.POLARS_NUMBA.enter(on.tokens, on.token_owners, pa.array(keys, pa.string_view())),
    ]
    title = f"`lookup_names` of a Polars column of {count:,} {KINDS['users']}, {NODES} nodes"
    compare(Case(title, "key", contestants, in_cpu_time=True, rounds=scaled(9, 2)))


@pytest.mark.parametrize("kind", ["users", "accents", "cyrillic", "cjk"])
@pytest.mark.headline("users")
def test_list(compare: Compare, kind: str) -> None:
    """Polars and fastring use the UTF-8 that Python keeps in a str, and so encode each key once."""
    peers = columns.POLARS_NUMBA, columns.XXHASH_NUMBA
    compare(contest("a list", kind, ids(kind, LIST_KEYS), LIST_KEYS, *peers))


@pytest.mark.parametrize("kind", ["accents", "cyrillic"])
def test_new_strings(compare: Compare, kind: str) -> None:
    """Each lap gets strings that nobody has encoded yet, as a service does from its requests."""
    keys = ids(kind, LIST_KEYS)
    lines = "\n".join(keys)

    def renew() -> None:
        keys[:] = lines.split("\n")

    case = contest("a new list", kind, keys, LIST_KEYS, columns.POLARS_NUMBA, columns.XXHASH_NUMBA)
    renewed = [
        replace(it, prepare=renew) if isinstance(it, Contestant) else it for it in case.contestants
    ]
    compare(replace(case, contestants=renewed))
