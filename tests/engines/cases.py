"""Keys and locators that all engines are tried on."""

from __future__ import annotations

import importlib.util
from typing import Any

import pyarrow as pa
from support.needs import give_up

from ringleader import HashRing, Node, placement

NAMES = [f"10.0.0.{number}:11211" for number in (3, 10, 1, 7, 2, 12, 5, 4)]
#: One node in the middle and the last one own nothing.
RING = HashRing([Node(name, weight=0 if name in NAMES[3:5] else 1) for name in NAMES])
ROWS = 60


def needs_engine(package: str) -> None:
    if not importlib.util.find_spec(package):
        give_up("Spark, Dask and Ray are large: .ci/engines installs and tests them.")


def integers(bits: int, signed: bool) -> list[int]:
    """Both ends of the range, where a detour through floats or another width would show."""
    low = -(2 ** (bits - 1)) if signed else 0
    return [*range(low, low + ROWS // 2), *range(low + 2**bits - ROWS // 2, low + 2**bits)]


TEXTS = ["", "naïve", "日本", "a\0", " a ", "x" * 300, *(f"user:{n}" for n in range(ROWS - 6))]
BYTES = [b"", b"\xff\0", b"\0", *(bytes([200, n]) for n in range(ROWS - 3))]
SIGNED = {f"int{bits}": integers(bits, True) for bits in (8, 16, 32, 64)}
UNSIGNED = {f"uint{bits}": integers(bits, False) for bits in (8, 16, 32, 64)}
#: By the name of their type in Arrow.
KEYS: dict[str, list[Any]] = {**SIGNED, **UNSIGNED, "string": TEXTS, "binary": BYTES}


def table(kind: str) -> Any:
    return pa.table({"id": pa.array(KEYS[kind], kind)})


def owners(keys: Any, ring: Any = RING) -> list[str]:
    """What a single process finds, key by key."""
    return [ring[key] for key in keys]


def by_node(keys: Any, ring: Any = RING) -> list[list[Any]]:
    return [sorted(key for key in keys if ring[key] == name) for name in ring.names]


def locators() -> dict[str, Any]:
    """One of each class.  Some list their nodes in the order given, not by name."""
    made = [
        *(kind(NAMES) for kind in (placement.AnchorHash, placement.MementoHash, placement.Maglev)),
        *(kind(NAMES) for kind in (placement.JumpHash, placement.MultiProbe, placement.Rendezvous)),
        *(kind(NAMES, int_keys="text") for kind in (placement.KetamaRing, placement.RedisSlots)),
        *(kind(NAMES, int_keys="bytes") for kind in (placement.NginxRing, placement.EnvoyRing)),
        HashRing(NAMES, hash="siphash13", seed=2**100),
        placement.TokenRing(NAMES),
        placement.Partitions(6, 2, NAMES),
    ]
    return {type(ring).__name__: ring for ring in made}
