"""What every test may use."""

from __future__ import annotations

import gc
import os
import re
from collections.abc import Callable, Iterator
from functools import lru_cache
from pathlib import Path

import pytest
from hypothesis import settings

from ringleader import kernels
from ringleader._reference import hashing

# CI tries the same examples each time: its result depends on the change alone.
settings.register_profile("ci", deadline=None, derandomize="CI" in os.environ)
# Where the code is many times as slow (sanitizers, plain Python), and for `make quick`.
settings.register_profile("few", settings.get_profile("ci"), max_examples=8, stateful_step_count=10)
SANITIZED = "RINGLEADER_SANITIZED" in os.environ
FEW = SANITIZED or "RINGLEADER_QUICK" in os.environ or kernels.PURE
settings.load_profile("few" if FEW else "ci")

# The twins hash the same points and keys again for each ring, and slowly.
HASHES = ["_xxh3", "_xxh64", "_murmur3_x64_128", "_murmur3_x86_32", "_cassandra", "_siphash13"]
for pure in (*HASHES, "_md5", "_crc_reflected", "_crc16_xmodem"):
    setattr(hashing, pure, lru_cache(2**16, typed=True)(getattr(hashing, pure)))

#: What `make quick` leaves out: folders and files that take more than about ten seconds.
SLOW: dict[str, set[str]] = {
    "native": {"balance", "c_harness", "replicas"},
    "node/cluster": {"config"},
    "node/peers": {"codec", "peers"},
    "node/redis": {"client_fuzz", "server"},
    "node/shards": {"simulated_shards"},
    "node/store": {"store_machine", "store_vs_redis"},
    "placement": {"balanced", "formats"},
    "sim": {
        "cluster",
        "comparison",
        "labs",
        "mutants",
        "priorities",
        "runner",
        "seeds",
        "twins",
        "user",
    },
    "storage": {"crashes", "wal"},
    "": {"availability", "bench", "docs"},
}
SLOW_FOLDERS = {"cellsim", "cli", "cluster", "elasticsim", "engines"}

LEVELS = kernels.SIMD_LEVELS[: kernels.SIMD_LEVELS.index(kernels.simd_supported()) + 1]


@pytest.fixture(params=LEVELS)
def simd(request: pytest.FixtureRequest) -> Iterator[str]:
    """Each instruction level that this CPU has, forced for the test."""
    before = kernels.simd()
    kernels.force_simd(request.param)
    yield request.param
    kernels.force_simd(before)


@pytest.fixture
def sized() -> Callable[[int], int]:
    """Numbers of keys that the twins in plain Python can bear too (RINGLEADER_PURE=1)."""
    return lambda count: count // 50 if kernels.PURE else count


def try_fewer_examples(items: list[pytest.Item]) -> None:
    """No profile reaches a test that names its own number of examples: it gets a fifth."""
    places: set[tuple[object, str]] = set()  # a set, because parameters share their function
    for item in items:
        # Bad bytes are what the sanitizers are for.
        if SANITIZED and re.search("hostile|bytes|fuzz", item.name):
            continue
        if isinstance(item, pytest.Function):
            places |= {(item.function, "_hypothesis_internal_use_settings"), (item.cls, "settings")}
    few = settings().max_examples
    for owner, name in places:
        own = getattr(owner, name, None)
        if isinstance(own, settings) and own.max_examples > few:
            setattr(owner, name, settings(own, max_examples=max(few, own.max_examples // 5)))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    if FEW:
        try_fewer_examples(items)
    tests = Path(__file__).parent
    for item in items:
        folder = item.path.parent.relative_to(tests).as_posix().removeprefix(".")
        name = item.path.stem.removeprefix("test_")
        if folder in SLOW_FOLDERS or name in SLOW.get(folder, ()):
            item.add_marker("slow")
    gc.freeze()  # or each collection in a test walks through 11,000 tests: half a second
