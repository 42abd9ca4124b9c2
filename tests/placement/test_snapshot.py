"""A snapshot gives the answers that its locator gave, whatever happens to the locator later."""

import copy
import gc
import pickle
import sys
import threading
import tracemalloc
from typing import Any

import numpy as np
import pytest
from support.locators import LOCATORS, NAMES, SIGNED, TEXTS, UNSIGNED

from ringleader import HashRing, Node, Replicas, Snapshot, errors, kernels, placement

KEYS: list[Any] = [
    *SIGNED,
    *UNSIGNED,
    *TEXTS,
    b"\xff\0",
    bytearray(b"k"),
    np.int8(-3),
    np.uint64(5),
]


@pytest.mark.parametrize("kind", LOCATORS)
def test_it_keeps_the_answers_of_its_locator(kind: str) -> None:
    locator = LOCATORS[kind]()
    columns = [KEYS, np.array(SIGNED), np.array(UNSIGNED, np.uint64), np.array(TEXTS), []]

    def answers(of: Any) -> list[Any]:
        return [
            (of.names, len(of), list(of), of.int_keys, of.names[1] in of, "nobody" in of),
            [(of[key], of.get_node(key), of.get_nodes(key, 3)) for key in KEYS],
            [of.lookup(column).tolist() for column in columns],
            [of.lookup_replicas(column, n).tolist() for column in columns for n in (1, 3)],
            of.lookup_names([*TEXTS, None], nulls="keep").tolist(),
            of.group_keys(TEXTS),
            # These take the general path, not the one for lists and arrays.
            of.lookup(iter(KEYS)).tolist(),
            of.lookup_replicas([None, *SIGNED], 2, nulls="skip").tolist(),
            of.group_keys([None, *SIGNED], nulls="keep"),
        ]

    before, snapshot = answers(locator), locator.snapshot()
    for step in range(4):  # a ring reuses its buffers from the second change on
        locator.add_node(str(len(locator)) if kind == "jump-numbered" else f"10.0.0.{step}:11211")
    if kind == "partitions":
        locator.rebalance()
    assert locator.names != snapshot.names
    del locator
    assert answers(snapshot) == before
    assert [snapshot.position(key) for key in KEYS] == before[2][0]


@pytest.mark.parametrize("kind", ["changed", "ketama-text", "maglev", "pymemcache-bytes"])
def test_long_columns_and_all_replicas(kind: str, simd: str, sized: Any) -> None:
    locator = LOCATORS[kind]()
    snapshot, keys = locator.snapshot(), np.arange(-50, sized(2_600))
    out = np.empty(len(keys), np.uint32)
    assert snapshot.lookup(keys, out, threads=2) is out
    assert out.tolist() == locator.lookup(keys).tolist()
    count = len(locator)
    assert np.array_equal(
        snapshot.lookup_replicas(keys, count), locator.lookup_replicas(keys, count)
    )
    assert snapshot.get_nodes("k", count) == locator.get_nodes("k", count)


def test_it_stays_right_while_another_thread_changes_its_ring(sized: Any) -> None:
    """Each snapshot equals a ring that is built from its names, even after many later changes."""
    vnodes = 8 if kernels.PURE else 160
    ring, keys = HashRing(NAMES, vnodes=vnodes), np.arange(sized(2_000))
    stop, changed = threading.Event(), threading.Semaphore(0)

    def change() -> None:
        step = 0
        while not stop.is_set():
            ring.remove_node(NAMES[step % 7])
            changed.release()
            ring.add_node(NAMES[step % 7])
            step += 1

    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    writer = threading.Thread(target=change)
    writer.start()
    try:
        for _ in range(20):
            snapshot = ring.snapshot()
            while changed.acquire(blocking=False):
                pass
            seen = []
            for _ in range(4):
                assert changed.acquire(timeout=60)
                seen.append(snapshot.lookup(keys).tolist())
            fresh = HashRing(snapshot.names, vnodes=vnodes)
            assert seen == [fresh.lookup(keys).tolist()] * 4
            assert [snapshot[key] for key in TEXTS] == [fresh[key] for key in TEXTS]
    finally:
        stop.set()
        writer.join()
        sys.setswitchinterval(interval)


