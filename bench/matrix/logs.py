"""The calls of `Log` and `DurableLog`. A new one is one line of `LOGS` or of `PAYLOADS`."""

import collections
import copy
import pickle
import re
from collections.abc import Callable
from functools import cache, partial

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa

from bench.matrix.cells import Cell, Laps, new_path
from bench.matrix.containers import Once, chunked, listed
from ringleader.consensus import Log
from ringleader.storage import DurableLog


@cache
def payloads(size: int) -> list[bytes]:
    return [b"%032d" % it for it in range(size)]


def matrix(size: int) -> np.ndarray:
    return np.frombuffer(b"".join(payloads(size)), np.uint8).reshape(size, 32)


def filled(kind: str, size: int) -> Log | DurableLog:
    log = Log() if kind == "Log" else DurableLog(new_path())
    log.append(1, payloads(size))
    return log


PAYLOADS = {
    "list": payloads,
    "tuple": lambda n: tuple(payloads(n)),
    "deque": lambda n: collections.deque(payloads(n)),
    "generator": lambda n: Once(payloads(n)),
    "bytearrays": lambda n: list(map(bytearray, payloads(n))),
    "memoryviews": lambda n: list(map(memoryview, payloads(n))),
    "arrays": lambda n: list(matrix(n)),
    "numpy-rows": matrix,
    "numpy-columns": lambda n: np.asfortranarray(matrix(n)),
    "numpy-strided": lambda n: matrix(n).repeat(2, 0)[::2],
    "numpy-numbers": np.arange,
    "numpy-records": lambda n: np.zeros(n, "u8,f8,u4"),
    "numpy-gaps": lambda n: np.zeros(n, np.dtype("u1,f8,u4", align=True)),
    "numpy-object": lambda n: np.array(payloads(n), object),
    "ragged": lambda n: filled("Log", n).ragged(),
    "arrow": lambda n: pa.array(payloads(n)),
    "arrow-view": lambda n: pa.array(payloads(n), pa.binary_view()),
    "arrow-fixed": lambda n: pa.array(payloads(n), pa.binary(32)),
    "arrow-sliced": lambda n: pa.array(payloads(100_000))[:n],
    "arrow-chunks": lambda n: pa.chunked_array(chunked(payloads(n), 16)),
    "polars": lambda n: pl.Series(payloads(n)),
    "pandas": lambda n: pd.Series(payloads(n)),
}


def appending(kind: str, form: str, size: int) -> Cell:
    log, given = filled(kind, 1), PAYLOADS[form](size)
    ways = [lambda it: it, np.ascontiguousarray if re.match("numpy-[^o]", form) else listed]
    ways += {"arrow-chunks": [pa.ChunkedArray.combine_chunks], "arrays": [np.array]}.get(form, [])
    ways += [lambda it: it.cast(pa.binary())] * (form in ("arrow-view", "arrow-fixed"))
    ways += [lambda it: it.to_arrow(compat_level=pl.CompatLevel.oldest())] * (form == "polars")
    ways += [lambda it: list(map(bytes, it))] * (form in ("bytearrays", "memoryviews"))

    def fresh() -> object:
        log.truncate(2)
        return (it for it in given) if type(given) is Once else given

    return [(fresh, lambda it, way=way: log.append(1, way(it))) for way in ways], []


shared = cache(filled)


def opening(kind: str, size: int, **options: object) -> Laps:
    if kind == "Log":
        raise NotImplementedError
    with DurableLog(path := new_path()) as log:
        for at in range(0, size, step := max(1, size // 100)):
            log.append(1, payloads(size)[at : at + step])
    return [lambda: DurableLog(path, **options).close()]


def on(
    work: Callable[[Log, int], object], *others: Callable[..., object]
) -> Callable[[str, int], Laps]:
    return lambda kind, size: [partial(way, shared(kind, size), size) for way in (work, *others)]


def on_own(work: Callable[[Log], object]) -> Callable[[str, int], Laps]:
    return lambda kind, size: [partial(work, filled(kind, size))]


def anew(work: Callable[[Log, int], object]) -> Callable[[str, int], Laps]:
    return lambda kind, size: [(partial(filled, kind, size), lambda log: (work(log, size), log))]


def held(kind: str, size: int) -> Laps:
    """Somebody still reads a view of an early entry."""
    log = filled(kind, size)
    return [
        (
            lambda: (log.append(1, [b"x"]), log.entries(1, 2)),
            lambda view: (log.truncate(log.last), log.append(1, [b"y"]), log.truncate(log.last)),
        )
    ]


LOGS = {
    "[index]": (0, on(lambda log, n: [log[n // 2 + 1] for _ in range(100)])),
    "term": (0, on(lambda log, n: [log.term(n // 2 + 1) for _ in range(100)])),
    "first, last, len": (0, on(lambda log, n: (log.first, log.last, len(log)))),
    "10 entries": (
        0,
        on(
            lambda log, n: list(log.entries(n - 9, n + 1)),
            lambda log, n: [log[at] for at in range(n - 9, n + 1)],
        ),
    ),
    "a view of all": (0, on(lambda log, n: log.entries(1, n + 1))),
    "block of 10": (0, on(lambda log, n: log.block(n - 9, n + 1))),
    "block of 400 bytes": (0, on(lambda log, n: log.block(1, n + 1, 400))),
    "next(iter)": (0, on(lambda log, n: next(iter(log)))),
    "next(reversed)": (0, on(lambda log, n: next(reversed(log)))),
    "iterate": (
        1,
        on(lambda log, n: list(log), lambda log, n: [log[at] for at in range(1, n + 1)]),
    ),
    "reversed": (1, on(lambda log, n: list(reversed(log)), lambda log, n: list(log)[::-1])),
    "terms": (0, on(lambda log, n: log.terms)),
    "match, last_not_after": (
        0,
        on(lambda log, n: (log.match(n, 1), log.last_not_after(n, 0), log.payload_size(1, n))),
    ),
    "find_control": (1, on(lambda log, n: log.find_control(1))),
    "ragged": (
        1,
        on(
            lambda log, n: log.ragged(),
            lambda log, n: (log.payload, log.ends - log.ends_origin, log.terms.max()),
        ),
    ),
    "rows": (
        1,
        on(
            lambda log, n: log.rows(),
            lambda log, n: (log.payload.reshape(n, -1), np.ptp(np.diff(log.ends)), log.terms.max()),
        ),
    ),
    "pickle": (
        1,
        on(
            lambda log, n: pickle.dumps(log),
            lambda log, n: pickle.dumps(bytes(log.block(1, n + 1))),
        ),
    ),
    "unpickle": (
        1,
        lambda kind, n: [
            partial(pickle.loads, pickle.dumps(shared(kind, n))),
            partial(lambda data: Log().append_block(data), bytes(shared(kind, n).block(1, n + 1))),
        ],
    ),
    "copy": (1, on(lambda log, n: copy.copy(log), lambda log, n: Log().append(1, log.ragged()))),
    "append one": (0, lambda kind, n: [partial(filled(kind, n).append, 1, [b"x"])]),
    "truncate one": (0, on_own(lambda log: log.truncate(log.last))),
    "truncate one beside a view": (0, held),
    "truncate half": (1, anew(lambda log, n: log.truncate(n // 2))),
    "compact one": (0, on_own(lambda log: log.compact(log.first))),
    "compact half": (1, anew(lambda log, n: log.compact(n // 2))),
    "open": (1, opening),
    "open(read_only)": (1, partial(opening, read_only=True)),
}
