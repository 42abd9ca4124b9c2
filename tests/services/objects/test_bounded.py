"""Only a method that can neither wait nor loop may run on the thread that drives consensus."""

import functools
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from time import sleep
from typing import Any

import pytest
from services.objects.test_rows import switched
from support.object_shard import Item

from ringleader.services.objects.context import now
from ringleader.services.objects.decorators import command, query
from ringleader.services.objects.models import Model

LIMIT = 3
HOOK: Any = None


def logged(function: Any) -> Any:
    @functools.wraps(function)
    def wrapper(self: Any) -> Any:
        return function(self)

    return wrapper


@dataclass
class Plain:
    total: float = 0.0
    seen: dict[str, list[int]] = field(default_factory=dict)

    @command
    def count(self, key: str) -> float:
        if len(self.seen) > LIMIT:
            raise KeyError(f"no room for {key}")
        self.seen.setdefault(key, []).append(1)
        self.total = max(self.total, now())
        return self.total

    @query
    def value(self) -> float:
        return self.total

    @command
    def counts(self, keys: Sequence[str]) -> int:
        return len(keys)

    @command
    def calls_a_hook(self) -> None:
        if HOOK:
            HOOK()

    @command
    def loops(self) -> None:
        while True:
            pass

    @command
    def comprehends(self) -> int:
        return len([key for key in self.seen if key])

    @command
    def sleeps(self) -> None:
        sleep(1)

    @command
    def uses_a_module(self) -> None:
        time.sleep(1)

    @command
    def imports(self) -> None:
        import this  # noqa: F401

    @command
    def calls_itself(self) -> None:
        self.add()

    def add(self) -> None:
        sleep(1)

    @command
    def repeats(self, count: int) -> None:
        self.seen["many"] = [0] * count

    @command
    def takes_a_record(self, item: Item) -> None:
        pass

    @command
    @logged
    def is_wrapped(self) -> None:
        pass


def bounded(cls: type) -> set[str]:
    model = Model(cls, "")
    return {name for name, it in model.methods.items() if it.fingerprint in model.bounded}


@dataclass
class Hooked(Plain):
    def __setattr__(self, name: str, value: Any) -> None:
        object.__setattr__(self, name, value)


@dataclass
class WithRecord(Plain):
    item: Item | None = None


def test_only_straight_code_on_built_in_values_is_bounded() -> None:
    assert bounded(Plain) == {"count", "counts", "value"}
    assert bounded(Hooked) == bounded(WithRecord) == set()


@dataclass
class Shown:
    total: int = 0

    @command
    def show(self) -> str:
        return f"{self}"


@dataclass
class SlowlyShown(Shown):
    def __repr__(self) -> str:
        sleep(1)
        return "late"


@dataclass
class SlowlyCompared(Shown):
    def __eq__(self, other: object) -> bool:
        sleep(1)
        return False


def test_only_the_generated_repr_and_eq_are_harmless() -> None:
    assert bounded(Shown) == {"show"}
    assert bounded(SlowlyShown) == bounded(SlowlyCompared) == set()


@pytest.mark.parametrize(
    ("name", "arguments", "is_quick"),
    [("é", b"", True), ("new", b"", True), ("é", bytes(5000), False), ("", b"", False)],
)
def test_a_quick_call_has_a_small_object_and_small_arguments(
    name: str, arguments: bytes, is_quick: bool
) -> None:
    machine = switched().leader
    assert machine.rows is not None
    machine.rows.apply([("", "", False, {("items", 99): bytes(5000)})])
    model = machine.binding.models[""]
    fingerprint = model.methods["reset"].fingerprint
    assert not machine.is_quick(fingerprint, name, arguments)
    model.bounded.add(fingerprint)
    assert machine.is_quick(fingerprint, name, arguments) == is_quick
