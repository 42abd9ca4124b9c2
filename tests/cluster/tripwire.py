"""`ringleader`, with traps in the steps of a move: python -P tripwire.py FOLDER ARGUMENTS...

Most steps last a few ms, so no observer could hit them.  Here the node that carries a step out
sends the signal itself, from within its loop, just after it has checked that the step is under way.

In FOLDER:
    armed       a list of `Trap`, from the test.  The node that deletes it springs one.
                Without it, moves go on but none begins: most would pass while a victim restarts.
    sprung      `Hit`, from that node.
    NAME.node   `Seat`, from each node.
"""

import asyncio
import os
import random
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from ringleader.cli import main
from ringleader.runtime.membership.agent import Agent
from ringleader.runtime.membership.map.cluster_map import (
    MAP_GROUP,
    ClusterMap,
    GroupDescriptor,
    Move,
    MoveStep,
)
from ringleader.runtime.membership.map.editor import map_of
from ringleader.runtime.membership.moves.coordinator import Coordinator
from ringleader.runtime.membership.moves.leader import MoveExecutor, leads
from ringleader.runtime.membership.moves.local_replicas import LocalReplicas

ROLES = ("coordinator", "source", "target", "leader")
#: A little after a step has begun, its messages and writes are on their way.
LATE_S = (0.0, 0.001, 0.003)


class Trap(NamedTuple):
    step: MoveStep
    role: str
    signal: int


class Hit(NamedTuple):
    trap: Trap
    victim: str
    group: int
    move: Move


class Seat(NamedTuple):
    """`terms` has the groups that the node leads."""

    pid: int
    terms: dict[int, int]


def write(path: Path, what: object) -> None:
    new = path.with_name(f"{os.getpid()}.new")
    new.write_bytes(msgspec.json.encode(what))
    new.replace(path)


def read(path: Path, kind: Any) -> Any:
    """None if there is no such file."""
    with suppress(FileNotFoundError):
        return msgspec.json.decode(path.read_bytes(), type=kind)
    return None


class Wire:
    """Each public method runs after the product's method whose arguments it takes."""

    agent: Agent

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._seat: Seat | None = None
        #: The last move of each group.
        self._moves: dict[int, Move] = {}

    def started(self, agent: Agent) -> None:
        self.agent = agent

    def ticked(self, agent: Agent) -> None:
        drivers: dict[int, Any] = agent.replicas.drivers
        seat = Seat(os.getpid(), {n: each.core.term for n, each in drivers.items() if leads(each)})
        if seat != self._seat:
            self._seat = seat
            write(self._folder / f"{agent.host.name}.node", seat)

    def used(self, replicas: LocalReplicas, map: ClusterMap) -> None:
        self._moves |= {group.number: move for group, move in map.moves()}

    def made(self, replicas: LocalReplicas, make: Any) -> None:
        def is_making() -> bool:
            return make.group in replicas.held and make.group not in replicas.drivers

        if move := self._moves.get(make.group):
            self._during(MoveStep.MAKE, make.group, move, is_making)

    def acted(self, member: MoveExecutor, driver: Any, due: Any, work: Any) -> None:
        (number,) = (n for n, each in self.agent.replicas.drivers.items() if each is driver)
        core, target = driver.core, work.move.target and work.move.target.member

        def is_copying() -> bool:
            copied, total = core.copying(target) or (0, 0)
            return 0 < copied < total

        under_way = {
            MoveStep.LEARN: lambda: core.is_changing,
            MoveStep.COPY: is_copying,
            MoveStep.CATCH_UP: lambda: target in core.membership.learners and not core.is_changing,
            MoveStep.LEAD: lambda: core.transferee is not None,
            MoveStep.SWAP: lambda: core.is_changing,
        }
        if holds := under_way.get(due.step):
            self._during(due.step, number, work.move, lambda: leads(driver) and holds())

    def recorded(
        self, boss: Coordinator, map: ClusterMap, group: GroupDescriptor, move: Move, _: Any
    ) -> None:
        def is_unrouted() -> bool:
            return map_of(boss.driver).groups[group.number].move == move

        seen = boss.progress.tracks[group.number].seen
        if seen and seen.step == MoveStep.ROUTE:
            self._during(MoveStep.ROUTE, group.number, move, is_unrouted)

    def dropped(self, replicas: LocalReplicas, number: int) -> None:
        move = self._moves.get(number)
        if move and move.source and move.source.node == replicas.host.name:
            self._during(MoveStep.DELETE, number, move, lambda: number in replicas.held)

    def _during(self, step: MoveStep, number: int, move: Move, holds: Callable[[], bool]) -> None:
        if late_s := random.choice(LATE_S):
            asyncio.get_running_loop().call_later(late_s, self._spring, step, number, move, holds)
        else:
            self._spring(step, number, move, holds)

    def _spring(self, step: MoveStep, number: int, move: Move, holds: Callable[[], bool]) -> None:
        traps = [it for it in read(self._folder / "armed", list[Trap]) or () if it.step == step]
        if move.undo or not traps:
            return
        self.ticked(self.agent)
        seats = {path.stem: read(path, Seat) for path in self._folder.glob("*.node")}

        def leader(group: int) -> str | None:
            terms = {name: it.terms[group] for name, it in seats.items() if group in it.terms}
            return max(terms, key=terms.__getitem__, default=None)

        cast = {
            "coordinator": leader(MAP_GROUP),
            "source": move.source and move.source.node,
            "target": move.target and move.target.node,
            "leader": leader(number),
        }
        for trap in traps:
            if (victim := cast[trap.role]) in seats and holds():
                with suppress(FileNotFoundError):  # another node was faster
                    (self._folder / "armed").unlink()
                    write(self._folder / "sprung", Hit(trap, victim, number, move))
                    os.kill(seats[victim].pid, trap.signal)
                return


def _after(owner: type, name: str, then: Callable[..., None]) -> None:
    method = getattr(owner, name)

    def wrapped(*args: Any) -> Any:
        result = method(*args)
        then(*args)
        return result

    setattr(owner, name, wrapped)


if __name__ == "__main__":
    folder = Path(sys.argv.pop(1))
    wire, begun = Wire(folder), Coordinator._begun
    Coordinator._begun = lambda boss, map, moves: begun(
        boss, map, moves if (folder / "armed").exists() else []
    )
    _after(Agent, "start", wire.started)
    _after(Agent, "tick", wire.ticked)
    _after(LocalReplicas, "use", wire.used)
    _after(LocalReplicas, "create", wire.made)
    _after(MoveExecutor, "_act", wire.acted)
    _after(Coordinator, "_recorded", wire.recorded)
    _after(LocalReplicas, "_drop", wire.dropped)
    main()
