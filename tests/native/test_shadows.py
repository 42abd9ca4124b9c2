"""Both implementations find every change of a value, and every further reference to its parts."""

import gc
import sys
import weakref
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from http import HTTPStatus
from ipaddress import ip_address, ip_network
from pathlib import PurePath
from types import ModuleType
from typing import Any, NamedTuple
from uuid import uuid4

import msgspec
import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringleader import HashRing
from ringleader._native import shadows as native
from ringleader._reference import shadows as reference
from ringleader.services.objects.containers import Table
from ringleader.services.objects.layouts import LAYOUTS


@pytest.fixture(params=["native", "reference"])
def shadows(request: pytest.FixtureRequest) -> ModuleType:
    return {"native": native, "reference": reference}[request.param]


@dataclass
class Job:
    rank: int = 1000
    notes: list[str] = field(default_factory=list)


@dataclass
class OtherJob(Job):
    pass


@dataclass(frozen=True, slots=True)
class Point:
    x: int = 1


class Struct(msgspec.Struct, gc=False):
    x: int = 1


def model() -> Any:
    """The wheels and the other platforms run this folder without pydantic."""
    return pytest.importorskip("pydantic").create_model("Model", x=(int, 1))()


class Pair(NamedTuple):
    name: str
    job: Job | None


def rename(job: Job) -> None:
    vars(job)["other"] = vars(job).pop("notes")


CHANGES = [
    (Job, lambda it: setattr(it, "rank", 2)),
    (Job, lambda it: setattr(it, "rank", 1000.0)),
    (Job, lambda it: it.notes.append("a")),
    (Job, lambda it: setattr(it, "__dict__", dict(vars(it), rank=3))),
    (Job, lambda it: setattr(it, "__class__", OtherJob)),
    (Job, rename),
    (Point, lambda it: object.__setattr__(it, "x", True)),
    (Point, lambda it: object.__delattr__(it, "x")),
    (Struct, lambda it: msgspec.structs.force_setattr(it, "x", 2)),
    (model, lambda it: setattr(it, "x", 1)),  # it counts as set from now on
    (lambda: Pair("a", Job()), lambda it: it.job.notes.append("a")),
    (lambda: frozenset([Point()]), lambda it: object.__setattr__(*it, "x", 2)),
    (lambda: {1: 2, 3: 4}, lambda it: it.update({1: it.pop(1)})),
    (lambda: {1: 0.0}, lambda it: dict.update(it, {1: -0.0})),
    (lambda: [1, 2], lambda it: it.reverse()),
    (lambda: [1, 2], lambda it: it.pop()),
    (lambda: {1, 2}, lambda it: it.symmetric_difference_update({2, 3})),
    (lambda: deque([1, 2], 500), lambda it: it.rotate()),
    (lambda: deque([1, 2], 500), lambda it: it.__init__([1, 2], 501)),
    (lambda: Counter("ab"), lambda it: it.update("a")),
    (lambda: defaultdict(list), lambda it: setattr(it, "default_factory", None)),
    (lambda: OrderedDict(a=1, b=2), lambda it: it.move_to_end("a")),
    (lambda: bytearray(3), lambda it: memoryview(it).__setitem__(1, 1)),
    (lambda: np.zeros(4), lambda it: it[1:].fill(1)),
    (lambda: np.zeros(4), lambda it: it.setflags(write=False)),
    (lambda: HashRing(["a"]), lambda it: it.add_node("b")),
]


@pytest.mark.parametrize(("make", "change"), CHANGES)
def test_a_change_is_found_at_any_depth(shadows: ModuleType, make: Any, change: Any) -> None:
    values = [make(), {"key": [(make(),)]}, make()]
    taken = shadows.take(values, LAYOUTS)
    assert shadows.changed(taken, 1) == shadows.changed(taken, 0) == []
    change(values[0])
    change(values[1]["key"][0][0])
    assert shadows.changed(taken, 1) == shadows.changed(taken, 0) == [0, 1]


@pytest.mark.parametrize(
    "hold",
    [lambda it: it, lambda it: it.job, lambda it: vars(it.job), lambda it: weakref.ref(it.job)],
)
def test_a_further_reference_is_found(shadows: ModuleType, hold: Any) -> None:
    values = [Pair("a", Job()), Pair("b", Job())]
    taken, held = shadows.take(values, LAYOUTS), [hold(values[1])]
    assert (shadows.changed(taken, 1), shadows.changed(taken, 0)) == ([1], [])
    held.clear()
    assert (shadows.changed(taken, 1), shadows.changed(taken, 2)) == ([], [0, 1])


def test_some_values_need_no_shadow_and_others_can_have_none(shadows: ModuleType) -> None:
    values = [1, "a", (1, (2.0, None)), Pair("a", None), [object.__new__(Point)], [Table()]]
    taken = shadows.take(values, LAYOUTS)
    assert taken[:5] == [None, None, None, None, False]
    assert shadows.changed(taken, 0) == [4, 5]


def test_a_shadow_leaves_no_reference_behind(shadows: ModuleType) -> None:
    text = str(10**30)
    before = sys.getrefcount(text)
    values = [Job(1, [text]), (text, (text,)), [text, object.__new__(Point)]]
    shadows.changed(shadows.take(values, LAYOUTS), 1)
    with pytest.raises(KeyError):
        shadows.take([[text, set()]], {list: ()})
    del values
    gc.collect()
    assert sys.getrefcount(text) == before


