"""How the leader of the map group changes the map: one edit at a time, in slices."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final, TypeAlias

from ringleader.consensus.driver import Driver, Outcome
from ringleader.runtime.base.scheduler import Steps
from ringleader.runtime.membership.map.changes import difference
from ringleader.runtime.membership.map.cluster_map import ClusterMap, encode
from ringleader.runtime.membership.map.machine import MapMachine

#: Makes a new map of the current one.  It yields about once per ms.
Edit: TypeAlias = Callable[[ClusterMap], Steps[ClusterMap]]
#: Is told whether the map now has the edit.  If not, it may still get it.
Done: TypeAlias = Callable[[bool], None]

SLICES_PER_TURN: Final = 8


def map_of(driver: Driver) -> ClusterMap:
    """What a replica of the map group has applied."""
    assert isinstance(driver.machine, MapMachine)
    return driver.machine.map


class MapEditor:
    """A queue of edits.  `on_commit` is called with each map that they lead to."""

    def __init__(self, driver: Driver, on_commit: Callable[[ClusterMap], None]) -> None:
        self._driver = driver
        self._on_commit = on_commit
        self._edits: deque[tuple[Edit, Done]] = deque()
        self._running: Steps[None] | None = None
        self._is_proposing = False

    @property
    def has_work(self) -> bool:
        """Whether `run` would do something."""
        return self._running is not None or (bool(self._edits) and not self._is_proposing)

    def add(self, edit: Edit, done: Done) -> None:
        """Queue an edit."""
        self._edits.append((edit, done))

    def run(self) -> None:
        """Work for one turn."""
        for _ in range(SLICES_PER_TURN):
            if not self.has_work:
                return
            if self._running is None:
                self._running = self._edit(*self._edits.popleft())
            if next(self._running, True):
                self._running = None

    def _edit(self, edit: Edit, done: Done) -> Steps[None]:
        def decided(outcome: Outcome) -> None:
            self._is_proposing = False
            self._on_commit(map_of(self._driver))
            done(outcome.kind == "applied" and bool(outcome.results[0]))

        old = map_of(self._driver)
        try:
            new = yield from edit(old)
        except Exception:
            done(False)  # one bad edit must not hold up the others
            raise
        if new == old:
            done(True)
        else:
            self._is_proposing = True
            self._driver.propose([encode(difference(old, new))], decided)
