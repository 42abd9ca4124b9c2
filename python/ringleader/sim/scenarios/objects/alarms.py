"""The simulator's scenario of alarms, in objects that are large enough to have indexes.

Callers set, move and cancel alarms, and some commands are undone or stopped on the way. Each object
also notes in its own fields what should ring. These checks are numbered as in `sim.checker`:

     5  after each entry and each restore, the stored alarms are those that the fields expect
    12  after all faults are healed, every alarm rings
    15  an alarm takes effect once, not before its time, and not after it was cancelled or moved
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import Any, Final

from ringleader.consensus.membership import NodeId
from ringleader.services.objects.alarms import cancel_alarm, set_alarm
from ringleader.services.objects.caller import Call
from ringleader.services.objects.context import now
from ringleader.services.objects.copies import LiveCopy
from ringleader.services.objects.decorators import command
from ringleader.services.objects.machine import ObjectMachine
from ringleader.services.objects.models import Catalog
from ringleader.services.objects.rows import RowView, owner_of
from ringleader.sim.linearizability import Operation
from ringleader.sim.scenarios.objects.group import Caller, NodeMachine, ObjectWorkload
from ringleader.sim.workload import Client, Workload
from ringleader.sim.world import World

NAMES: Final = ("", "a")
KEYS: Final = 12
#: A caller with this many pending calls makes no more.
PENDING_MAX: Final = 6


@dataclass
class Bell:
    """Rings tickets, and notes each ring that should not have happened.

    Attributes:
        waiting: the ticket and the time of each alarm, by key.
    """

    waiting: dict[str, tuple[str, float]] = field(default_factory=dict)
    rings: Counter[str] = field(default_factory=Counter)
    faults: list[str] = field(default_factory=list)

    @command
    def plan(self, key: str, ticket: str, seconds: float) -> None:
        """Set or move an alarm."""
        self.waiting[key] = ticket, now() + seconds
        set_alarm(key, now() + seconds, self.ring, key, ticket)

    @command
    def cancel(self, key: str, ticket: str, seconds: float) -> None:
        """Cancel an alarm."""
        self.waiting.pop(key, None)
        cancel_alarm(key)

    @command(atomic=True)
    def waver(self, key: str, ticket: str, seconds: float) -> None:
        """Set an alarm, and have that undone."""
        self.plan(key, ticket, seconds)
        raise ValueError(ticket)

    @command
    def ring(self, key: str, ticket: str) -> None:
        """Count a ticket. Some tickets set their own alarm again, and some raise."""
        expected, due = self.waiting.pop(key, (None, 0.0))
        self.rings[ticket] += 1
        if expected != ticket or self.rings[ticket] > 1 or now() < due - 1e-6:
            self.faults.append(f"{ticket} rings at {now()} in place of {expected} at {due}")
        if ticket.endswith("0"):
            self.plan(key, ticket + "+", 0.0)
        if ticket.endswith("1"):
            raise ValueError(ticket)


@cache
def _catalog() -> Catalog:
    return Catalog(Bell)


class AlarmScenario:
    """Tells the simulator to replicate bells, and to set their alarms through client sessions."""

    plain = True
    block_bytes_min = 8000

    def machine(self, cluster: World, node: NodeId) -> NodeMachine:
        """Return a new, empty machine for a simulated node."""
        machine = ObjectMachine(_catalog(), may_switch=lambda: True, has_level_7=lambda: True)
        return BellMachine(cluster, node, machine)

    def workload(self, cluster: World, seed: int, **sizes: int) -> Workload:
        """Return the simulated callers."""
        return BellWorkload(cluster, seed, **sizes)

    def problem(self, history: Sequence[Operation]) -> str:
        """Return "", because the objects themselves hold the history."""
        return ""


def _bells(machine: ObjectMachine) -> dict[str, Bell]:
    stored = {} if machine.rows is None else machine.rows.tables.get("", {})
    model = _catalog().versions[""][-1]
    return {name: LiveCopy(model, name, RowView(it)).instance() for name, it in stored.items()}


class BellMachine(NodeMachine):
    """One node's machine, which is checked after every restore, and after each new entry."""

    def apply_batch(self, index: int, payload: bytes) -> Any:
        """Apply an entry, and check the alarms if no other node has applied it yet."""
        replies, workload = super().apply_batch(index, payload), self.cluster.workload
        assert isinstance(workload, BellWorkload)
        if index > workload.checked_index:
            workload.checked_index = index
            self.check_restored()
        return replies

    def check_restored(self) -> None:
        """Check that no alarm has rung wrongly, and that the right ones wait."""
        rows, checker, expected = self.machine.rows, self.cluster.checker, set()
        for name, bell in _bells(self.machine).items():
            for fault in bell.faults:
                checker.violate(15, self.node, f"in the object {name!r}, {fault}")
            expected |= {(owner_of("", name), key) for key in bell.waiting}
        stored = [] if rows is None else [it[1:] for it in rows.schedule.due(2**62, 2**31)]
        if sorted(stored) != sorted(expected):
            checker.violate(5, self.node, f"has the alarms {stored} in place of {sorted(expected)}")


