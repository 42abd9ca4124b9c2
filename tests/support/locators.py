"""One locator for each way in which a snapshot can hash a key and find its owner."""

from collections.abc import Callable
from functools import partial
from typing import Any

from ringleader import HashRing, placement

NAMES = [f"10.0.0.{number}:11211" for number in range(11, 31)]
SIGNED = [0, 1, -1, 9, 10, -10, 2**31, -(2**63), 2**63 - 1, *range(1000, 1040)]
UNSIGNED = [0, 7, 2**63, 2**64 - 1, 10**19, *range(2000, 2040)]
TEXTS = [
    "",
    "a",
    "{tag}x",
    "é",
    "日本語",
    "😀",
    "x" * 300,
    "é" * 300,
    *map("user:{}".format, range(40)),
]


def changed() -> HashRing:
    """A ring whose points hold ids that are no longer the positions of their nodes."""
    ring = HashRing(NAMES)
    ring.remove_node(NAMES[3])
    ring.remove_node(NAMES[7])
    ring.add_node("0-first")
    return ring


def made_of_names(make: Callable[..., Any], **settings: Any) -> Callable[[], Any]:
    return partial(make, NAMES, **settings)


LOCATORS: dict[str, Callable[[], Any]] = {
    "ring": made_of_names(HashRing),
    "changed": changed,
    "seed": made_of_names(HashRing, seed=2**40 + 5),
    "xxh64": made_of_names(HashRing, hash="xxh64", seed=3),
    "murmur3": made_of_names(HashRing, hash="murmur3"),
    "siphash": made_of_names(HashRing, hash="siphash13", seed=2**100 + 7),
    "idle-node": partial(HashRing, {"a": 1, "b": 0, "c": 2, "d": 1}),
    "balanced": made_of_names(HashRing, placement="balanced", vnodes=8),
    "ketama-text": made_of_names(placement.KetamaRing, flavor="libketama", int_keys="text"),
    "ketama-bytes": made_of_names(placement.KetamaRing, flavor="libketama", int_keys="bytes"),
    "nginx": made_of_names(placement.NginxRing, int_keys="text"),
    "envoy": made_of_names(placement.EnvoyRing, int_keys="text"),
    "tokens": made_of_names(placement.TokenRing),
    "slots": made_of_names(placement.RedisSlots, int_keys="text"),
    "maglev": made_of_names(placement.Maglev),
    "jump": made_of_names(placement.JumpHash),
    "jump-numbered": partial(placement.JumpHash, 1000),
    "rendezvous": made_of_names(placement.Rendezvous),
    "pymemcache-text": made_of_names(
        placement.Rendezvous, flavor="pymemcache", other_keys="bytes", int_keys="text"
    ),
    "pymemcache-bytes": made_of_names(
        placement.Rendezvous, flavor="pymemcache", other_keys="bytes", int_keys="bytes"
    ),
    "anchor": made_of_names(placement.AnchorHash),
    "memento": made_of_names(placement.MementoHash),
    "multiprobe": made_of_names(placement.MultiProbe),
    "partitions": partial(placement.Partitions, 8, 3, NAMES),
}
