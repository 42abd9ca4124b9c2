"""A mutable class attribute without an annotation may be read, and no change of it is silent."""

from array import array
from collections import deque
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import pytest

from ringleader.replicated import StateError, command, query, replicate


def site_with(table: Any, *, is_nested: bool, replays: bool = False) -> tuple[Any, Any]:
    """Return a replicated class, and the class that has the attribute."""

    @dataclass
    class User:
        name: str = ""

    @dataclass
    class Site:
        user: User = field(default_factory=User)
        total: int = 0

        @command
        def add(self) -> int:
            self.total += int(owner.table[-2])
            return self.total

        @command
        def change(self) -> None:
            self.total += 100
            owner.table[len(table) // 2] = 9

        @query
        def middle(self) -> int:
            return int(owner.table[len(table) // 2])

    owner: Any = User if is_nested else Site
    Site.__annotations__["user"], owner.table = User, table
    if replays:
        Site.__replay__ = True  # type: ignore[attr-defined]
    return Site, owner


@pytest.mark.ci
@pytest.mark.parametrize(
    ("table", "is_nested"),
    [
        (deque([1, 1, 1, 1, 1]), False),
        (array("i", [1] * 5), False),
        (np.ones(5000), False),
        ([1, 1, 1, 1, 1], True),
    ],
)
def test_a_command_may_read_it_and_is_undone_if_it_changes_it(table: Any, is_nested: bool) -> None:
    cls, owner = site_with(table, is_nested=is_nested)
    with replicate(cls) as member:
        site = member.get()
        assert site.add() == 1
        for _ in range(2):
            with pytest.raises(StateError, match=rf"{owner.__name__}\.table has no annotation"):
                site.change()
        assert site.middle() == 1
        owner.table[-2] = 3  # the program itself may fill its table
        assert site.add() == 4
        assert member.status()["warnings"] == []


@pytest.mark.parametrize("is_nested", [False, True])
def test_a_replayed_class_gets_a_warning(is_nested: bool) -> None:
    cls, owner = site_with(deque([1, 1]), is_nested=is_nested, replays=True)
    with replicate(cls) as member:
        assert member.get().add() == 1
        assert f"{owner.__name__}.table has no annotation" in str(member.status()["warnings"])


def test_a_command_may_change_a_private_cache() -> None:
    @dataclass
    class Squares:
        total: int = 0
        _recent = deque[int](maxlen=2)  # noqa: RUF012 (an annotation would make it a field)

        @command
        def add(self, number: int) -> int:
            self._recent.append(number)
            self.total += number**2
            return self.total

    with replicate(Squares) as member:
        assert [member.get().add(it) for it in (1, 2)] == [1, 5]
        assert ([*Squares._recent], member.status()["warnings"]) == ([1, 2], [])
