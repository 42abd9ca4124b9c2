"""The locators of the sweep. A new kind is one line of `LOCATORS`, `VIEWS` or `ADAPTERS`."""

import random
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache, partial

from bench.matrix.cells import new_path
from ringleader import open_mapped, placement, save_mapped
from ringleader.compat import hashring, pymemcache, tooz, uhashring
from ringleader.placement import Node, Replicas

type Locator = placement.BasicLocator


def points(nodes: Sequence[str | Node]) -> dict[int, str | Node]:
    return {
        zlib.crc32(f"{getattr(it, 'name', it)}:{n}".encode()): it for it in nodes for n in range(16)
    }


def weighted(nodes: Sequence[str | Node]) -> list[Node]:
    return [
        (it if type(it) is Node else Node(it)).with_weight(1 + at % 2)
        for at, it in enumerate(nodes)
    ]


def mapped(nodes: Sequence[str | Node]) -> Locator:
    save_mapped(placement.HashRing(nodes), path := new_path(), spread="node")
    return open_mapped(path)


def by_function(nodes: Sequence[str | Node]) -> Locator:
    ring = placement.HashRing(nodes).snapshot(spread="node")
    return placement.FunctionLocator(lambda key: ring.get_nodes(key, 4), nodes)


TEXT = {"int_keys": "text"}
ZONES, DCS = Replicas(3, "zone"), Replicas({"dc0": 2, "dc1": 2}, "zone")
LOCATORS = {
    "ring": placement.HashRing,
    "balanced": partial(placement.HashRing, vnodes=16, placement="balanced"),
    "custom": lambda it: placement.CustomRing(
        points(it), hash=placement.Digest("crc32", 4, "big"), search=">=", **TEXT
    ),
    "rendezvous": placement.Rendezvous,
    "rendezvous-weights": lambda it: placement.Rendezvous(weighted(it)),
    "skeleton": partial(placement.Rendezvous, skeleton=True),
    "jump": placement.JumpHash,
    "maglev": placement.Maglev,
    "anchor": lambda it: placement.AnchorHash(it, capacity=2 * len(it)),
    "memento": placement.MementoHash,
    "multiprobe": placement.MultiProbe,
    "ketama": partial(placement.KetamaRing, flavor="libketama", **TEXT),
    "nginx": partial(placement.NginxRing, **TEXT),
    "envoy": lambda it: placement.EnvoyRing(it, minimum_ring_size=max(1024, 8 * len(it)), **TEXT),
    "tokens": placement.TokenRing,
    "slots": partial(placement.RedisSlots, **TEXT),
    "partitions": lambda it: placement.Partitions(
        (len(it) * 3).bit_length() + 1, 3, it, min_move_seconds=0
    ),
}
#: These only answer lookups.
VIEWS = {
    "snapshot": lambda it: placement.HashRing(it).snapshot(),
    "subset": lambda it: placement.ShuffleShards(it, 6).subset("tenant"),
    "function": by_function,
    "mapped": mapped,
    "custom-function": lambda it: placement.CustomRing(
        points(it), hash=lambda key: zlib.crc32(str(key).encode()), search=">="
    ),
}
ADAPTERS = {
    "uhashring": uhashring.HashRing,
    "hashring": hashring.HashRing,
    "tooz": tooz.HashRing,
    "pymemcache": pymemcache.Hasher,
}
MAKERS = LOCATORS | VIEWS | ADAPTERS
SLOW_PER_KEY = {
    "rendezvous",
    "rendezvous-weights",
    "function",
    "custom-function",
    "multiprobe",
    *ADAPTERS,
}


@cache
def fleet(size: int, zoned: bool = False) -> list[str] | list[Node]:
    numbers = random.Random(1).sample(range(2**24), 10_100)[:size]
    names = [f"10.{it >> 16}.{it >> 8 & 255}.{it & 255}:6379" for it in numbers]
    return (
        [Node(it, dc=f"dc{at % 2}", zone=f"z{at % 3}") for at, it in enumerate(names)]
        if zoned
        else names
    )


@cache
def locator(kind: str, size: int, zoned: bool = False) -> Locator:
    return MAKERS[kind](fleet(size, zoned))


def settled(it: Locator) -> Locator:
    """Two locators stage their changes."""
    if hasattr(it, "rebalance"):
        it.rebalance()
    return it


@cache
def grown(kind: str, size: int, zoned: bool = False) -> Locator:
    if kind not in LOCATORS or kind == "custom":
        return locator(kind, size + 1, zoned)
    it = locator(kind, size, zoned).copy()
    it.add_node(fleet(size + 1, zoned)[-1])
    return settled(it)


@cache
def phases(kind: str, size: int, n: int = 1) -> tuple[placement.Phase, ...]:
    return placement.plan_phases(locator(kind, size), grown(kind, size), n, one_step=True)


@dataclass(frozen=True)
class Case:
    """A kind of locator, its number of nodes, and the form of the keys."""

    kind: str
    size: int
    form: str

    it = property(lambda c: locator(c.kind, c.size))
    zoned = property(lambda c: locator(c.kind, c.size, True))
    new = property(lambda c: grown(c.kind, c.size))
    down = property(lambda c: set(c.it.names[:2]))
