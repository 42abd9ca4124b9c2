"""Containers keep their keys and values through each change of a class that the manual allows."""

import json
from dataclasses import field, make_dataclass
from datetime import datetime
from decimal import Decimal
from enum import Enum, Flag, IntEnum, IntFlag, StrEnum
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple

import pytest
from services.objects.test_live_copies import STEPS, State, Stored

from ringleader.replicated import StoredAs, Table, TableQueue, TableSet, command, replicate
from ringleader.services.objects import hashes
from ringleader.services.objects.codec import codec_of
from ringleader.services.objects.keys import KeyIndex
from ringleader.services.objects.models import Catalog
from ringleader.services.objects.rows import HEAD, RowView

VECTORS = Path(__file__).parents[2] / "vectors" / "objects_schemes.json"
X, Y = ("x", int), ("y", int)


def member(cls: Any) -> tuple[Any, Any]:
    return tuple[cls, int], lambda n: (cls.A, n)


def flags(cls: Any) -> tuple[Any, Any]:
    return tuple[cls, int], lambda n: (cls.A | cls.B, n)


def literal(cls: Any) -> tuple[Any, Any]:
    return tuple[Literal[cls.A], int], lambda n: (cls.A, n)


def record(*fields: Any, name: str = "Key", removed: Any = (), **given: Any) -> tuple[Any, Any]:
    cls = make_dataclass(name, fields, frozen=True, namespace={"__removed__": removed})
    return cls, lambda n: cls(x=n, **given)


def named(*fields: Any) -> tuple[Any, Any]:
    cls: Any = NamedTuple("Key", fields)
    return cls, lambda n: cls(x=n, y=-1)


def within(cls: Any) -> tuple[Any, Any]:
    return record(X, ("y", frozenset[cls] | None), y=frozenset([cls.A]))


#: The type of the keys and a function that makes one from a number, before and after each change.
CHANGES = {
    "Enum": (member(Enum("E", "A B")), member(Enum("E", "C B A"))),
    "IntEnum": (member(IntEnum("E", "A B")), member(IntEnum("E", "C A B"))),
    "order of IntEnum": (member(IntEnum("E", "A B")), member(IntEnum("E", "B A"))),
    "StrEnum": (member(StrEnum("E", {"A": "a"})), member(StrEnum("E", {"A": "b"}))),
    "base of enum": (member(Enum("E", "A B")), member(IntEnum("E", "A B"))),
    "alias": (member(Enum("E", {"A": 1})), member(Enum("E", {"B": 1, "A": 1}))),
    "Flag": (flags(Flag("E", "A B")), flags(Flag("E", "B A"))),
    "IntFlag": (flags(IntFlag("E", "A B")), flags(IntFlag("E", "C A B"))),
    "Literal": (literal(IntEnum("E", "A B")), literal(IntEnum("E", "B A"))),
    "enum in record": (within(IntEnum("E", "A B")), within(IntEnum("E", "B A"))),
    "new field": (record(X), record(X, ("y", int, 5))),
    "default": (record(X, ("y", int, 5)), record(X, ("y", int, 6), y=5)),
    "removed field": (record(X, Y, y=1), record(X, removed=("y",))),
    "renamed field": (record(X, Y, y=1), record(X, ("z", Annotated[int, StoredAs("y")]), z=1)),
    "renamed class": (record(X), record(X, name="Other")),
    "order of fields": (named(X, Y), named(Y, X)),
    "kind of record": (named(X, Y), record(X, Y, y=-1)),
    "equality": (record(X, Y, y=1), record(X, ("y", int, field(compare=False)), y=2)),
    "float": ((int, lambda n: 2**60 + 1024 * n + 1), (float, lambda n: 2.0**60 + 1024 * n)),
    "Decimal": ((int, int), (Decimal, Decimal)),
    "None": ((str, str), (str | None, str)),
    "union": ((int, int), (int | str, int)),
}


def shelf_of(kind: Any, is_lazy: bool, **methods: Any) -> Any:
    mapping, members = (Table, TableSet) if is_lazy else (dict, set)
    fields = [
        ("items", mapping[kind, kind], field(default_factory=mapping)),
        ("members", members[kind], field(default_factory=members)),
        ("nested", dict[int, mapping[kind, kind]], field(default_factory=dict)),
        ("line", TableQueue[kind], field(default_factory=TableQueue)),
    ]
    methods |= {"run": State.run, "look": State.look}
    return make_dataclass("Shelf", fields, namespace=methods)


class Restarting(Stored):
    def __init__(self) -> None:
        super().__init__()
        self.outlines: dict[str, bytes] = {}

    def restart(self, cls: type) -> None:
        binding = Catalog(cls).bind(self.outlines, may_lag=False)
        assert not binding.problem
        self.outlines |= binding.news
        self.model = binding.models[""]


def add(shelf: Any, keys: list[Any]) -> None:
    for mapping in (shelf.items, shelf.nested.setdefault(0, {})):
        mapping.update({key: key for key in keys})
    shelf.members.update(keys)
    shelf.line.extend(keys)


