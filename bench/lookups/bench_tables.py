"""Maglev, jump hash and multi-probe hashing: columns of uint64 keys, and building.

The baseline is a loop in C that hashes each key and reads one word of a table.
"""

from collections.abc import Callable
from itertools import repeat
from typing import Any

import numpy as np
import pytest
from numpy.typing import NDArray

from bench.lookups import without_simd
from bench.lookups.loops import FOR_EACH_KEY, subscript_loop
from bench.lookups.splitmix import GAMMA, splitmix_column
from bench.support import peers, yardstick
from bench.support.cases import LEVELS, at_level, names, sample, scaled, user_keys, words
from bench.support.harness import Absent, AtMost, Case, Compare, Contestant, Faster, Goal
from ringleader._reference import hashing as reference
from ringleader._reference import jump as reference_jump
from ringleader.placement import JumpHash, Maglev, MultiProbe

KEYS = scaled(4_000_000, 2_000)
NODES = scaled(1_000, 20)
#: A peer that is called for each key has fewer of them.
SCALAR_KEYS = scaled(100_000, 200)
JUMP_PACKAGE = "jump-consistent-hash"

FORCED = {"avx2": "ringleader, with AVX2", "scalar": "ringleader, without SIMD"}


def entry(
    name: str, on: Any, keys: NDArray[np.uint64], level: str, owners: Callable[[Any], list[int]]
) -> Contestant | Absent:
    """A column lookup with the instructions of `level`, its answers checked on a sample."""
    if level not in LEVELS:
        return Absent(name, f"this CPU has no {level}")
    out = np.empty(len(keys), np.uint32)
    turn = at_level(level)
    with turn():
        answers = on.lookup(keys, out)
        positions, chosen = sample(keys)
        assert answers[positions].tolist() == owners(chosen), name
    return Contestant(name, lambda: on.lookup(keys, out), len(keys), "ours", turn=turn)


def ours(
    on: Any, keys: NDArray[np.uint64], owners: Callable[[Any], list[int]]
) -> list[Contestant | Absent]:
    return [
        entry("ringleader", on, keys, LEVELS[-1], owners),
        *(entry(name, on, keys, level, owners) for level, name in FORCED.items()),
    ]


@pytest.mark.parametrize(
    "table_size", [Maglev.SMALL, scaled(Maglev.LARGE, 5003)], ids=["small", "large"]
)
@pytest.mark.parametrize("hash", ["xxh64", "xxh3"])
def test_maglev(compare: Compare, table_size: int, hash: str) -> None:
    keys = words(KEYS)
    maglev = Maglev(names(NODES), table_size=table_size, hash=hash)
    slots = maglev.slots.tolist()
    function = {"xxh64": reference.xxh64, "xxh3": reference.xxh3_64}[hash]

    def owners(chosen: Any) -> list[int]:
        return [slots[function(int(key).to_bytes(8, "little")) % table_size] for key in chosen]

    goals: list[Goal] = [AtMost(1.5)] if table_size == Maglev.SMALL else []
    compare(
        Case(
            f"`Maglev` with {hash}: look up an array of {KEYS:,} integers, {table_size:,} slots",
            "key",
            [*ours(maglev, keys, owners), *yardstick.floors(keys)],
            goals,
        )
    )


def jump_package(name: str, values: list[int]) -> Contestant | Absent:
    """jump-consistent-hash takes values that are hashes already, one at a time."""
    if reason := peers.missing(JUMP_PACKAGE):
        return Absent(name, reason)
    from jump import hash as bucket

    def run() -> list[int]:
        return list(map(bucket, values, repeat(NODES)))

    assert run() == JumpHash(NODES).buckets(np.array(values, np.uint64)).tolist()
    return Contestant(name, run, len(values))


def jump_in_numba(keys: NDArray[np.uint64], is_vectorised: bool) -> Contestant | Absent:
    name = "numba" + ", vectorised" * is_vectorised
    if reason := peers.missing("numba"):
        return Absent(name, reason)
    from bench.lookups import jitted

    jump = jitted.jump_together if is_vectorised else jitted.jump
    out = np.empty(len(keys), np.uint32)

    def run() -> NDArray[np.uint32]:
        jump(keys, NODES, out)
        return out

    assert np.array_equal(run(), JumpHash(NODES).buckets(splitmix_column(keys)))
    return Contestant(name, run, len(keys))


