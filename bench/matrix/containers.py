"""The containers of keys of the sweep. A new one is one line of `CONTAINERS`."""

import array
import collections
import re
from collections.abc import Callable, Iterable
from functools import cache, partial

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa

from ringleader import placement

type Keys = Iterable[object]


@cache
def texts(size: int) -> list[str]:
    return [f"user:{it}" for it in numbers(size)]


@cache
def numbers(size: int) -> list[int]:
    return (np.random.default_rng(size).permutation(999_999)[:size] + 1).tolist()


def few(size: int) -> list[str]:
    return (texts(size)[: max(2, size // 50)] * 50)[:size]


def chunked(keys: Keys, step: int) -> list[pa.Array]:
    whole = pa.array(keys)
    return [whole[at : at + step] for at in range(0, len(whole), step)]


class Once(list):
    """Stands for a generator, which each call needs anew."""


CONTAINERS = {
    "list": lambda n: texts(n),
    "list-int": lambda n: numbers(n),
    "list-bytes": lambda n: [it.encode() for it in texts(n)],
    "list-unicode": lambda n: ["ü" + it for it in texts(n)],
    "list-np.int64": lambda n: list(np.array(numbers(n))),
    "list-np.str_": lambda n: list(np.array(texts(n))),
    "tuple": lambda n: tuple(texts(n)),
    "set": lambda n: set(texts(n)),
    "dict-keys": lambda n: dict.fromkeys(texts(n)).keys(),
    "deque": lambda n: collections.deque(texts(n)),
    "generator": lambda n: Once(texts(n)),
    "range": lambda n: range(n),
    "array.array": lambda n: array.array("q", numbers(n)),
    "numpy-int64": lambda n: np.array(numbers(n)),
    "numpy-int32": lambda n: np.array(numbers(n), np.int32),
    "numpy-strided": lambda n: np.repeat(numbers(n), 2)[::2],
    "numpy-swapped": lambda n: np.array(numbers(n), ">i8"),
    "numpy-masked": lambda n: np.ma.array(numbers(n)),
    "numpy-S": lambda n: np.array(texts(n), "S"),
    "numpy-U": lambda n: np.array(texts(n)),
    "numpy-U100": lambda n: np.array(texts(n), "U100"),
    "numpy-T": lambda n: np.array(texts(n), "T"),
    "numpy-object": lambda n: np.array(texts(n), object),
    "arrow": lambda n: pa.array(texts(n)),
    "arrow-int": lambda n: pa.array(numbers(n)),
    "arrow-view": lambda n: pa.array(texts(n), pa.string_view()),
    "arrow-sliced": lambda n: pa.array(texts(200_000))[1000 : 1000 + n],
    "arrow-chunks": lambda n: pa.chunked_array(chunked(texts(n), 16)),
    "arrow-int-chunks": lambda n: pa.chunked_array(chunked(numbers(n), 16)),
    "arrow-dictionary": lambda n: pa.array(few(n)).dictionary_encode(),
    "arrow-dictionary-sliced": lambda n: pa.array(texts(200_000)).dictionary_encode()[:n],
    "arrow-dictionary-chunks": lambda n: pa.chunked_array(
        chunked(pa.array(few(n)).dictionary_encode(), 256)
    ),
    "polars": lambda n: pl.Series(texts(n)),
    "polars-int": lambda n: pl.Series(numbers(n)),
    "polars-sliced": lambda n: pl.Series(texts(200_000))[:n],
    "polars-chunks": lambda n: pl.concat(
        [pl.Series(texts(n)[at : at + 64]) for at in range(0, n, 64)], rechunk=False
    ),
    "polars-categorical": lambda n: pl.Series(few(n), dtype=pl.Categorical),
    "polars-categorical-sliced": lambda n: pl.Series(texts(200_000), dtype=pl.Categorical("ids"))[
        :n
    ],
    "polars-enum-sliced": lambda n: pl.Series(texts(20_000) * 10, dtype=pl.Enum(texts(20_000)))[:n],
    "polars-frame": lambda n: pl.DataFrame({"key": texts(n)}),
    "pandas-str": lambda n: pd.Series(texts(n)),
    "pandas-object": lambda n: pd.Series(texts(n), dtype=object),
    "pandas-python-str": lambda n: pd.Series(texts(n), dtype="string[python]"),
    "pandas-int": lambda n: pd.Series(numbers(n)),
    "pandas-Int64": lambda n: pd.Series(numbers(n), dtype="Int64"),
    "pandas-categorical": lambda n: pd.Series(few(n), dtype="category"),
    "pandas-categorical-object": lambda n: pd.Series(
        few(n), dtype=pd.CategoricalDtype(pd.Index(sorted(set(few(n))), object))
    ),
    "pandas-categorical-int": lambda n: pd.Series(numbers(n), dtype="category"),
    "pandas-categorical-sliced": lambda n: pd.Series(
        pd.Categorical.from_codes(np.arange(n), texts(200_000))
    ),
    "pandas-index": lambda n: pd.Index(texts(n)),
    "pandas-range-index": lambda n: pd.RangeIndex(n),
    "pandas-frame": lambda n: pd.DataFrame({"key": texts(n)}),
}


@cache
def container(form: str, size: int) -> Keys:
    return CONTAINERS[form](size)


def column(keys: Keys) -> Keys:
    return keys["key"] if isinstance(keys, pd.DataFrame | pl.DataFrame) else keys


def listed(keys: Keys) -> list[object]:
    keys = column(keys)
    for name in ("to_pylist", "to_list", "tolist"):
        if hasattr(keys, name):
            return getattr(keys, name)()
    return keys if type(keys) is list else list(keys)


def simpler(form: str, size: int) -> list[Callable[[Keys], Keys]]:
    """The conversions that a user would try."""
    may_gain = size <= 1000 or re.search("list|set|dict-|deq|gen|numpy-[UT]", form)
    found = [listed] if may_gain and form not in ("list", "list-int") else []
    if "chunks" in form:
        found.append(pl.Series.rechunk if "polars" in form else pa.ChunkedArray.combine_chunks)
    if re.search("arrow-int$|polars-int|pandas-int|pandas-Int|range-index|categorical-int", form):
        found.append(lambda it: it.to_numpy())
    if re.search("strided|swapped|masked|np.int64", form):
        found.append(partial(np.array, dtype=np.int64))
    return found + [column] * ("frame" in form)


def taken(keys: Keys, rows: np.ndarray) -> Keys:
    keys = column(keys)
    if hasattr(keys, "take") or hasattr(keys, "gather"):
        return keys.gather(rows) if hasattr(keys, "gather") else keys.take(rows)
    keys = listed(keys)
    return [keys[at] for at in rows.tolist()]


def plain(answer: object) -> object:
    if isinstance(answer, dict):
        return {name: plain(it) for name, it in answer.items()}
    return listed(answer.moved if isinstance(answer, placement.KeyMovement) else answer)