def check_change(before: Any, after: Any, count: int, forms: Any, methods: Any = ({}, {})) -> None:
    stored, keys = Restarting(), [*map(after[1], range(count))]

    def check(shelf: Any) -> None:
        for mapping in (shelf.items, shelf.nested[0]):
            assert [*map(mapping.get, keys)] == [*mapping] == keys
        assert all(key in shelf.members for key in keys)
        assert (len(shelf.members), [*shelf.line]) == (len(keys), keys)

    def replace_first(shelf: Any) -> None:
        del shelf.items[keys[0]], shelf.nested[0][keys[0]], shelf.line[0]
        shelf.members.remove(keys.pop(0))
        keys.append(after[1](count))
        add(shelf, keys[-1:])

    stored.restart(shelf_of(before[0], forms[0], **methods[0]))
    stored.do(lambda it: add(it, [*map(before[1], range(count))]))
    stored.restart(shelf_of(after[0], forms[1], **methods[1]))
    stored.do(check, "look")
    stored.do(replace_first)
    stored.restart(shelf_of(after[0], True, **methods[1]))
    stored.do(check)


@pytest.mark.ci
@pytest.mark.daily(every=11)
@pytest.mark.parametrize("count", [10, 100])
@pytest.mark.parametrize("forms", [(True, True), (False, True), (True, False)], ids=str)
@pytest.mark.parametrize("change", CHANGES)
def test_a_change_of_a_type_keeps_all_items(change: str, forms: Any, count: int) -> None:
    check_change(*CHANGES[change], count, forms)


@pytest.mark.soak
@pytest.mark.parametrize("change", CHANGES)
def test_large_containers_keep_their_items_too(change: str) -> None:
    check_change(*CHANGES[change], 100_000 if change == "IntEnum" else 1000, (True, True))


def test_a_change_of_methods_keeps_all_items() -> None:
    def short(self: Any) -> None: ...
    def longer(self: Any, more: int = 0) -> None: ...

    methods = (
        {"a": command(short), "b": command(short)},
        {"a": command(longer), "c": command(short)},
    )
    check_change(record(X), record(X), 100, (True, True), methods)


def test_the_scheme_of_times_has_the_rules_of_their_zones(monkeypatch: pytest.MonkeyPatch) -> None:
    before = codec_of(TableSet[datetime], "x").scheme
    monkeypatch.setattr(hashes, "_zone_rules", lambda: "2099a")
    assert codec_of(TableSet[datetime], "x").scheme != before


# --- damaged tables ------------------------------------------------------------------------------

PAIR, SINGLE = record(X, Y)[0], record(X, removed=("y",))[0]


def show_of(kind: Any) -> Any:
    fields = [("seats", Table[kind, int], field(default_factory=Table))]
    return make_dataclass("Show", fields, namespace={"run": State.run, "look": State.look})


def sell_twice(show: Any, count: int) -> None:
    show.seats.update({PAIR(x, y): y for y in (1, 2) for x in range(count)})


def damaged(count: int) -> Restarting:
    stored = Restarting()
    stored.restart(show_of(PAIR))
    stored.do(lambda it: sell_twice(it, count))
    stored.restart(show_of(SINGLE))
    return stored


@pytest.mark.parametrize("count", [10, 200])
def test_a_damaged_table_has_all_its_items_and_finds_the_last(count: int) -> None:
    def check(show: Any) -> None:
        assert [*show.seats.values()] == [1] * count + [2] * count
        assert [show.seats[key] for key in show.seats] == [2] * len(show.seats) == [2] * 2 * count

    stored = damaged(count)
    for name in ("look", "run", "look"):
        stored.do(check, name)
    stored.do(lambda it: (it.seats.pop(SINGLE(0)), it.seats.move_to_end(SINGLE(1))))
    found = stored.do(lambda it: (it.seats[SINGLE(0)], len(it.seats)), "look")
    assert found == str((1, 2 * count - 1))
    assert [it.duplicates for it in stored.model.cache.damage.values()] == [count - 1]


@pytest.mark.ci
@pytest.mark.parametrize("count", [10, 200])
def test_the_status_names_a_damaged_table_until_it_is_mended(tmp_path: Path, count: int) -> None:
    def run(member: Any, step: Any) -> str:
        STEPS[:] = [step]
        member.get("gala", timeout=120).run()
        return " ".join(it for it in member.status()["warnings"] if "damaged" in it)

    with replicate(show_of(PAIR), directory=tmp_path) as member:
        assert not run(member, lambda it: sell_twice(it, count))
    with replicate(show_of(SINGLE), directory=tmp_path) as member:
        warning = run(member, lambda it: len(it.seats))
        assert f"Show.seats of an object has a damaged table, in which {count} " in warning
        assert warning.endswith("(the object 'gala')")
        run(member, lambda it: setattr(it, "seats", it.seats.copy()))
        values: list[int] = []
        assert not run(member, lambda it: values.extend(it.seats.values()))
        assert values == [2] * count


def schemes() -> dict[str, Any]:
    """Return the scheme of some types, and the head of a damaged table's index."""
    (stored := damaged(40)).do(lambda it: len(it.seats))
    found = {name: codec_of(set[after[0]], "x").scheme for name, (_, after) in CHANGES.items()}
    return {"schemes": found, "head": (stored.rows or {})["seats#", HEAD].hex()}


def test_the_recorded_schemes_are_written_and_read() -> None:
    vectors = json.loads(VECTORS.read_text("utf-8"))
    assert schemes() == vectors
    rows = RowView({("seats#", HEAD): bytes.fromhex(vectors["head"])})
    index = KeyIndex(rows, "seats", vectors["schemes"]["removed field"])
    assert (index.is_usable, index.size, index.duplicates) == (True, 80, 40)
