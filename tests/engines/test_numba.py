"""`ringleader.numba` gives the answers of Python inside compiled functions. .ci/engines runs it."""

import weakref
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from support.locators import LOCATORS, NAMES, SIGNED, TEXTS, UNSIGNED
from support.needs import give_up
from support.user_code import run_python, save_files

from ringleader import HashRing, errors, kernels

if kernels.PURE:
    pytest.skip("numba calls the compiled kernels", allow_module_level=True)
try:
    import numba
except ImportError:
    give_up("numba is not installed: .ci/engines")

from ringleader.numba import owner, owners, snapshot_type


@numba.njit(nogil=True)
def one(snapshot: Any, key: Any) -> Any:
    return owner(snapshot, key)


@numba.njit(nogil=True)
def each(snapshot: Any, keys: Any, out: Any) -> Any:
    for at in range(len(keys)):
        out[at] = owner(snapshot, keys[at])
    return out


@pytest.mark.parametrize("kind", LOCATORS)
def test_numba_gets_the_answers_of_python(kind: str) -> None:
    locator = LOCATORS[kind]()
    snapshot, raw = locator.snapshot(), [text.encode() for text in TEXTS]
    numbers = [np.array(SIGNED), np.array(UNSIGNED, np.uint64), np.arange(-20, 20, dtype=np.int8)]
    for keys in (*numbers, np.array(TEXTS), np.array([*raw, b"a\0b"])):
        found = each(snapshot, keys, np.empty(len(keys), np.uint32))
        assert found.tolist() == locator.lookup(keys).tolist()
    expected = locator.lookup(TEXTS).tolist()
    arrays = [np.frombuffer(key, np.uint8) for key in raw]
    strided = [np.repeat(array, 2)[::2] for array in arrays]
    for keys in (TEXTS, raw, [*map(bytearray, raw)], arrays, strided):
        assert [one(snapshot, key) for key in keys] == expected
        assert [owner(snapshot, key) for key in keys] == expected


@numba.njit(nogil=True)
def many(snapshot, keys, out):
    owners(snapshot, keys, out)


@pytest.mark.parametrize("kind", LOCATORS)
def test_arrays_get_the_owners_of_python(kind):
    locator = LOCATORS[kind]()
    long = np.random.default_rng(1).integers(0, 2**64, 1500, np.uint64)
    long.flags.writeable = False
    for keys in np.array(SIGNED), np.array(UNSIGNED, np.uint64), long, long[:0]:
        for call in many, owners:
            out = np.full(len(keys), 2**32 - 1, np.uint32)
            call(locator.snapshot(), keys, out)
            assert out.tolist() == locator.lookup(keys).tolist()


def test_arrays_that_do_not_fit_are_refused():
    ring, keys, out = HashRing(NAMES), np.arange(8), np.full(8, 77, np.uint32)
    for call in many, owners:
        for unfit in out[:7], keys.view(np.uint32)[8:]:
            with pytest.raises(errors.OutputError):
                call(ring.snapshot(), keys, unfit)
    assert (keys.tolist(), out.tolist()) == ([*range(8)], [77] * 8)
    frozen = out.view()
    frozen.flags.writeable = False
    for wrong in (keys[::2], out[:4]), (keys * 1.0, out), (keys, keys), (keys, frozen):
        with pytest.raises(numba.TypingError, match="contiguous"):
            many(ring.snapshot(), *wrong)
    with pytest.raises(errors.NodeTypeError):
        owners(ring, keys, out)


def test_keys_that_compiled_code_makes() -> None:
    @numba.njit
    def made(snapshot: Any, prefix: str) -> Any:
        return (
            owner(snapshot, prefix + "42"),
            owner(snapshot, "é"),
            owner(snapshot, 7),
            len(snapshot),
        )

    ring = HashRing(NAMES)
    assert made(ring.snapshot(), "user:") == (*ring.lookup(["user:42", "é", 7]), len(NAMES))


def test_parallel_loops() -> None:
    @numba.njit(parallel=True)
    def spread(snapshot: Any, keys: Any, out: Any) -> None:
        for at in numba.prange(len(keys)):
            out[at] = owner(snapshot, keys[at])

    ring, keys, out = LOCATORS["changed"](), np.arange(10_000), np.empty(10_000, np.uint32)
    spread(ring.snapshot(), keys, out)
    assert out.tolist() == ring.lookup(keys).tolist()


def test_compiled_code_that_stores_a_snapshot_keeps_it_alive() -> None:
    @numba.experimental.jitclass([("snapshot", snapshot_type)])
    class Router:
        def __init__(self, snapshot):
            self.snapshot = snapshot

        def route(self, key):
            return owner(self.snapshot, key)

    snapshot = HashRing(NAMES).snapshot()
    router, alive, expected = Router(snapshot), weakref.ref(snapshot), snapshot.position(5)
    one(snapshot, 5)
    del snapshot
    assert router.route(5) == expected
    assert router.snapshot is alive()
    del router
    assert alive() is None


def test_bad_arguments_are_refused() -> None:
    snapshot = HashRing(NAMES).snapshot()
    for key in (1.5, True, np.arange(3), np.zeros((2, 2), np.uint8)):
        with pytest.raises(numba.TypingError, match="but a key is an integer, str, bytes"):
            one(snapshot, key)
    with pytest.raises(numba.TypingError, match=r"takes the result of ring.snapshot\(\)"):
        one(5, 5)
    with pytest.raises(errors.NodeTypeError, match="takes a Snapshot, not HashRing"):
        owner(HashRing(NAMES), 5)
    with pytest.raises(errors.KeyEncodingError, match="lone surrogate"):
        one(snapshot, "a\ud800")
    with pytest.raises(numba.TypingError, match="pass it as an argument"):
        numba.njit(lambda key: owner(snapshot, key))(5)


@pytest.mark.parametrize("program", ["count_ids.py", "count.py"])
def test_the_programs_of_the_manual_also_run_from_the_cache(tmp_path: Path, program: str) -> None:
    shown = save_files(tmp_path, program)
    for event in ("data saved", "data loaded"):
        done = run_python(tmp_path, "-W", "error", program, NUMBA_DEBUG_CACHE="1")
        assert done.stdout.endswith(shown), done.stderr
        assert event in done.stdout


def test_the_import_says_what_is_missing(tmp_path: Path) -> None:
    done = run_python(
        tmp_path, "-c", "import sys; sys.modules['numba'] = None; import ringleader.numba"
    )
    assert 'pip install "ringleader[numba]"' in done.stderr
    done = run_python(tmp_path, "-c", "import ringleader.numba", RINGLEADER_PURE="1")
    assert "BuildError: ringleader.numba calls ringleader's compiled kernels" in done.stderr
