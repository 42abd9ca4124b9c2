# cython: auto_pickle=False
"""Lets GETs read a leader's keys directly, while that is linearizable for any key.

This is the whole path of most GETs, so the module is compiled. A read that it refuses takes
`Replica.read`, which decides for its key alone, and can wait.
"""

from __future__ import annotations

from typing import Any

from ringleader.consensus.constants import LEADER
from ringleader.consensus.driver import Driver
from ringleader.runtime.groups.reads import ReadBudget


class LeasedReader:
    """Gives a batch of reads direct access to the keys of one replica.

    After `check` has returned True, it serves the reads that arrived before the check, from
    connections with no command in flight. That ends when anything else uses the node's replicas.

    Args:
        replica: the `Replica`, whose module imports this one.
    """

    def __init__(self, replica: Any, budget: ReadBudget) -> None:
        self._replica, self._machine, self._budget = replica, replica.machine, budget
        self._driver: Driver = replica.driver
        self._core, self._clock = replica.core, replica.clock

    def check(self, reads_clock: bool = True) -> bool:
        """Return whether reading any key is linearizable now.

        Args:
            reads_clock: may be False if another check has read it since the reads arrived.
        """
        if reads_clock:
            self._clock.catch_up()
        # The role comes first, because asking a quiesced follower's driver would wake it.
        if self._core.role_number != LEADER or not self._driver.reads_now():
            return False
        machine = self._machine
        if machine.locked or self._budget.is_spent:
            return False
        if self._replica.generation != machine.generation:
            return False
        due_ms = machine.next_due_ms
        if due_ms is not None and due_ms <= max(self._replica.time_ms(), machine.now):
            return False
        return machine.getter is not None

    def get(self, key: bytes) -> Any:
        """Return the value of a key, or None."""
        # The getter is not kept, because it would keep the keys that a snapshot has replaced.
        return self._machine.getter(key)

    def count(self, hits: int, misses: int) -> None:
        """Count the reads that have found their key, and those that have not."""
        self._replica.reads += hits + misses
        counts = self._machine.key_counts
        if hits:
            counts.hits += hits
        if misses:
            counts.misses += misses


def leased_reader(replicas: list[Any], number: int, is_first: bool) -> LeasedReader | None:
    """Implement `CommandRouter.leased_reader`, given the node's replica of each shard, or None."""
    replica = replicas[number]
    if replica is None:
        return None
    reader: LeasedReader = replica.reader
    return reader if reader.check(is_first) else None