def test_an_untracked_list_keeps_its_values_through_a_collection(shadows: ModuleType) -> None:
    (column := shadows.set_tracked([], False)).append(Job(1, ["a"]))
    job = weakref.ref(column[0])
    gc.collect()
    assert (column, gc.is_tracked(column)) == ([Job(1, ["a"])], shadows is reference)
    del column
    assert job() is None
    with pytest.raises(TypeError, match="not function"):
        shadows.set_tracked(rename, False)


@pytest.mark.parametrize(("make", "change"), CHANGES)
def test_the_collector_visits_no_value_while_it_has_a_shadow(make: Any, change: Any) -> None:
    value = make()
    was_tracked, taken = gc.is_tracked(value), native.take([value, [value]], LAYOUTS)
    assert not gc.is_tracked(value)
    change(value)
    gc.collect()
    del taken
    assert gc.is_tracked(value) >= was_tracked


def test_only_what_can_be_in_no_cycle_stays_untracked() -> None:
    atoms = [uuid4(), ip_address("::1"), PurePath("a"), Pair("a", None), frozenset([uuid4()])]
    others = [rename, Job, HTTPStatus.OK]
    native.take([[*atoms, *others]], LAYOUTS)
    assert [*map(gc.is_tracked, atoms + others)] == [False] * len(atoms) + [True] * len(others)


@pytest.mark.parametrize("text", ["10.0.0.0/31", "2001:db8::/127"])
def test_a_network_that_refers_to_itself_is_freed(text: str) -> None:
    values = [ip_network(text)]
    network = weakref.ref(values[0])
    native.take(values, LAYOUTS)
    del values
    gc.collect()
    assert network() is None


#: Equal objects that are not the same.
POOL = [str(1000 + at % 8) for at in range(12)]
picks = st.lists(st.sampled_from(POOL), max_size=12)
distinct = st.lists(st.sampled_from(POOL), max_size=8, unique=True)


@given(picks, picks, st.integers(-14, 14))
def test_the_changes_of_lists(now: list[str], old: list[str], shift: int) -> None:
    assert native.list_changes(now, old, shift) == reference.list_changes(now, old, shift)


@given(distinct, distinct, st.integers(0, 3), st.sampled_from([dict, OrderedDict]), st.randoms())
def test_the_changes_of_dicts_and_sets_lead_from_the_old_items_to_the_new(
    now: list[str], keys: list[str], skip: int, kind: Any, random: Any
) -> None:
    mapping = kind((key, random.choice(POOL[:2])) for key in now)
    values = [random.choice(POOL[:2]) for _ in keys]
    gone, replaced, added = found = native.dict_changes(mapping, keys, values, skip)
    assert found == reference.dict_changes(mapping, keys, values, skip)
    left = dict(enumerate(values)) | dict(replaced)
    kept = [(keys[at], value) for at, value in left.items() if at not in gone]
    assert added[:skip] + kept + added[skip:] == [*mapping.items()]
    gone, members = found_in_set = native.set_changes(now, keys)
    assert found_in_set == reference.set_changes(now, keys)
    assert {*map(id, members), *(id(it) for at, it in enumerate(keys) if at not in gone)} == {
        *map(id, now)
    }


def test_a_shadow_outlives_the_entry_of_its_layout(shadows: ModuleType) -> None:
    """Two threads that meet a class at once each make a layout, and the mapping keeps only one."""

    def layout(value: bytearray) -> tuple[bytes]:
        return (bytes(value),)

    value, layouts, alive = bytearray(b"old"), {bytearray: layout}, weakref.ref(layout)
    found = shadows.take([value], layouts)
    del layout, layouts[bytearray]
    assert alive() is not None
    assert shadows.changed(found, 0) == []
    value[:] = b"new"
    assert shadows.changed(found, 0) == [0]
    del found
    assert alive() is None


def test_a_shadow_holds_only_the_pointers_of_a_border(shadows: ModuleType) -> None:
    values = [[{1: Job()}]]
    borders = {id(values[0][0]): 0, 0: 0}
    found = shadows.take(values, LAYOUTS, borders)
    values[0][0][1].notes.append("beyond the border")
    assert (shadows.changed(found, 1), borders) == ([], {0: 0})
    values[0][0][1] = Job()
    assert shadows.changed(found, 1) == [0]


def test_a_shadow_tells_the_former_parts_of_what_has_changed(shadows: ModuleType) -> None:
    value: list[Any] = [first := [1], second := {"key": 2}]
    [shadow] = shadows.take([value], LAYOUTS)
    second["key"] = value.pop(0)
    found = shadows.nodes(shadow)
    assert [id(node[0]) for node in found] == [id(value), id(first), id(second)]
    assert [node[1:] for node in found] == [
        (list, [first, second]),
        (list, None),
        (dict, ["key", 2]),
    ]
    with pytest.raises(TypeError):
        shadows.nodes(None)


def test_a_flat_shadow_accepts_a_cycle_and_hides_nothing(shadows: ModuleType) -> None:
    value: list[Any] = ["text", job := Job()]
    value.append(value)
    shadow, inner = shadows.take_flat(value, LAYOUTS)
    assert [*map(id, inner)] == [id(job), id(value)]
    job.rank = 0
    assert (shadows.changed([shadow], 0), gc.is_tracked(value)) == ([], True)
    value.pop()
    assert shadows.changed([shadow], 0) == [0]
    assert shadows.take_flat("text", LAYOUTS) == (None, [])
