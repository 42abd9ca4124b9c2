"""What every test may use."""

import gc
import os
import re
import signal
from collections import Counter
from collections.abc import Callable, Iterator
from functools import lru_cache

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers
from support.needs import needs
from support.scale import SEED, SOAK
from support.startup import python_path, sitecustomize  # noqa: F401

from ringleader import kernels
from ringleader._reference import hashing

pytest_plugins = ["support.tiers", "support.soak"]

SANITIZED = "RINGLEADER_SANITIZED" in os.environ
#: Under the sanitizers and in plain Python, the code is many times as slow.
FEW = SANITIZED or "RINGLEADER_QUICK" in os.environ or kernels.PURE


def examples(asked: int) -> int:
    """Return how many examples this run tries for a test that asks for `asked`."""
    return asked * SOAK or min(asked, max(8, asked // (10 if FEW else 4)))


# Nothing depends on the speed of the machine, on earlier runs or on the variable CI.
settings.register_profile(
    "ringleader",
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    database=None,
    derandomize=not SOAK,
    print_blob=True,
    max_examples=examples(100),
    stateful_step_count=10 if FEW else 50,
)
settings.load_profile("ringleader")
if not SOAK:
    # Hypothesis draws constants from all modules that are imported, so its examples would depend
    # on which tests the worker ran before. It has no setting for this, so its version is pinned.
    providers._get_local_constants = lambda: providers._local_constants

# The reference implementations hash the same points and keys again for each ring, and slowly.
HASHES = ["_xxh3", "_xxh64", "_murmur3_x64_128", "_murmur3_x86_32", "_cassandra", "_siphash13"]
for pure in (*HASHES, "_md5", "_crc_reflected", "_crc16_xmodem"):
    setattr(hashing, pure, lru_cache(2**16, typed=True)(getattr(hashing, pure)))

# No test sees the terminal or the cluster of whoever runs it.
for name in ("COLUMNS", "LINES", "NO_COLOR", "FORCE_COLOR", "RINGLEADER_DIR"):
    os.environ.pop(name, None)
# An inherited path comes first, because a pretended system has its own `sitecustomize.py`.
os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [os.getenv("PYTHONPATH"), python_path()]))
os.environ["no_proxy"] = "*"  # all servers of the tests are on this machine
# A shell makes its background jobs ignore SIGINT, which some tests send.
signal.signal(signal.SIGINT, signal.default_int_handler)
# NumPy's idle threads would cost each process that a test starts a tenth of a second.
os.environ["OPENBLAS_NUM_THREADS"] = "1"
# Fewer collections save the simulators a tenth of their time, and the collection of tests more.
gc.set_threshold(50_000)


@pytest.fixture(params=kernels.SIMD_LEVELS)
def simd(request: pytest.FixtureRequest) -> Iterator[str]:
    """Each instruction level, forced for the test. All are listed, so that marks name
    the same cases on every CPU."""
    if kernels.SIMD_LEVELS.index(request.param) > kernels.SIMD_LEVELS.index(
        kernels.simd_supported()
    ):
        pytest.skip(f"The kernels for {request.param} need a CPU that has it.")
    before = kernels.simd()
    kernels.force_simd(request.param)
    yield request.param
    kernels.force_simd(before)


@pytest.fixture(scope="module", autouse=True)
def _frozen_heap() -> Iterator[None]:
    """Keep what a file leaves alive out of later collections, which would take over a second."""
    yield
    gc.collect()
    gc.freeze()


@pytest.fixture
def sized() -> Callable[[int], int]:
    """Numbers of keys that the reference implementations can handle too (RINGLEADER_PURE=1)."""
    return lambda count: count // 50 if kernels.PURE else count


def scale_examples(items: list[pytest.Item]) -> None:
    """Scale the tests that name their own number of examples, which no profile reaches."""
    places: set[tuple[object, str]] = set()  # a set, because parameters share their function
    for item in items:
        # Bad bytes are what the sanitizers are for.
        if SANITIZED and re.search("hostile|bytes|fuzz", item.name):
            continue
        if isinstance(item, pytest.Function):
            places |= {(item.function, "_hypothesis_internal_use_settings"), (item.cls, "settings")}
    for owner, name in places:
        own = getattr(owner, name, None)
        if isinstance(own, settings) and own.max_examples != settings().max_examples:
            setattr(owner, name, settings(own, max_examples=examples(own.max_examples)))


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    if SOAK:
        config.option.hypothesis_seed = str(SEED)


def pytest_runtest_setup(item: pytest.Item) -> None:
    for mark in item.iter_markers("needs"):
        needs(*mark.args)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    scale_examples(items)
    gc.freeze()  # or each collection in a test walks through 11,000 tests: half a second


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """End with what was skipped and how to get it, and with the seed of a search."""
    skipped = terminalreporter.stats.get("skipped", [])
    reasons = Counter(report.longrepr[2].removeprefix("Skipped: ") for report in skipped)
    if reasons:
        terminalreporter.section("what was skipped")
    for reason, count in reasons.most_common():
        terminalreporter.line(f"{count:5}  {reason}")
    if SOAK:
        terminalreporter.line(f"To repeat this run: make search SCALE={SOAK} SEED={SEED}")
