"""No public class leaves a loop to Python's fallback, which asks for the items 0, 1, 2 and so on.

For a class whose keys are no positions, that gives wrong items without an error, or never ends.
"""

from collections.abc import Iterator, Sequence
from importlib import import_module

import pytest

from ringleader import HashRing
from ringleader.placement import JumpHash, Maglev

MODULES = (
    *("availability", "consensus", "consensus.raft", "consensus.raft.groups", "consensus.paxos"),
    *("live", "locks", "locks.aio", "placement", "replicated"),
)


def subscriptable() -> Iterator[type]:
    for name in MODULES:
        module = import_module(f"ringleader.{name}")
        for each in (getattr(module, it) for it in getattr(module, "__all__", dir(module))):
            is_ours = isinstance(each, type) and each.__module__.startswith("ringleader")
            if is_ours and defines(each, "__getitem__") and not vars(each).get("_is_protocol"):
                yield each


def defines(cls: type, method: str) -> bool:
    return any(method in vars(base) for base in cls.__mro__)


def test_a_class_with_keys_defines_or_refuses_its_loops() -> None:
    classes = {cls for cls in subscriptable() if not issubclass(cls, Sequence)}
    assert len(classes) > 15
    assert [cls for cls in classes if not defines(cls, "__iter__")] == []
    sized = [cls for cls in classes if defines(cls, "__len__")]
    assert [cls for cls in sized if not defines(cls, "__reversed__")] == []


@pytest.mark.parametrize("algorithm", [HashRing, JumpHash, Maglev])
def test_a_locator_gives_its_names_in_both_directions(algorithm: type[HashRing]) -> None:
    locator = algorithm(["a", "b", "c", "d"])
    for each in locator, locator.snapshot():
        assert list(each) == list(reversed(each))[::-1] == ["a", "b", "c", "d"]
