"""Gives the tests of every placer both implementations behind the same few functions."""

import importlib
from collections.abc import Sequence
from types import ModuleType
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

XXH3, XXH64, MURMUR3, SIPHASH13 = range(4)
IMPLEMENTATIONS = ("_native", "_reference")

KEYS: list[Any] = ["", "a", "user:1", b"\xff\0", "naïve", "x" * 300, 0, 1, -1, 2**64 - 1, 2**63]


class Named(NamedTuple):
    name: str


def kernel(implementation: str, name: str) -> ModuleType:
    return importlib.import_module(f"ringleader.{implementation}.{name}")


def placer(implementation: str, state: Any, names: Sequence[str]) -> Any:
    return kernel(implementation, "placer").Placer(state, tuple(Named(name) for name in names))


def owners(implementation: str, on: Any, keys: Any) -> list[int]:
    out = np.empty(len(keys), dtype=np.uint32)
    on.lookup(kernel(implementation, "keys").Column(keys), out, 0, len(keys))
    return out.tolist()


def replicas(implementation: str, on: Any, keys: Any, wanted: int) -> list[list[int]]:
    out = np.empty((len(keys), wanted), dtype=np.uint32)
    on.lookup_replicas(kernel(implementation, "keys").Column(keys), out, 0, len(keys))
    return out.tolist()


def words(count: int) -> NDArray[np.uint64]:
    return np.random.default_rng(7).integers(0, 2**64, count, dtype=np.uint64)