def test_many_threads_share_one() -> None:
    """They are more than the sets of names that a snapshot keeps on free-threaded Python."""
    ring = LOCATORS["changed"]()
    snapshot, keys, found = ring.snapshot(), TEXTS[-10:], []
    threads = [
        threading.Thread(target=lambda: found.append([snapshot[key] for key in keys]))
        for _ in range(70)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert found == [[ring[key] for key in keys]] * 70


@pytest.mark.ci
@pytest.mark.skipif(kernels.PURE, reason="a large ring takes long in plain Python")
def test_taking_one_copies_nothing_and_dropping_it_frees_all() -> None:
    ring = HashRing(map("node-{}".format, range(5_000)), vnodes=4)
    ring.add_node("one more")
    ring.snapshot()["warm"]
    tracemalloc.start()
    try:
        gc.collect()  # without the GIL, the collector keeps memory of its own
        before = tracemalloc.get_traced_memory()[0]
        tracemalloc.reset_peak()
        snapshot = ring.snapshot()
        assert tracemalloc.get_traced_memory()[1] - before < 4_000  # less than a byte for each node
        assert len({snapshot[key] for key in range(2_000)}) > 1_000
        del snapshot
        gc.collect()
        assert tracemalloc.get_traced_memory()[0] - before < 4_000
    finally:
        tracemalloc.stop()


@pytest.mark.skipif(kernels.PURE, reason="the reference lists all buckets")
def test_two_billion_numbered_buckets_take_no_memory() -> None:
    jump = placement.JumpHash(2**31 - 1)
    snapshot = jump.snapshot()
    assert (len(snapshot), snapshot["k"]) == (2**31 - 1, jump["k"])
    assert snapshot.group_keys(["k"]) == {jump["k"]: ["k"]}


@pytest.mark.parametrize(
    "look_up", [lambda of: of[5], lambda of: of.lookup([5]), lambda of: of.lookup(iter([5]))]
)
def test_an_int_key_is_refused_as_in_its_locator(look_up: Any) -> None:
    snapshot = placement.KetamaRing(NAMES[:3], flavor="libketama").snapshot()
    snapshot["text is accepted"]
    with pytest.raises(errors.KeyTypeError, match="int_keys"):
        look_up(snapshot)


@pytest.mark.parametrize("kind", ["ring", "ketama-text"])
@pytest.mark.parametrize("key", [None, 1.5, True, 2**64, "\ud800", ("a",), np.arange(2)], ids=ascii)
def test_a_bad_key_gets_the_error_of_its_locator(kind: str, key: Any) -> None:
    locator = LOCATORS[kind]()
    snapshot = locator.snapshot()
    for call in (
        lambda of: of[key],
        lambda of: of.get_nodes(key, 2),
        lambda of: of.lookup([0, key]),
    ):
        with pytest.raises(errors.RingleaderError) as expected:
            call(locator)
        with pytest.raises(expected.type) as got:
            call(snapshot)
        assert str(got.value) == str(expected.value)


def test_misuse_is_refused() -> None:
    for empty in (HashRing(), HashRing({"a": 0}), placement.Maglev([])):
        with pytest.raises(errors.EmptyRingError):
            empty.snapshot()
    ring = HashRing({"a": 1, "b": 1, "idle": 0})
    snapshot = ring.snapshot()
    for n in (0, -1, 3, 2**70):
        with pytest.raises(errors.TooFewNodes, match="at most the 2 that own keys"):
            snapshot.get_nodes("k", n)
    for policy in (Replicas(2), True, "2"):
        with pytest.raises(errors.SettingTypeError, match="takes no policy"):
            snapshot.lookup_replicas(["k"], policy)
    with pytest.raises(errors.OutputError):
        snapshot.lookup(["k"], np.empty(2, np.uint32))
    with pytest.raises(TypeError, match=r"call snapshot\(\) on a locator"):
        Snapshot(ring)
    with pytest.raises(TypeError, match="already initialised"):
        Snapshot.__init__(snapshot, ring.table, ring.names)
    with pytest.raises((TypeError, AttributeError)):
        Snapshot.__new__(Snapshot)["k"]
    with pytest.raises(TypeError, match="send the locator"):
        pickle.dumps(snapshot)
    with pytest.raises(AttributeError):
        snapshot.names = ()


def test_a_copy_is_another_object_with_the_same_answers() -> None:
    snapshot = LOCATORS["ketama-text"]().snapshot()
    for other in (snapshot.copy(), copy.copy(snapshot), copy.deepcopy(snapshot)):
        assert other is not snapshot
        assert [other[key] for key in SIGNED] == [snapshot[key] for key in SIGNED]
    assert repr(snapshot) == "<Snapshot of 20 nodes>"
    assert Node(NAMES[0]) in snapshot
