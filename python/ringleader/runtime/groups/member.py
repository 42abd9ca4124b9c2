"""The part of a replica that handles no commands: its role, leadership, disk, log and time.

A leader stamps each batch with its wall clock. After a leader with a fast clock, the machine's time
may be ahead of the new leader's clock. Time then continues from the machine's time, slowed by
`CLOCK_SLEW`, until the wall clock has caught up (`GroupMember.time_ms`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from ringleader.consensus.constants import LEADER
from ringleader.consensus.driver import Driver, Outcome
from ringleader.consensus.membership import NodeId
from ringleader.consensus.message import Message
from ringleader.limits import (
    CLOCK_SLEW,
    SHARD_KEEP_BYTES,
    SHARD_KEEP_ENTRIES,
    SHARD_SNAPSHOT_BYTES_MIN,
    SHARD_SNAPSHOT_DIVISOR,
)
from ringleader.runtime.datadir.replica_ids import node_of
from ringleader.runtime.groups import transferee
from ringleader.runtime.groups.interfaces import (
    ReplicaClock,
    ReplicaStatus,
)
from ringleader.runtime.groups.machine import ReplicaMachine


class GroupMember:
    """Reports and controls one node's membership in a consensus group.

    It is the base class of `Replica`, which adds the execution of commands.

    Attributes:
        number: the group's number, which is the same on all nodes.
        driver: the consensus driver, which applies the log to `machine`.
        core: the driver's Raft or Multi-Paxos core.
        stall: the range of ticks during which this process last stood still for long, unless the
            core has allowed for that itself. They do not count as silence of the disk.
    """

    def __init__(
        self, number: int, driver: Driver, machine: ReplicaMachine, clock: ReplicaClock
    ) -> None:
        self.number = number
        self.driver = driver
        self.core: Any = driver.core
        self.machine = machine
        self.clock = clock
        self.stall = range(0)
        #: The leader's member id at the last call of `leader`, and that member's node.
        self._led_by: NodeId | None = None
        self._leader: NodeId | None = None
        #: A time of the machine, and `now_s` at that moment. Used while the wall clock is behind.
        self._reached_ms = 0
        self._reached_s = 0.0

    # --- state ---------------------------------------------------------------------------------

    @property
    def is_voter(self) -> bool:
        """Return whether this replica is a voting member of its group."""
        return bool(self.core.membership.is_voter(self.core.id))

    @property
    def leads(self) -> bool:
        """Return whether this replica believes that it is the group's leader."""
        return bool(self.core.role_number == LEADER)

    @property
    def leader(self) -> NodeId | None:
        """Return the node of the leader that this replica knows, or None."""
        leader: NodeId | None = self.core.leader
        if leader is not self._led_by:  # cached, because every forwarded command asks
            self._led_by = leader
            self._leader = node_of(leader) if isinstance(leader, str) else leader
        return self._leader

    @property
    def term(self) -> int:
        """Return the current Raft term or Paxos ballot."""
        return int(self.core.term)

    @property
    def failed(self) -> BaseException | None:
        """Return the error that stopped this replica, or None."""
        return self.driver.failed

    @property
    def restoring(self) -> bool:
        """Return whether the state machine holds only part of a snapshot, and must not be read."""
        return self.driver.restoring

    @property
    def last_index(self) -> int:
        """Return the index of the last entry in this replica's log."""
        return int(self.core.log.last)

    @property
    def applied_index(self) -> int:
        """Return the index of the last entry that the state machine has applied."""
        return int(self.core.last_applied)

    def leased_index(self) -> int:
        """Return the commit index if this replica leads with a lease now, or else 0.

        A quiesced group stays quiesced.
        """
        self.clock.catch_up()
        if not self.leads:
            return 0
        self.driver.wake()  # a quiesced leader only updates its lease
        return int(self.core.commit) if self.failed is None and self.core.has_lease else 0

    def limit_lease(self, ticks: int) -> None:
        """Let this replica's leases last at most `ticks`, and never longer than configured."""
        self.core.limit_lease(ticks)

    def status(self) -> ReplicaStatus:
        """Return this replica's role, term, log indexes and lease, and its followers' lag."""
        core, last = self.core, self.last_index
        held = self.match_indexes() if self.leads else {}
        return ReplicaStatus(
            role=core.role,
            term=core.term,
            commit=core.commit,
            applied=core.last_applied,
            lag={name: max(0, last - index) for name, index in held.items()},
            has_lease=bool(core.has_lease),
        )

    @property
    def is_backpressured(self) -> bool:
        """Return whether too many uncommitted entries are the reason for the last refused proposal.

        Otherwise the cause is a change of leader or members, or a failure, and the caller should
        retry.
        """
        core = self.core
        return (
            self.leads
            and core.transferee is None
            and core.commit >= core.term_start
            # Multi-Paxos fills its window for a change, and then awaits the new voters' promises.
            and (core.terms_stay or (not core.is_changing and core.log.last > core.commit))
            and self.driver.failed is None
        )

    # --- the group -----------------------------------------------------------------------------

    def receive(self, messages: Sequence[Message]) -> None:
        """Handle messages from the group's other replicas, in order."""
        self.driver.receive_all(messages)

    def match_indexes(self) -> dict[str, int]:
        """Return, on a leader, the index up to which each other node is known to hold the log."""
        return {node_of(peer.id): peer.held() for peer in self.core.progress.values()}

    def followers_not_needed(self) -> list[NodeId] | None:
        """Return the followers that have yet to acknowledge an entry that this leader committed.

        The result is None if no follower may be left behind. That is so until the leader has
        committed an entry of its own term, and while the follower of the highest priority lags.
        That follower campaigns first if the leader fails, and needs the longest log to win.
        """
        core = self.core
        commit, priorities = core.commit, core.config.priorities
        if commit < core.term_start:
            return None
        behind = []
        best_behind = best_other = -1
        for id, peer in core.progress.items():
            priority = priorities.get(id, 0)
            if peer.held() < commit:
                behind.append(id)
                best_behind = max(best_behind, priority)
            elif priority > best_other:
                best_other = priority
        return behind if best_behind <= best_other else None

    def best_transferee(self, names: Iterable[str]) -> str | None:
        """Return which of these nodes should take over the leadership, or None if none can."""
        return transferee.best(self.core, names)

    def transfer(self, target: str) -> None:
        """Transfer leadership to the replica on the node `target`.

        Raises:
            RingleaderError: this replica is not the leader, or the target cannot lead.
        """
        voters = self.core.membership.voters
        self.driver.transfer(next((id for id in voters if node_of(id) == target), target))

    def when_current(self, call: Callable[[], None]) -> None:
        """Call `call` as soon as a read of the local state machine is linearizable.

        Under a lease that is at once. If the read index request is refused, `call` is never called.
        """
        self.clock.catch_up()
        if self.driver.reads_now():
            call()
        else:
            self.driver.read(lambda outcome: call() if outcome.kind == "applied" else None)

    def set_election_slack(self, ticks: int) -> None:
        """Lengthen the election timeout by `ticks`, to allow for a slow network."""
        self.core.slack_ticks = ticks

    def allow_for_large_frame(self, sender: str, ticks: int) -> None:
        """Extend election timeouts by up to `ticks`, as a very large message delays heartbeats.

        A leader keeps the extension until `set_election_slack` is called. A follower of the node
        `sender` also postpones its election, until the next heartbeat. No lease is extended.
        """
        core = self.core
        if self.leads:
            core.slack_ticks = max(core.slack_ticks, ticks)
            return
        # The leader will also be slow with its next large entry, before it sends any byte of it.
        core.slack_ticks = max(core.slack_ticks, min(ticks, 2 * core.config.election_ticks))
        if self.leader == sender:
            core.deadline = max(core.deadline, core.now + ticks)

    # --- disk and log --------------------------------------------------------------------------

    @property
    def disk_silent_ticks(self) -> int:
        """Return for how many ticks the disk has had writes to do and has completed none.

        Time during which the node itself was stalled, or restores a snapshot, does not count.
        """
        ticks = 0 if self.driver.restoring else int(self.core.disk_silent_ticks)
        return ticks - len(self.stall) if self.core.now - ticks <= self.stall.start else ticks

    @property
    def snapshot_index(self) -> int:
        """Return the index of the last entry in the newest snapshot, or 0 if there is none."""
        snapshot = self.core.snapshot
        return 0 if snapshot is None else int(snapshot.index)

    def bound_log(self) -> None:
        """Adjust how often snapshots are taken and how many entries are kept after one.

        This keeps the log in proportion to the state machine's size. Call it several times a
        second.
        """
        driver, log = self.driver, self.core.log
        driver.snapshot_bytes = max(
            SHARD_SNAPSHOT_BYTES_MIN, self.machine.size // SHARD_SNAPSHOT_DIVISOR
        )
        entry_bytes = log.nbytes // (len(log) or 1) + 1
        driver.keep_entries = min(SHARD_KEEP_ENTRIES, SHARD_KEEP_BYTES // entry_bytes)

    def take_snapshot(self) -> None:
        """Save a snapshot of the state machine, so that the log before it can be deleted."""
        self.driver.take_snapshot()

    def compact_through(self, index: int) -> bool:
        """Work towards a snapshot that replaces the log up to an applied entry, as soon as can be.

        Call this periodically until it returns True. From then on, a follower that lacks that entry
        is sent the snapshot.
        """
        driver, core = self.driver, self.core
        if core.log.base >= index:
            return True
        if core.last_applied > self.snapshot_index:
            driver.keep_entries = max(0, min(driver.keep_entries, core.last_applied - index))
            self.take_snapshot()
        elif self.leads and core.last_applied == self.last_index:
            self.propose_expiry(lambda outcome: None)  # a second snapshot needs a newer entry
        return False

    # --- time ----------------------------------------------------------------------------------

    def time_ms(self) -> int:
        """Return the time with which this leader stamps its log entries, in ms since 1970.

        It is the wall clock. If an earlier leader's stamps are ahead of that, the time advances
        slowly from the last stamp instead.
        """
        wall_ms = self.clock.wall_ms()
        now_ms = self.machine.now
        if wall_ms >= now_ms:
            return wall_ms
        now_s = self.clock.now_s()
        time_ms = self._reached_ms + int((now_s - self._reached_s) * 1000 * (1 - CLOCK_SLEW))
        if time_ms >= now_ms:
            return time_ms
        self._reached_ms, self._reached_s = now_ms, now_s
        return now_ms

    @property
    def has_expired_keys(self) -> bool:
        """Return whether this replica is the leader and has expired keys to remove."""
        due_ms = self.machine.next_due_ms if self.leads and self.failed is None else None
        return due_ms is not None and due_ms <= self.time_ms()

    def propose_expiry(self, done: Callable[[Outcome], None]) -> None:
        """Propose an empty log entry, whose timestamp makes the state machine expire keys."""
        self.driver.propose((self.machine.encode(self.time_ms(), []),), done)
