"""Print a digest of what each hash and locator gives for fixed keys, to compare two platforms."""

import hashlib
import random
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import numpy as np

from ringleader import Node, hashing, placement
from ringleader.placement import ketama

draw = random.Random(1)
#: Every length at which a hash changes its way, and bytes that are negative as a signed char.
BYTES = [draw.randbytes(size) for size in [*range(1100), 4096, 70_000]]
TEXTS = [
    f"{{é{number % 7}}}:{number}" if number % 9 == 0 else f"ü:{number}" for number in range(5000)
]
INTEGERS = np.frombuffer(draw.randbytes(8 * 100_000), "<u8")
COLUMNS = (BYTES, TEXTS, INTEGERS, INTEGERS.astype(np.int8))

NAMES = [f"10.0.0.{number}:11211" for number in range(1, 41)]
EQUAL = [Node(name, dc=f"dc{at % 3}", zone=f"z{at % 2}") for at, name in enumerate(NAMES)]
WHOLE = {name: 1 + at % 5 for at, name in enumerate(NAMES)}
FRACTIONS = {name: 0.1 + at / 7 for at, name in enumerate(NAMES)}


def custom_ring(hash: str, size: int, nodes: Any) -> placement.CustomRing:
    names, tokens = [getattr(node, "name", node) for node in nodes], random.Random(2)
    points = {tokens.getrandbits(8 * size): name for name in names * 50}
    return placement.CustomRing(points, hash=placement.Digest(hash, size, "big"), search=">")


def makers() -> Iterator[tuple[str, Callable[[Any], Any]]]:
    for name in placement.__all__:
        kind = getattr(placement, name)
        if kind is placement.CustomRing:
            for hash, size in ("md5", 4), ("crc32", 4), ("sha256", 8):
                yield f"{name} {hash}", partial(custom_ring, hash, size)
        elif kind is placement.KetamaRing:
            for flavor in ketama.FLAVORS:
                yield f"{name} {flavor}", partial(kind, flavor=flavor)
        elif name != "Locator" and hasattr(kind, "lookup_replicas") and hasattr(kind, "from_bytes"):
            yield name, partial(kind, 10, 3) if kind is placement.Partitions else kind
    for name in hashing.HASHES:
        yield f"HashRing {name}", partial(placement.HashRing, hash=name, seed=7)
    yield "HashRing balanced", partial(placement.HashRing, placement="balanced")
    yield "EnvoyRing murmur", partial(placement.EnvoyRing, hash_function="murmur_hash_2")
    yield "Rendezvous skeleton", partial(placement.Rendezvous, skeleton=True)
    yield (
        "Rendezvous pymemcache",
        partial(placement.Rendezvous, flavor="pymemcache", other_keys="bytes"),
    )


def answers(make: Callable[[Any], Any]) -> Iterator[object]:
    for nodes in (EQUAL, WHOLE, FRACTIONS):
        try:
            locator = make(nodes)
        except ValueError as error:  # not all locators take all weights
            if nodes is EQUAL:
                raise
            yield str(error)
            continue
        yield locator.to_bytes()
        yield [locator[key] for key in BYTES]
        if locator._int_key is not None:
            locator.int_keys = "bytes"
        yield [locator.lookup(column).tolist() for column in COLUMNS]
        yield locator.lookup_replicas(TEXTS, placement.Replicas(3, "node")).tolist()


def show(name: str, values: object) -> None:
    print(hashlib.sha256(repr(values).encode()).hexdigest()[:32], name)


def main() -> None:
    for name in hashing.__all__:
        if of_column := getattr(hashing, f"{name}_column", None):
            secret = [bytes(range(120, 136))] if name == "siphash13" else []
            singly = [getattr(hashing, name)(key, *secret) for key in BYTES]
            show(name, [singly, [of_column(column, *secret).tolist() for column in COLUMNS]])
    for name, make in makers():
        show(name, list(answers(make)))
    show("assign_bounded", placement.assign_bounded(placement.HashRing(FRACTIONS), TEXTS).tolist())


if __name__ == "__main__":
    main()
