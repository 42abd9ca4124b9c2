"""Peers that answer whole columns of keys, on our tokens and owners, with a hash of their own."""

from bisect import bisect_left
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

from bench.lookups.splitmix import NUMPY_PIECE, splitmix, splitmix_column
from bench.support.harness import Absent, Contestant
from bench.support.peers import missing

if TYPE_CHECKING:
    import pyarrow as pa

Tokens = NDArray[np.uint64]
Owners = NDArray[np.uint32]
#: Prepares a function that hashes all of these keys.
Hasher = Callable[[Any], Callable[[], NDArray[np.uint64]]]


@dataclass(frozen=True)
class Work:
    """A column lookup, made ready.

    Attributes:
        run: a lap; gives the owner of each key.
        hashes: the hash that the peer gave each key, to check its answers by.
        ordered: whether the answers come in the order of the keys.
    """

    run: Callable[[], NDArray[Any]]
    hashes: Callable[[], NDArray[np.uint64]]
    ordered: bool = True


@dataclass(frozen=True)
class ColumnPeer:
    """A way to answer a column: `prepare` gets tokens, owners and the keys."""

    name: str
    needs: tuple[str, ...]
    prepare: Callable[[Tokens, Owners, Any], Work]

    def enter(self, tokens: Tokens, owners: Owners, keys: Any) -> Contestant | Absent:
        """The contestant, whose answers were checked: all of them, against a search."""
        reason = missing(*self.needs)
        if reason is not None:
            return Absent(self.name, reason)
        work = self.prepare(tokens, owners, keys)
        answers = np.asarray(work.run())
        hashes = work.hashes()
        at = np.searchsorted(tokens, hashes)
        # NumPy is a contestant itself: the standard library vouches for it.
        points = tokens.tolist()
        some = slice(None, None, max(1, len(keys) // 200))
        assert at[some].tolist() == [bisect_left(points, value) for value in hashes[some].tolist()]
        wanted = owners[np.where(at == len(tokens), 0, at)]
        if work.ordered:
            assert np.array_equal(answers, wanted), self.name
            return Contestant(self.name, work.run, len(keys))
        assert np.array_equal(np.sort(answers), np.sort(wanted)), self.name
        return Contestant(
            self.name, work.run, len(keys), answers=lambda: np.sort(np.asarray(work.run()))
        )


def wrapped(owners: Owners) -> Owners:
    """The owners, with the first again after the last: where a search past all tokens ends."""
    return np.append(owners, owners[:1])


def _numpy_words(tokens: Tokens, owners: Owners, keys: NDArray[np.uint64]) -> Work:
    table = wrapped(owners)
    out = np.empty(len(keys), np.uint32)
    hashes = np.empty(NUMPY_PIECE, np.uint64)
    scratch = np.empty(NUMPY_PIECE, np.uint64)

    def run() -> NDArray[np.uint32]:
        for lo in range(0, len(keys), NUMPY_PIECE):
            piece = keys[lo : lo + NUMPY_PIECE]
            part = hashes[: len(piece)]
            splitmix(piece, part, scratch[: len(piece)])
            np.take(table, tokens.searchsorted(part), out=out[lo : lo + len(piece)], mode="clip")
        return out

    return Work(run, lambda: splitmix_column(keys))


def _numba_words(tokens: Tokens, owners: Owners, keys: NDArray[np.uint64]) -> Work:
    from bench.lookups.jitted import lookup

    table = wrapped(owners)
    out = np.empty(len(keys), np.uint32)

    def run() -> NDArray[np.uint32]:
        lookup(keys, tokens, table, out)
        return out

    return Work(run, lambda: splitmix_column(keys))


def in_buckets(tokens: Tokens, owners: Owners, more_bits: int) -> tuple[Any, Any, Any, np.uint64]:
    """Return what a search in buckets takes, with at least 2**more_bits of them for each point."""
    bits = len(tokens).bit_length() + more_bits
    shift = np.uint64(64 - bits)
    starts = tokens.searchsorted(np.arange(1 << bits, dtype=np.uint64) << shift)
    return np.append(tokens, np.uint64(2**64 - 1)), wrapped(owners), starts.astype(np.uint32), shift


def _numba_buckets(
    more_bits: int, is_paired: bool = False
) -> Callable[[Tokens, Owners, Any], Work]:
    """If it `is_paired`, each owner lies beside its token, which saves a miss of the cache."""

    def prepare(tokens: Tokens, owners: Owners, keys: NDArray[np.uint64]) -> Work:
        from bench.lookups.jitted import lookup_in_buckets

        tables = in_buckets(tokens, owners, more_bits)
        if is_paired:
            points = np.empty(len(tokens) + 1, "u8,u4")
            points["f0"], points["f1"] = tables[:2]
            tables = points["f0"], points["f1"], *tables[2:]
        out = np.empty(len(keys), np.uint32)

        def run() -> NDArray[np.uint32]:
            lookup_in_buckets(keys, *tables, out)
            return out

        return Work(run, lambda: splitmix_column(keys))

    return prepare


def _searched_by_numba(hasher: Hasher) -> Callable[[Tokens, Owners, Any], Work]:
    """Return the peer that hashes with `hasher`, and has the fastest search of all peers."""

    def prepare(tokens: Tokens, owners: Owners, keys: Any) -> Work:
        from bench.lookups.jitted import lookup_in_buckets

        hashes, tables = hasher(keys), in_buckets(tokens, owners, 2)
        out = np.empty(len(keys), np.uint32)

        def run() -> NDArray[np.uint32]:
            lookup_in_buckets(hashes(), *tables, out, True)
            return out

        return Work(run, hashes)

    return prepare


def _numba_offsets(tokens: Tokens, owners: Owners, keys: pa.StringArray) -> Work:
    from bench.lookups.jitted_text import hash_texts, lookup_texts

    _, offsets, data = keys.buffers()
    texts, tables = (data.address, np.frombuffer(offsets, np.int32)), in_buckets(tokens, owners, 2)
    out, hashes = np.empty(len(keys), np.uint32), np.empty(len(keys), np.uint64)
    hash_texts(*texts, hashes)

    def run() -> NDArray[np.uint32]:
        lookup_texts(*texts, *tables, out)
        return out

    return Work(run, lambda: hashes)


def _polars_hashes(keys: Any) -> Callable[[], NDArray[np.uint64]]:
    """Polars gets an Arrow column in its own layout. Reading other containers is part of a lap."""
    import polars as pl

    if isinstance(keys, np.ndarray) and keys.dtype.kind == "T":
        return lambda: pl.Series(keys.tolist()).hash().to_numpy()
    if isinstance(keys, list | np.ndarray):
        return lambda: pl.Series(keys).hash().to_numpy()
    column = pl.Series(keys)
    return lambda: column.hash().to_numpy()


def _xxhash_hashes(keys: Any) -> Callable[[], NDArray[np.uint64]]:
    from xxhash import xxh3_64_intdigest

    def hashes() -> NDArray[np.uint64]:
        plain = keys if isinstance(keys, list) else keys.tolist()
        if isinstance(plain[0], str):
            plain = map(str.encode, plain)
        return np.fromiter(map(xxh3_64_intdigest, plain), np.uint64, len(keys))

    return hashes


def _fixed_width_hashes(keys: NDArray[np.bytes_]) -> Callable[[], NDArray[np.uint64]]:
    """Texts of 16 bytes are two integers each, so they need no Python objects."""
    from bench.lookups.jitted import hash_pairs

    pairs = keys.view(np.uint64)
    out = np.empty(len(keys), np.uint64)

    def hashes() -> NDArray[np.uint64]:
        hash_pairs(pairs, out)
        return out

    return hashes


def _polars(tokens: Tokens, owners: Owners, keys: Any) -> Work:
    import polars as pl

    column, points, table = pl.Series(keys), pl.Series(tokens), pl.Series(wrapped(owners))

    def run() -> NDArray[np.uint32]:
        return table.gather(points.search_sorted(column.hash(), "left")).to_numpy()

    return Work(run, lambda: column.hash().to_numpy())


def _polars_hash_texts(tokens: Tokens, owners: Owners, keys: Any) -> Work:
    import polars as pl
    import polars_hash as plh

    frame = pl.DataFrame({"key": pl.Series(keys)})
    points, table = pl.Series(tokens), pl.Series(wrapped(owners))
    hashed = plh.col("key").nchash.xxh3_64()

    def run() -> NDArray[np.uint32]:
        hashes = frame.select(hashed).to_series()
        return table.gather(points.search_sorted(hashes, "left")).to_numpy()

    return Work(run, lambda: frame.select(hashed).to_series().to_numpy())


def _duckdb(tokens: Tokens, owners: Owners, keys: Any) -> Work:
    import duckdb
    import pyarrow as pa

    # Its own tables, so that it need not convert; order is not asked for, which is faster.
    connection = duckdb.connect()
    for name, table in (
        ("points", pa.table({"token": tokens, "owner": owners})),
        ("keys", pa.table({"key": keys})),
    ):
        connection.register("given", table)
        connection.execute(f"create table {name} as select * from given").fetchall()
        connection.unregister("given")
    query = (
        f"select coalesce(owner, {int(owners[0])}::uinteger) as owner "
        "from (select hash(key) as h from keys) asof left join points on h <= token"
    )

    def run() -> NDArray[np.uint32]:
        return connection.execute(query).fetchnumpy()["owner"]

    def hashes() -> NDArray[np.uint64]:
        return connection.execute("select hash(key) as h from keys").fetchnumpy()["h"]

    return Work(run, hashes, ordered=False)


def _xxhash(tokens: Tokens, owners: Owners, keys: Any) -> Work:
    hashes, table = _xxhash_hashes(keys), wrapped(owners)
    return Work(lambda: table[tokens.searchsorted(hashes())], hashes)


def _bisect_words(tokens: Tokens, owners: Owners, keys: NDArray[np.uint64]) -> Work:
    from xxhash import xxh3_64_intdigest

    points, table = tokens.tolist(), wrapped(owners).tolist()
    numbers = keys.tolist()

    def run() -> NDArray[np.uint32]:
        found = [
            table[bisect_left(points, xxh3_64_intdigest(number.to_bytes(8, "little")))]
            for number in numbers
        ]
        return np.array(found, np.uint32)

    def hashes() -> NDArray[np.uint64]:
        digests = [xxh3_64_intdigest(number.to_bytes(8, "little")) for number in numbers]
        return np.array(digests, np.uint64)

    return Work(run, hashes)


NUMPY = ColumnPeer("NumPy", (), _numpy_words)
NUMBA = ColumnPeer("numba", ("numba",), _numba_words)
#: Which size of the table is faster depends on the ring and on the caches.
NUMBA_BUCKETS = (
    ColumnPeer("numba with buckets, 1 to 2 for each point", ("numba",), _numba_buckets(0)),
    ColumnPeer("numba with buckets, 4 to 8 for each point", ("numba",), _numba_buckets(2)),
    ColumnPeer("numba with buckets, and owners beside tokens", ("numba",), _numba_buckets(1, True)),
)
NUMBA_S16 = ColumnPeer("numba", ("numba",), _searched_by_numba(_fixed_width_hashes))
NUMBA_OFFSETS = ColumnPeer("numba with a cheaper hash", ("numba",), _numba_offsets)
POLARS = ColumnPeer("Polars", ("polars",), _polars)
POLARS_NUMBA = ColumnPeer("Polars + numba", ("polars", "numba"), _searched_by_numba(_polars_hashes))
POLARS_HASH = ColumnPeer("polars-hash", ("polars", "polars-hash"), _polars_hash_texts)
DUCKDB = ColumnPeer("DuckDB", ("duckdb", "pyarrow"), _duckdb)
BISECT = ColumnPeer("xxhash + bisect", ("xxhash",), _bisect_words)
XXHASH = ColumnPeer("xxhash + NumPy", ("xxhash",), _xxhash)
XXHASH_NUMBA = ColumnPeer("xxhash + numba", ("xxhash", "numba"), _searched_by_numba(_xxhash_hashes))