def test_jump(compare: Compare) -> None:
    keys = words(KEYS)
    jump = JumpHash(NODES)

    def owners(chosen: Any) -> list[int]:
        return [
            reference_jump.bucket(reference.xxh3_64(int(key).to_bytes(8, "little")), NODES)
            for key in chosen
        ]

    compare(
        Case(
            f"`JumpHash`: look up an array of {KEYS:,} integers, {NODES:,} nodes",
            "key",
            [
                *ours(jump, keys, owners),
                *yardstick.floors(keys),
                jump_in_numba(keys[: KEYS // 4], False),
                jump_in_numba(keys[: KEYS // 4], True),
                jump_package(f"{JUMP_PACKAGE}, {FOR_EACH_KEY}", keys[:SCALAR_KEYS].tolist()),
            ],
            [AtMost(12)],
        )
    )


def test_jump_one_by_one(compare: Compare) -> None:
    values = words(SCALAR_KEYS).tolist()
    bucket = JumpHash(NODES).bucket
    own = Contestant("ringleader", lambda: list(map(bucket, values)), len(values), "ours")
    compare(
        Case(
            f"`JumpHash`: find the bucket of one hash value, {NODES:,} nodes",
            "call",
            [own, jump_package(JUMP_PACKAGE, values)],
            [Faster(1, JUMP_PACKAGE)],
        )
    )


def jump_package_on_text(name: str, keys: list[str]) -> Contestant | Absent:
    """The peer gives the bucket's number, and is spared turning it into a name."""
    if reason := peers.missing(JUMP_PACKAGE, "xxhash"):
        return Absent(name, reason)
    from jump import hash as bucket
    from xxhash import xxh3_64_intdigest as hashed

    count = NODES

    def run() -> int:
        for key in keys:
            answer: int = bucket(hashed(key.encode()), count)
        return answer

    def answers() -> list[int]:
        return [bucket(hashed(key.encode()), count) for key in keys]

    assert answers() == JumpHash(NODES).lookup(keys).tolist()
    return Contestant(name, run, len(keys), answers=answers)


def test_jump_text(compare: Compare) -> None:
    keys, jump = user_keys(SCALAR_KEYS), JumpHash(NODES)
    peer = f"{JUMP_PACKAGE} with xxhash"
    own = Contestant(
        "ringleader",
        subscript_loop(jump, keys),
        len(keys),
        "ours",
        answers=lambda: [int(jump[key]) for key in keys],
    )
    compare(
        Case(
            f"`JumpHash`: look up one string, {NODES:,} nodes",
            "call",
            [own, jump_package_on_text(peer, keys)],
            [Faster(1, peer)],
        )
    )


def multiprobe_in_numba(multi: MultiProbe, keys: NDArray[np.uint64]) -> Contestant | Absent:
    """It has our points, but another hash, so its answers are checked by the definition."""
    if reason := peers.missing("numba"):
        return Absent("numba", reason)
    from bench.lookups.jitted import multiprobe

    state: Any = multi.table.state
    tokens, positions = state.tokens(), state.owners()
    starts = np.searchsorted(tokens, np.arange(2**16, dtype=np.uint64) << 48).astype(np.uint32)
    closed = [np.append(part, part[:1]) for part in (tokens, positions)]
    out = np.empty(len(keys), np.uint32)

    def run() -> NDArray[np.uint32]:
        multiprobe(keys, multi.probes, *closed, starts, out)
        return out

    turns = np.arange(multi.probes, dtype=np.uint64) * GAMMA
    for hashed, owner in zip(splitmix_column(keys[:50]), run()[:50], strict=True):
        distances = tokens - splitmix_column(hashed + turns)[:, np.newaxis]
        assert owner == positions[distances.min(axis=0).argmin()]
    return Contestant("numba", run, len(keys))


def test_multiprobe(compare: Compare) -> None:
    keys = words(KEYS // 10)
    multi = MultiProbe(names(NODES))
    state: Any = multi.table.state
    tokens, positions = state.tokens().tolist(), state.owners().tolist()

    def owners(chosen: Any) -> list[int]:
        from bisect import bisect_left

        from ringleader._reference.placer import rehash

        found = []
        for key in chosen:
            hashed = reference.xxh3_64(int(key).to_bytes(8, "little"))
            probes = [rehash(hashed, turn) for turn in range(multi.probes)]
            places = [bisect_left(tokens, probe) % len(tokens) for probe in probes]
            nearest = min(
                (tokens[place] - probe) % 2**64 for place, probe in zip(places, probes, strict=True)
            )
            found.append(
                next(
                    positions[place]
                    for place, probe in zip(places, probes, strict=True)
                    if (tokens[place] - probe) % 2**64 == nearest
                )
            )
        return found

    compare(
        Case(
            f"`MultiProbe`: look up an array of {len(keys):,} integers, {NODES:,} nodes",
            "key",
            [
                *ours(multi, keys, owners),
                *yardstick.floors(keys),
                multiprobe_in_numba(multi, keys),
                without_simd.peer(multiprobe_in_numba, multi, keys),
            ],
            [
                AtMost(60),
                Faster(2, "numba"),
                Faster(1, "numba" + without_simd.SUFFIX, FORCED["scalar"]),
            ],
        )
    )


BUILDS: dict[str, tuple[Callable[[list[str]], Any], list[Goal]]] = {
    "Maglev, 65537 slots": (lambda nodes: Maglev(nodes), [AtMost(5e6)]),
    "Maglev, 655373 slots": (lambda nodes: Maglev(nodes, table_size=Maglev.LARGE), []),
    "Maglev, 65537 slots, weights": (
        lambda nodes: Maglev({name: 1 + at % 7 for at, name in enumerate(nodes)}),
        [],
    ),
    "MultiProbe": (lambda nodes: MultiProbe(nodes), []),
}


@pytest.mark.parametrize("what", BUILDS)
def test_build(compare: Compare, what: str) -> None:
    make, goals = BUILDS[what]
    nodes = names(NODES)

    def build() -> int:
        return len(make(nodes).names)

    compare(
        Case(
            f"Building {what}: {NODES:,} names",
            "build",
            [Contestant("ringleader", build, 1, "ours", answers=lambda: np.array([len(nodes)]))],
            goals,
        )
    )