class BellClient(Client):
    """A process that sets and cancels alarms."""

    workload: BellWorkload

    def __init__(self, workload: BellWorkload, number: int, seed: int) -> None:
        super().__init__(workload, number, seed)
        self.caller = Caller(workload, self.rng)

    def begin(self, _: None = None) -> None:
        """Make one random call, and schedule the next."""
        if self.stopped:
            return
        rng, cluster = self.rng, self.cluster
        is_healed = self.clock.now_us > cluster.until_us
        if self.caller.session.pending < (1 if is_healed else PENDING_MAX):
            self.serial += 1
            method = _catalog().newest.methods[rng.choice(["plan"] * 6 + ["cancel", "waver"])]
            seconds = 0.0 if is_healed else rng.random() ** 3 * 4 * cluster.election_us / 1e6
            key, ticket = str(rng.randrange(KEYS)), f"{self.number}.{self.serial}"
            arguments = method.pack((key, ticket, seconds), {})
            self.caller.submit([Call(method, rng.choice(NAMES), arguments, math.inf, self._done)])
        self.clock.after(rng.randrange(1, 8 * self.workload.think_us), self.begin)

    def _done(self, call: Call) -> None:
        self.answered += 1


class BellWorkload(ObjectWorkload):
    """Runs the callers, and at the end waits for all alarms.

    Attributes:
        checked_index: the last entry after which a machine was checked.
    """

    stopped_rate = 0.02
    checked_index = 0

    def client(self, number: int, seed: int) -> Client:
        """Create the simulated process with this number."""
        return BellClient(self, number, seed)

    def _newest(self) -> ObjectMachine:
        machines = [self.machine(node) for node in self.cluster.nodes.values() if node.up]
        return max(machines, key=lambda machine: machine.index)

    def _is_waiting(self) -> bool:
        rows = self._newest().rows
        return bool(rows and rows.schedule) or any(
            isinstance(it, BellClient) and it.caller.session.pending for it in self.clients
        )

    def stop(self) -> None:
        """Let the calls end, and then move the clocks past the time of every alarm."""
        super().stop()
        cluster = self.cluster
        bound_us = cluster.clock.now_us + 200 * cluster.election_us
        while self._is_waiting() and cluster.clock.now_us < bound_us:
            cluster.clock.run(cluster.clock.now_us + cluster.election_us)
            for replica in self.replicas.values():
                behind_ms = replica.machine.now - replica.clock.wall_ms()
                replica.clock_offset_ms = max(0, behind_ms) + 60_000

    def close(self, applied: Mapping[bytes, tuple[Any, int]]) -> Sequence[Operation]:
        """Check that every alarm has rung. No history is left to check."""
        checker = self.cluster.checker
        if self._is_waiting():
            checker.violate(12, None, "a call or an alarm still waits")
        for bell in _bells(self._newest()).values():
            checker.coverage["alarms"] += bell.rings.total()
        return []
