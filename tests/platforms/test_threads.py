"""Threads look up keys in a locator that another thread changes. Without the GIL, each of them
holds the table and the names in a way of its own (pyx/tablecell.h). Threads that share a kernel
which is meant for one of them may get errors, but corrupt nothing."""

import pickle
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import chain, islice
from typing import Any

import pytest

from ringleader import kernels
from ringleader.consensus import Block, Log
from ringleader.consensus.quorum import Timers
from ringleader.errors import LogError, LogIndexError, MisuseError, RowError, SettingError
from ringleader.placement import HashRing, Maglev, Rendezvous, ShuffleShards

NODES = [f"node-{number}" for number in range(8)]
KEYS = [f"user:{number}" for number in range(50)]

each_kind = pytest.mark.parametrize(
    "make",
    [HashRing, partial(Maglev, table_size=503), Rendezvous],
    ids=["ring", "maglev", "rendezvous"],
)


def answers(locator: Any) -> list[object]:
    return [
        answer
        for key in KEYS
        for answer in (locator[key], locator.get_node(key), locator.get_nodes(key, 3))
    ]


@each_kind
def test_a_change_is_seen_as_soon_as_it_has_returned(make: Any) -> None:
    locator, turns = make(NODES), threading.Barrier(4, timeout=100)
    expected = [answers(make([*NODES, "extra"])), answers(make(NODES))]
    assert expected[0] != expected[1]

    def read() -> list[int]:
        wrong = []
        for turn in range(40):
            during = answers(locator)
            turns.wait()
            is_either = all(it in pair for it, *pair in zip(during, *expected, strict=True))
            if not is_either or answers(locator) != expected[turn % 2]:
                wrong.append(turn)
            turns.wait()
        return wrong

    with ThreadPoolExecutor(3) as pool:
        readers = [pool.submit(read) for _ in range(3)]
        for turn in range(40):
            (locator.remove_node if turn % 2 else locator.add_node)("extra")
            turns.wait()
            turns.wait()
        assert [reader.result() for reader in readers] == [[]] * 3


@each_kind
def test_an_idle_thread_keeps_no_old_table_alive(make: Any) -> None:
    locator = make(NODES)
    table = locator.table
    before = sys.getrefcount(table)
    answers(locator)
    for name in ("first", "second"):  # a ring keeps one old table, to reuse its memory
        locator.add_node(name)
    assert sys.getrefcount(table) == before - 1


def test_threads_replace_each_others_cached_subsets() -> None:
    shards, sizes = ShuffleShards(NODES, 1), [1, 2, 3, 4]  # all sizes share the tenant's slot
    expected = [{shards.get_node("acme", "key", size=size)} for size in sizes]
    rounds = 100 if sys._is_gil_enabled() else 20_000

    def read(size: int) -> set[str]:
        return {shards.get_node("acme", "key", size=size) for _ in range(rounds)}

    with ThreadPoolExecutor(len(sizes)) as pool:
        assert list(pool.map(read, sizes)) == expected


@pytest.mark.parametrize("method", ["lookup", "lookup_names", "lookup_replicas", "group_keys"])
def test_the_pymemcache_flavor_reads_a_list_once(method: str) -> None:
    class Refilling(Rendezvous):
        """It changes the list in the middle of a lookup, as another thread can."""

        @property
        def table(self) -> Any:
            keys[:] = others
            return super().table

    keys, others = [], [f"ключ:{number}" for number in range(50)]
    plain, locator = (
        kind(NODES, flavor="pymemcache", other_keys="text") for kind in (Rendezvous, Refilling)
    )

    def ask(locator: Any, keys: list[str]) -> str:
        return repr(getattr(locator, method)(keys, *[1] * (method == "lookup_replicas")))

    keys[:] = KEYS
    assert ask(locator, keys) in (ask(plain, KEYS), ask(plain, others))


ROUNDS = 200 if sys._is_gil_enabled() else 20_000
compiled = pytest.mark.skipif(kernels.PURE, reason="plain Python has no memory to corrupt")


def race(*steps: Any, allowed: tuple[type[Exception], ...] = ()) -> None:
    """Repeat each step in a thread of its own."""
    start = threading.Barrier(len(steps), timeout=100)

    def repeat(step: Any) -> None:
        start.wait()
        for _ in range(ROUNDS):
            with suppress(*allowed):
                step()

    with ThreadPoolExecutor(len(steps)) as pool:
        list(pool.map(repeat, steps))


@compiled
def test_threads_that_append_to_one_log_lose_no_entry() -> None:
    log, indexes = Log(), {b"a" * 100: [], b"b": []}
    race(*(lambda it=it: indexes[it].append(log.append(1, [it])) for it in indexes))
    assert len(log) == 2 * ROUNDS
    assert dict(log) == {index: it for it in indexes for index in indexes[it]}


@compiled
def test_a_log_stays_whole_whatever_its_threads_call() -> None:
    log, payload = Log(), b"x" * 300

    def append() -> None:
        log.compact(max(log.last - 50, 0))
        log.append(1, [payload] * 300)
        log.append_block(Block.pack(log.last + 1, 1, [payload]))
        log.try_append(last := log.last, 1, Block.pack(last + 1, 1, [payload]))

    def cut() -> None:
        log.compact(max(log.last - 20, 0))
        log.shrink()
        log.truncate(log.last)
        if log.last % 7 == 0:
            log.restore(log.last + 1, 1)

    def read() -> None:
        assert set(log.payload[:: len(payload)].tolist()) <= {payload[0]}
        assert set(log.terms[-5:].tolist()) <= {1}
        assert log.find_control(1) == 0
        assert log[log.last] == payload
        last = log.last
        for run in (
            log.block(last, last + 1),
            pickle.loads(pickle.dumps(log.entries(last, last + 1))),
        ):
            assert list(run) == [(last, payload)]

    race(append, cut, read, allowed=(LogError, LogIndexError))
    assert {it for _, it in log} <= {payload}


@compiled
def test_threads_that_share_a_loop_over_a_log_get_each_entry_once() -> None:
    log, seen = Log(), []
    log.append(1, [b"x"] * (40 * ROUNDS))
    loop = iter(log)
    race(*[lambda: seen.append(list(islice(loop, 20)))] * 2)
    assert sorted(chain(*seen)) == list(log)


@compiled
def test_timers_stay_in_their_memory_while_threads_resize_them() -> None:
    timers = Timers(1)

    def tick() -> None:
        timers.set(len(timers) - 1, 1)
        assert all(timers.tick() < 5000)

    grow, anew = partial(timers.grow, 5000), partial(timers.__init__, 1)
    race(tick, grow, anew, allowed=(RowError, SettingError))


@compiled
@pytest.mark.skipif(sys.platform == "win32", reason="its writer is plain Python")
@pytest.mark.parametrize("method", ["submit", "run"])
def test_a_writer_that_is_closed_during_a_call_refuses_it(method: str, tmp_path: Any) -> None:
    writer = kernels.writer.Writer()

    def buffers() -> Any:
        writer.close()  # as another thread can
        yield b"x"

    with open(tmp_path / "file", "wb") as file, pytest.raises(MisuseError, match="closed"):
        getattr(writer, method)(*[1] * (method == "submit"), file.fileno(), 0, buffers())
