"""Decoded values belong to one call at a time, go with their rows, and keep within their limit."""

import gc
import threading
import time
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from dataclasses import field, make_dataclass
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any
from uuid import UUID

import numpy as np
import pytest
from runtime.counter import TIMEOUT_S, wait_for
from services.objects.test_live_copies import STEPS, CountedRows, Job, Point, State, Stored, fill

from ringleader.errors import SettingError, StateError
from ringleader.limits import OBJECT_CACHE_ENTRY_BYTES, OBJECT_CACHE_OVERSIZED_BYTES
from ringleader.replicated import query, replicate
from ringleader.replicated.testing import local_members
from ringleader.services.objects import cache
from ringleader.services.objects.cache import Cache, Entry, Loan
from ringleader.services.objects.codec import ANY
from ringleader.services.objects.copies import LiveCopy
from ringleader.services.objects.guard import Guard
from ringleader.services.objects.kept import KeptItems
from ringleader.services.objects.models import Model
from ringleader.services.objects.rows import NO_ROWS, Rows


def count(self: Any, key: int) -> int:
    return len(self.items[key])


def holding(annotation: Any, factory: Any = dict) -> Any:
    methods = {"run": State.run, "look": State.look, "count": query(count)}
    fields = [("items", annotation, field(default_factory=factory))]
    return make_dataclass("Holder", fields, namespace=methods)


