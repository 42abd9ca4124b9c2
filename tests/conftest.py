"""What every test may use."""

from __future__ import annotations

import gc
import os
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from hypothesis import settings

from ringleader import kernels

# CI tries the same examples each time: its result depends on the change alone.
settings.register_profile("ci", deadline=None, derandomize="CI" in os.environ)
# Where the code is many times as slow (sanitizers, plain Python), and for `make quick`.
settings.register_profile("few", settings.get_profile("ci"), max_examples=8, stateful_step_count=10)
FEW = {"RINGLEADER_SANITIZED", "RINGLEADER_QUICK"} & {*os.environ}
settings.load_profile("few" if FEW or kernels.PURE else "ci")

#: What `make quick` leaves out: folders and files that take more than about ten seconds.
SLOW: dict[str, set[str]] = {
    "native": {"balance", "replicas"},
    "node/cluster": {"config"},
    "node/peers": {"codec", "peers"},
    "node/redis": {"client_fuzz", "server"},
    "node/shards": {"simulated_shards"},
    "node/store": {"store_machine", "store_vs_redis"},
    "placement": {"balanced", "formats"},
    "sim": {"cluster", "comparison", "labs", "mutants", "priorities", "runner", "seeds", "twins"},
    "storage": {"crashes", "wal"},
    "": {"availability", "bench"},
}
SLOW_FOLDERS = {"cli", "cluster"}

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


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    tests = Path(__file__).parent
    for item in items:
        folder = item.path.parent.relative_to(tests).as_posix().removeprefix(".")
        name = item.path.stem.removeprefix("test_")
        if folder in SLOW_FOLDERS or name in SLOW.get(folder, ()):
            item.add_marker("slow")
    gc.freeze()  # or each collection in a test walks through 11,000 tests: half a second
