"""`CustomRing` beside the code that a program has written for the same ring."""

import bisect
import hashlib
import zlib
from collections.abc import Callable
from typing import NamedTuple

import pytest

from bench.lookups import loops
from bench.support.cases import names, scaled, user_keys
from bench.support.harness import Case, Compare, Contestant, Faster
from ringleader.placement import CustomRing, Digest

NODES, POINTS = 24, 128
KEYS = scaled(20_000, 200)
OWN = "the program's own code"


class Written(NamedTuple):
    """A program's hash, the same as a `Digest`, and the goals for one key and for a list."""

    title: str
    hash: Callable[[str], int]
    digest: Digest
    goals: tuple[float, float]


RINGS = {
    "md5": Written(
        "MD5",
        lambda key: int(hashlib.md5(key.encode()).hexdigest(), 16),
        Digest("md5", 16, "big"),
        (5, 17),
    ),
    "crc32": Written(
        "CRC-32", lambda key: zlib.crc32(key.encode()), Digest("crc32", 4, "big"), (4, 12)
    ),
    "sha256": Written(
        "SHA-256",
        lambda key: int(hashlib.sha256(key.encode()).hexdigest(), 16),
        Digest("sha256", 32, "big"),
        (1.7, 2),
    ),
}


def both(written: Written) -> tuple[CustomRing, Callable[[str], str]]:
    """Our ring, and the program's lookup, which does no more than it must."""
    hash, find = written.hash, bisect.bisect
    points = {hash(f"{name}:{n}"): name for name in names(NODES) for n in range(POINTS)}
    tokens = sorted(points)
    owners = [points[token] for token in (*tokens, tokens[0])]
    ring = CustomRing(points, hash=written.digest, search=">")
    own = lambda key: owners[find(tokens, hash(key))]  # noqa: E731
    assert list(map(own, user_keys(KEYS))) == ring.lookup_names(user_keys(KEYS)).tolist()
    return ring, own


@pytest.mark.parametrize("hash", RINGS)
def test_one_key(compare: Compare, hash: str) -> None:
    written, keys = RINGS[hash], user_keys(KEYS)
    ring, own = both(written)
    compare(
        Case(
            f"A program's ring with {written.title}: `get_node` of one key, {NODES} nodes",
            "call",
            [
                Contestant("ringleader", loops.call_loop(ring.get_node, keys), KEYS, kind="ours"),
                Contestant(OWN, loops.call_loop(own, keys), KEYS),
            ],
            [Faster(written.goals[0], OWN)],
        )
    )


@pytest.mark.parametrize("hash", RINGS)
def test_list(compare: Compare, hash: str) -> None:
    written, keys = RINGS[hash], user_keys(KEYS)
    ring, own = both(written)
    compare(
        Case(
            f"A program's ring with {written.title}: the names for a list of keys, {NODES} nodes",
            "key",
            [
                Contestant("ringleader", lambda: ring.lookup_names(keys), KEYS, kind="ours"),
                Contestant(OWN, lambda: [own(key) for key in keys], KEYS),
            ],
            [Faster(written.goals[1], OWN)],
        )
    )
