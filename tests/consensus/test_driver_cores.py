"""A driver calls the package's cores in C, and still honors any other core and any subclass."""

from typing import Any

import pytest

from ringleader.consensus.driver import Driver, Outcome
from ringleader.consensus.raft import Raft
from ringleader.consensus.raft.messages import TimeoutNow
from ringleader.consensus.ready import Ready
from ringleader.sim.comparison.loop import Commands
from ringleader.storage.memory import MemoryStorage


class Nowhere:
    def send(self, messages: Any) -> None:
        raise AssertionError("a group of one sends nothing")


class Wrapped:
    """A core that is no `CoreBase`. It records the names that the driver uses."""

    def __init__(self, core: Raft) -> None:
        self.inner = core
        self.used: set[str] = set()

    def __getattr__(self, name: str) -> Any:
        self.used.add(name)
        return getattr(self.inner, name)


class WithMethods(Raft):
    used: set[str]

    def step(self, message: Any) -> None:
        self.used.add("step")
        super().step(message)

    def ready(self) -> Ready:
        self.used.add("ready")
        return super().ready()


class WithProperty(WithMethods):
    @property
    def has_ready(self) -> bool:
        self.used.add("has_ready")
        return super().has_ready


def started(core: Any) -> Driver:
    return Driver(core, MemoryStorage(), Nowhere(), Commands(), snapshot_bytes=1, keep_entries=0)


def works(driver: Driver) -> None:
    """The only member commits a command, takes a snapshot, and rejects a stranger's message."""
    core: Any = driver.core
    core.campaign()
    driver.pump()
    outcomes: list[Outcome] = []
    driver.propose([b"command"], outcomes.append)
    driver.receive(TimeoutNow(2, 1, core.term))
    assert [(it.kind, it.results) for it in outcomes] == [("applied", [b"command"])]
    assert core.snapshot.index == 2
    assert core.rejected == {"not a member": 1}


@pytest.mark.parametrize("is_replaced", [False, True])
def test_another_core_is_called_by_name(is_replaced: bool) -> None:
    core: Any = Wrapped(Raft(1, [1]))
    driver = started(core.inner if is_replaced else core)
    driver.core = core
    works(driver)
    assert core.used >= {"has_ready", "ready", "step", "log", "last_applied"}


@pytest.mark.parametrize(
    ("kind", "names"),
    [(WithMethods, {"step", "ready"}), (WithProperty, {"step", "ready", "has_ready"})],
)
def test_a_subclass_is_obeyed(kind: type[WithMethods], names: set[str]) -> None:
    core = kind(1, [1])
    core.used = set()
    works(started(core))
    assert core.used == names