@pytest.fixture
def decoded(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Collect the number of each item that is decoded."""
    numbers: list[int] = []
    put = KeptItems._put
    monkeypatch.setattr(KeptItems, "_put", lambda *args: numbers.extend(args[1]) or put(*args))
    return numbers


# --- ownership -----------------------------------------------------------------------------------


def look(stored: Stored) -> Any:
    method = stored.model.methods["look"]
    return method.unpack(stored.copy().call(method, method.pack((), {}), Guard(float))[0])


def test_calls_that_use_two_fields_in_any_order_decode_nothing_again(
    decoded: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cache, "OBJECT_SLOW_METHOD_S", 3600)  # no timer may be needed
    orders = [("jobs", "line"), ("line", "jobs")] * 6

    def step(state: State) -> None:
        for name in orders.pop():
            getattr(state, name)
            time.sleep(0.002)

    (stored := Stored(Model(State, ""))).do(lambda it: fill(it, 500))
    STEPS[:], decoded[:] = [step], []
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(look, [stored] * len(orders)))
    assert len(decoded) == 2 * 500


def test_a_slow_method_loses_its_turn_but_not_its_values() -> None:
    has_begun, may_end = threading.Event(), threading.Event()

    def slow(state: State) -> Any:
        job = state.jobs[1]
        has_begun.set()
        assert may_end.wait(TIMEOUT_S)
        return job.notes, len(state.line)

    (stored := Stored(Model(State, ""))).do(lambda it: fill(it, 500))
    STEPS[:] = [slow]
    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(look, stored)
        assert has_begun.wait(TIMEOUT_S)
        stored.do(lambda it: it.jobs[1].notes.append("x"))
        may_end.set()
        assert result.result() == "([], 500)"
    assert stored.do(lambda it: it.jobs[1].notes, "look") == "['x']"
    assert not stored.model.cache._queues


def test_rows_that_change_while_they_are_decoded_leave_no_outdated_value(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A deposed leader goes on decoding while it applies the batches of its successor."""
    (stored := Stored(Model(State, ""))).do(lambda it: fill(it, 500))
    rows = dict(stored.rows)
    stored.do(lambda it: it.jobs[1].notes.append("x"))
    newer, stored.rows, put = stored.rows, rows, KeptItems._put
    stored.model.cache.clear()
    monkeypatch.setattr(KeptItems, "_put", lambda *args: rows.update(newer) or put(*args))
    assert stored.do(lambda it: it.jobs[1].notes, "look") == "[]"
    assert stored.do(lambda it: it.jobs[1].notes, "look") == "['x']"


# --- memory --------------------------------------------------------------------------------------


def borrow(kept: Cache, name: str, memory: int = 0) -> tuple[Loan, bool]:
    loan = Loan(kept, ("", name), NO_ROWS, None, False)
    entry = loan.take(Entry, "field", ANY)
    was_kept, entry.is_whole, entry.memory = entry.is_whole, True, memory
    return loan, was_kept


def test_the_cache_drops_what_was_used_least_recently_and_what_can_never_fit() -> None:
    kept, hits = Cache(), ""
    kept.memory_max = 2 * OBJECT_CACHE_ENTRY_BYTES
    for name in "abacabXXab":
        loan, was_kept = borrow(kept, name, kept.memory_max if name == "X" else 0)
        loan.end()
        hits += name if was_kept else "-"
    assert (hits, kept.memory) == ("--a-a---ab", kept.memory_max)


def test_the_last_oversized_entry_stays_in_addition_to_the_limit() -> None:
    kept, hits = Cache(), ""
    kept.memory_max = 2 * OBJECT_CACHE_ENTRY_BYTES
    for name in "aXabcbXcbYYXcb":
        loan, was_kept = borrow(kept, name, OBJECT_CACHE_OVERSIZED_BYTES * name.isupper())
        loan.end()
        hits += name if was_kept else "-"
        assert kept.memory <= kept.memory_max
    assert hits == "--a--bXcb-Y-cb"


@pytest.mark.parametrize(
    ("event", "stays"),
    [
        (lambda it: it.follow(("", "X"), 50), True),
        (lambda it: it.follow(("", "X"), 49), False),
        (lambda it: it.forget(("", "other")), True),
        (lambda it: it.forget(("", "X")), False),
        (lambda it: it.clear(), False),
    ],
)
def test_an_oversized_entry_goes_when_the_others_would(event: Any, stays: bool) -> None:
    loan, _ = borrow(kept := Cache(), "X", 2 * kept.memory_max)
    kept._objects["", "X"].row_count_max = 100
    loan.end()
    event(kept)
    assert borrow(kept, "X")[1] == stays


def test_an_entry_does_not_come_back_after_its_object_was_deleted() -> None:
    loan, _ = borrow(kept := Cache(), "a")
    kept.forget(("", "a"))
    loan.end()
    assert (kept.memory, kept._objects) == (0, {})


SAMPLES = {
    "small integers": (int, lambda n: n % 7),
    "text": (str, lambda n: f"{n:0300}"),
    "records": (Job, Job),
    "frozen records": (Point, lambda n: Point(1000 + n)),
    "empty sets": (list[set[int]], lambda n: [set() for _ in range(5)]),
    "inner tables": (set[int], lambda n: set(range(1000, 1065)) if n % 10 == 0 else set()),
    "documents": (Any, lambda n: {"name": f"user {n}", "tags": [{}, n / 2], f"key {n}": None}),
    "atoms": (tuple[UUID, Decimal, Path], lambda n: (UUID(int=n), Decimal(n), Path(f"/a/{n}"))),
    "times": (datetime, lambda n: datetime.fromtimestamp(n, UTC)),
    "arrays": (np.ndarray, lambda n: np.zeros(100)),
}


@pytest.mark.ci
@pytest.mark.parametrize("kind", [dict, tuple])
@pytest.mark.parametrize("sample", SAMPLES)
def test_the_counted_memory_is_within_a_factor_of_two(sample: str, kind: type) -> None:
    item, make = SAMPLES[sample]
    stored = Stored(Model(holding(dict[int, item] if kind is dict else tuple[item, ...], kind), ""))
    items = [*map(make, range(600))]
    stored.do(lambda it: setattr(it, "items", kind(enumerate(items) if kind is dict else items)))
    stored.do(lambda it: len(it.items), "look")
    stored.model.cache.clear()
    gc.collect()  # this empties the interpreter's lists of free objects
    tracemalloc.start()
    try:
        stored.do(lambda it: len(it.items), "look")
        real, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert 0.5 < stored.model.cache.memory / real < 2


@pytest.mark.ci
@pytest.mark.parametrize("is_deleted", [True, False])
def test_entries_go_with_their_rows_on_every_member(is_deleted: bool) -> None:
    with local_members(holding(dict[int, list[int]])) as members:
        caches = [it._service.catalog.cache for it in members]
        handles = [it.get("job", timeout=TIMEOUT_S) for it in members]
        STEPS[:] = [lambda it: it.items.update({key: [key] for key in range(500)})]
        for handle in handles:
            handle.run()
        wait_for(
            lambda: all(it.count.local(1) for it in handles) and all(it.memory for it in caches),
            "an entry on each member",
        )
        STEPS[:] = [lambda it: it.items.clear()]
        members[0].delete("job", timeout=TIMEOUT_S) if is_deleted else handles[0].run()
        wait_for(lambda: not any(it.memory for it in caches), "empty caches")


@pytest.mark.ci
def test_the_limit_is_a_setting_and_the_status_names_a_field_above_it() -> None:
    cls = holding(dict[int, str])
    with pytest.raises(SettingError, match="cache_bytes must be a whole number"):
        replicate(cls, cache_bytes=-1)
    with replicate(cls, cache_bytes=100_000) as member:
        STEPS[:] = [lambda it: it.items.update(dict.fromkeys(range(300), "x" * 1000))]
        member.get(timeout=TIMEOUT_S).run()
        assert member.get(timeout=TIMEOUT_S).count(1) == 1000
        assert member._service.catalog.cache.memory == 0
        assert "more than the cache holds" in " ".join(member.status()["warnings"])


# --- tables within values ------------------------------------------------------------------------


def indexed() -> Stored:
    stored = Stored(Model(holding(dict[int, dict[int, Job]]), ""))
    items = {key: {at: Job(at) for at in range(65)} for key in range(10)}
    stored.do(lambda it: it.items.update(items))
    stored.call("count", 0)
    return stored


def test_a_change_of_an_inner_table_decodes_only_its_item_and_its_holder(decoded: Any) -> None:
    stored = indexed()
    decoded.clear()
    stored.do(lambda it: it.items[3][40].notes.append("x"))
    for _ in range(2):
        assert stored.do(lambda it: it.items[3][40].notes, "look") == "['x']"
    assert decoded == [40, 3]


def test_a_lookup_reads_no_page_until_its_object_changes() -> None:
    stored, rows = indexed(), Rows({})
    rows.tables[""] = {"": (counted := CountedRows(stored.rows))}
    method = stored.model.methods["count"]

    def lookup() -> Any:
        counted.bytes_read = 0
        copy = LiveCopy(stored.model, "", rows.view("", ""))
        return method.unpack(copy.call(method, method.pack((3,), {}))[0]), counted.bytes_read > 9

    assert [lookup(), lookup()] == [(65, True), (65, False)]
    stored.model, reader = Model(stored.model.cls, ""), stored.model
    stored.do(lambda it: it.items[3].pop(7))
    stored.model = reader
    rows.apply([("", "", False, stored.edits)])
    assert [lookup(), lookup()] == [(64, True), (64, False)]


def test_an_item_of_an_inner_table_gets_no_second_owner() -> None:
    stored, held = indexed(), []
    with pytest.raises(StateError, match="as another part of the object"):
        stored.do(lambda it: it.items[1].update({-1: it.items[2][5]}))
    stored.do(lambda it: held.append(it.items[4][5]), "look")
    held[0].rank = -1
    assert stored.do(lambda it: it.items[4][5].rank, "look") == "5"


def test_freeing_a_field_above_the_limit_misses_no_deadline(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    (stored := Stored(model := Model(State, ""))).do(lambda it: fill(it, 70))
    model.cache.clear()
    model.cache.memory_max, spent = 0, [0.0]
    guard, method = Guard(lambda: sum(spent)), model.methods["run"]
    monkeypatch.setattr(KeptItems, "__del__", lambda _: spent.append(10.0))
    STEPS[:] = [lambda it: len(it.jobs)]
    guard.begin(5.0, "run")
    stored.copy().call(method, method.pack((), {}), guard)
    assert sum(spent) == 10
    assert guard.revoke() is None
