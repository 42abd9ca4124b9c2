"""The part of a replica that answers READONLY reads from its own state, and delivers replies.

A read is answered only from a state that has every write acknowledged more than `lag_max_s` ago.
The replica learns its age by occasional reads through the leader (*probes*): a read index requested
at time t covers every write acknowledged before t. An acknowledged transaction may be only prepared
in that state, so a read also waits for the transactions that have locked its slots.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, TypeAlias

from ringleader.consensus.driver import Driver, Outcome
from ringleader.errors import MisuseError
from ringleader.limits import SHARD_PROBE_S, SHARD_QUEUE_COMMANDS_MAX
from ringleader.runtime.base.replies import ReplyError
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.groups.holds import STALE_LOCKED
from ringleader.runtime.groups.interfaces import CommandMeter, ReplicaClock
from ringleader.runtime.groups.machine import ReplicaMachine
from ringleader.runtime.groups.member import GroupMember
from ringleader.runtime.groups.reads import ReadBudget, stale_error
from ringleader.runtime.groups.routing import PENDING, Origin, ReplyWaiter
from ringleader.runtime.monitor import logs

#: The command was executed, but its reply cannot be delivered.
REPLY_LOST = ReplyError("UNCERTAIN internal error: this command took effect, its reply is lost")

Args: TypeAlias = list[bytes]


@dataclass(slots=True)
class _StaleRead:
    """A READONLY read that waits for a probe or a lock.

    Attributes:
        found: the transactions whose locks it met when the state was first recent enough, or None
            before that. Later ones are within its bound, and could keep it waiting for ever.
        is_locked: whether it waits for a lock, or behind a read that does.
    """

    args: Args
    waiter: Any
    lag_max_s: float
    since_s: float
    origin: Origin | None
    found: set[bytes] | None = None
    is_locked: bool = False


class StaleReader(GroupMember):
    """Answers READONLY reads. It is the base class of `Replica`, which describes the arguments.

    Attributes:
        stale_reads: the number of READONLY reads answered since they were last reported.
        fresh_s: a time such that the state machine has every write that was acknowledged before it.
        stale_read_s, stale_lag_s: when `read_stale` was last called, and with which bound.
        title: the shard's name in errors. The caller replaces it for a database.
        generation: the shard's split counter in the table by which the caller routes commands.
            Change it only after `Replica.drain` has returned True.
    """

    on_refused: Callable[[Any, list[Args], list[ReplyWaiter], list[Origin | None], float], None]

    def __init__(
        self,
        number: int,
        driver: Driver,
        machine: ReplicaMachine,
        clock: ReplicaClock,
        meter: CommandMeter,
        budget: ReadBudget,
    ) -> None:
        super().__init__(number, driver, machine, clock)
        self.meter = meter
        self.generation = 0
        self.title = f"shard {number}"
        self.stale_reads = 0
        self.fresh_s = self.stale_read_s = -1e18
        self.stale_lag_s = 0.0
        self._budget = budget
        #: It is None for a machine without locks, whose `locked` stays empty.
        self._lock_rules: Any = getattr(machine, "lock_rules", None)  # the map has no such field
        self._stale: list[_StaleRead] = []
        #: The connections of the reads in `_stale` that wait for a lock.
        self._locked_readers: set[Origin | None] = set()
        #: The earliest time for another probe, unless the last one is answered.
        self._probe_due_s = 0.0

    @property
    def has_wrong_generation(self) -> bool:
        """Return whether the state machine and the router disagree about a split of this shard.

        The state machine's hash slots are then not those that are routed here, so commands are
        refused.
        """
        return self.generation != self.machine.generation

    # --- replies -------------------------------------------------------------------------------

    def _answer(self, waiters: list[ReplyWaiter], replies: list[Any]) -> None:
        """Deliver each command's reply to its receiver, even if another receiver raises."""
        if len(waiters) != len(replies):
            raise MisuseError(f"{len(replies)} replies for {len(waiters)} commands")
        pairs = zip(waiters, replies, strict=True)
        while True:
            try:
                for waiter, reply in pairs:
                    waiter.resolve(reply)
                return
            except Exception as error:
                self.on_fault(waiter, error)

    def on_fault(self, waiter: ReplyWaiter, error: Exception) -> None:
        """Log that delivering a reply to `waiter` raised, and try to deliver an error instead.

        The exception is a bug, but no reason to stop the replica.
        """
        log = logs.get_logger("ringleader.shard")
        log.error("could not deliver a reply", shard=self.number, exc_info=error)
        with contextlib.suppress(Exception):
            waiter.resolve(REPLY_LOST)

    # --- locks ---------------------------------------------------------------------------------

    def _meets_lock(self, args: Args) -> bool:
        """Return whether a read needs a slot that is locked now. Something must be locked."""
        need = finish(self._lock_rules.finding_need(args))
        return need.reads_all or any(map(self.machine.locked.__contains__, need.slots))

    def _holders_for(self, args: Args) -> set[bytes]:
        """Return the transactions that have locked a slot which a read needs."""
        rules = self._lock_rules
        need = finish(rules.finding_need(args))
        if need.reads_all:
            return set(rules.holders())
        return {holder.name for holder in map(rules.holder, need.slots) if holder is not None}

    def _must_wait(self, read: _StaleRead) -> bool:
        """Return whether a READONLY read must wait for a lock now, and note it if so."""
        if read.found is None:
            read.found = self._holders_for(read.args) if self.machine.locked else set()
        is_behind = read.origin is not None and read.origin in self._locked_readers
        read.is_locked = is_behind or any(self._lock_rules.is_prepared(it) for it in read.found)
        if read.is_locked and read.waiter is not None:
            self._locked_readers.add(read.origin)
        return read.is_locked

    # --- reads ---------------------------------------------------------------------------------

    def read_stale(
        self, args: Args, waiter: ReplyWaiter | None, lag_max_s: float, origin: Origin | None = None
    ) -> Any:
        """Read the local state machine, if it lags the leader by at most `lag_max_s` seconds.

        Returns:
            The reply, or `PENDING` if `waiter` gets it later. The reply is a STALE error if the
                replica cannot show in time that it is recent enough, or a lock stays for that long.
                Without a `waiter`, `PENDING` means that the read cannot be answered now, and is
                dropped.
        """
        now_s = self.stale_read_s = self.clock.now_s()
        self.stale_lag_s = lag_max_s
        age_s = now_s - self.fresh_s
        if age_s + age_s > lag_max_s:
            self._probe(now_s)
            age_s = now_s - self.fresh_s  # a lease answers the probe at once
        is_whole = not self.driver.restoring and not self.driver.defers(self._answer_fresh_reads)
        is_ready = is_whole and not self._budget.is_spent and self.driver.failed is None
        read = None
        if age_s <= lag_max_s and is_ready and not self.has_wrong_generation:
            if self.machine.locked or self._locked_readers:
                read = _StaleRead(args, waiter, lag_max_s, now_s, origin)
            if read is None or not self._must_wait(read):
                self.stale_reads += 1
                return self._read_local(args)
        if waiter is None:
            return PENDING
        read = read or _StaleRead(args, waiter, lag_max_s, now_s, origin)
        if len(self._stale) >= SHARD_QUEUE_COMMANDS_MAX:
            return self._stale_error(read)
        self._stale.append(read)
        return PENDING

    def _read_local(self, args: Args) -> Any:
        """Read the local state machine, hiding keys that have expired by this node's clock."""
        machine, since_s = self.machine, self.clock.now_s()
        reply = machine.read(args, hide_due_ms=self.clock.wall_ms() if machine.expires else None)
        self._budget.charge(self.clock.now_s() - since_s)
        return reply

    def _take_stale(self) -> list[_StaleRead]:
        """Remove and return the waiting reads, to examine them again in order."""
        waiting, self._stale = self._stale, []
        self._locked_readers.clear()
        return waiting

    def _answer_stale(self, read: _StaleRead) -> None:
        """Answer a waiting READONLY read, unless it meets a lock. Refuse it if the shard has been
        split meanwhile."""
        if self.has_wrong_generation:  # the router retries it as an ordinary read
            self.on_refused(self, [read.args], [read.waiter], [Origin(0.0)], self.clock.now_s())
        elif self._must_wait(read):
            self._stale.append(read)
        else:
            self._answer([read.waiter], [self._read_local(read.args)])

    def _probe(self, now_s: float) -> None:
        """Request a read index, to learn up to which time the local state machine is current."""
        if now_s < self._probe_due_s:
            return
        self._probe_due_s = now_s + SHARD_PROBE_S
        asked_s = self.clock.catch_up()
        self.driver.read(lambda outcome: self._on_probe(asked_s, outcome))

    def _on_probe(self, asked_s: float, outcome: Outcome) -> None:
        """Handle the outcome of a read index request that measures how far this replica lags.

        The READONLY reads that wait are answered if the replica is recent enough, and else refused.
        """
        if outcome.kind == "applied" and asked_s > self.fresh_s:
            self.fresh_s = asked_s
            self._probe_due_s = 0.0
        if not self._stale or self.driver.defers(self._answer_fresh_reads):
            return
        now_s = self.clock.now_s()
        for read in self._take_stale():
            if now_s - self.fresh_s > read.lag_max_s or self.failed is not None or self.restoring:
                read.waiter.resolve(self._stale_error(read))
            elif self._budget.is_spent:
                self._stale.append(read)
            else:
                self._answer_stale(read)

    def _answer_fresh_reads(self) -> None:
        """Answer the waiting READONLY reads for which this replica is recent enough.

        They waited only for a lock, or because an entry was half applied, or because reads had used
        up their time in an iteration of the event loop.
        """
        age_s = self.clock.now_s() - self.fresh_s
        for read in self._take_stale():
            if self.failed is None and read.lag_max_s >= age_s and not self._budget.is_spent:
                self._answer_stale(read)
            else:
                self._stale.append(read)

    def _refuse_stale(self, now_s: float, timeout_s: float = math.inf) -> None:
        """Fail the READONLY reads that have waited longer than their allowed lag or `timeout_s`."""
        for read in self._take_stale():
            if now_s - read.since_s > min(read.lag_max_s, timeout_s):
                read.waiter.resolve(self._stale_error(read))
            else:
                self._stale.append(read)
                if read.is_locked:
                    self._locked_readers.add(read.origin)

    def _stale_error(self, read: _StaleRead) -> ReplyError:
        """Count a READONLY read that this replica cannot serve, and return its error."""
        self.meter.commands("stale_read", "refused", 1)
        if read.is_locked:
            return STALE_LOCKED
        age_s = self.clock.now_s() - self.fresh_s
        return stale_error(self.title, self.driver, age_s, read.lag_max_s)
