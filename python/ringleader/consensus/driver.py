# cython: auto_pickle=False
"""Runs a core's work in the safe order: persist, then send, then apply.

The node and the simulator both use `Driver`, so the simulator tests this order too. All I/O goes
through three small interfaces:

    Storage        makes writes durable, in order
    Transport      sends messages, and may lose, delay, duplicate or reorder them
    StateMachine   the replicated application

The driver never blocks and reads no clock. A timer calls `tick()`, the network calls `receive()`,
and the disk calls the callback of `Storage.write`. For large states, see `consensus.pacing`.
"""

from __future__ import annotations

import heapq
import operator
import warnings
from bisect import insort
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Protocol, cast

from ringleader.consensus._slices import Slicer
from ringleader.consensus.core import CoreBase
from ringleader.consensus.interface import Core as Core
from ringleader.consensus.interface import Results, check_recovered
from ringleader.consensus.interface import StateMachine as StateMachine
from ringleader.consensus.interface import Transport as Transport
from ringleader.consensus.log import ENTRY_BYTES, Block, Commands, Entries, Log, replica_log
from ringleader.consensus.membership import ConfChange, Membership, NodeId
from ringleader.consensus.message import Propose, ReadRequest
from ringleader.consensus.notices import Notices, check_callback
from ringleader.consensus.pacing import CutFeed, PacedMachine, PacedStorage, Pacer, _defines, paced
from ringleader.consensus.ready import (
    BytesSource,
    HardState,
    Placed,
    ReadState,
    Ready,
    Snapshot,
    SnapshotSource,
)
from ringleader.errors import MisuseError, NotLeader, ProposalRefused, SnapshotRefused
from ringleader.kernels import hashing
from ringleader.limits import (
    APPLY_BACKLOG_BYTES_MAX,
    APPLY_SLICE_BYTES,
    APPLY_SLICE_ENTRIES,
    DRIVER_PENDING_MAX,
)

#: The text of `Driver.failed` after `close`.
CLOSED = "this replica was closed"


class Recovered:
    """The state that a storage loads at startup. An empty storage returns the defaults.

    `partial` describes a partly received snapshot, or is None: (index, term, total_bytes, checksum,
    bytes received, their CRC32C). `aside` lists the blocks stored outside the log (`Ready.aside`),
    in write order.
    """

    __slots__ = ("aside", "hard_state", "log", "partial", "snapshot")

    def __init__(
        self,
        hard_state: HardState | None = None,
        log: Log | None = None,
        snapshot: Snapshot | None = None,
        partial: tuple[int, int, int, int, int, int] | None = None,
        aside: Sequence[Block] = (),
    ) -> None:
        self.hard_state = hard_state if hard_state is not None else HardState()
        self.log = log if log is not None else replica_log()
        self.snapshot = snapshot
        self.partial = partial
        self.aside = list(aside)


class Storage(Protocol):
    """Keeps the durable state of one group: its log, its hard state and its snapshot."""

    @property
    def failed(self) -> BaseException | None:
        """The error that stopped the storage, or None while it works."""
        ...

    def load(self) -> Recovered:
        """Return the durable state.

        Raises:
            StorageError: the data has damage that no crash explains, or has another owner.
        """
        ...

    def write(self, ready: Ready, done: Callable[[Ready], None]) -> None:
        """Make `ready.hard_state`, `.chunks`, `.aside`, `.snapshot`, `.block` durable, in this
        order and after all earlier writes. Then call `done(ready)`, at once or later.

        Older aside blocks are dropped after these writes (`.clears_aside`), or once a durable
        snapshot covers them. A crash before that keeps them. A `Ready` without writes is done when
        all earlier ones are. After an error, `done` is never called again.
        """
        ...

    @property
    def takes_snapshots(self) -> bool:
        """Whether a snapshot would be saved at once, without waiting for other groups."""
        ...

    def save_snapshot(self, snapshot: Snapshot, keep_from: int, done: Callable[[], None]) -> None:
        """Make a local snapshot durable, drop the entries below `keep_from`, and call `done()`."""
        ...

    def open_snapshot(self) -> SnapshotSource:
        """The bytes of the latest durable snapshot."""
        ...


class Outcome:
    """The outcome of a proposal, a read or a change of members.

    kind        "applied": the commands took effect, and `results` has one result for each. For a
                read: reading the state machine now is linearizable.
                "refused": nothing took effect, and nothing will.
                "unknown": the commands may have taken effect, or may yet: all of them, none, or
                only a prefix. One command always takes effect whole or not at all.
    leader      the node to ask instead, if known.
    """

    __slots__ = ("kind", "leader", "results")

    def __init__(
        self, kind: str, results: Sequence[Any] = (), leader: NodeId | None = None
    ) -> None:
        self.kind = kind
        self.results = results
        self.leader = leader

    def __repr__(self) -> str:
        return f"Outcome({self.kind!r}, {self.results!r}, leader={self.leader!r})"


Done = Callable[[Outcome], None]


class _Proposal:
    """Commands that wait to be applied."""

    __slots__ = ("asked", "count", "done", "first", "results", "term")

    count: int
    done: Done
    #: The tick at which they were proposed.
    asked: int
    #: The index and the term of the first entry, or 0 until the leader has named them.
    first: int
    term: int
    results: list[Any]


class _Proposals:
    """The proposals whose entries are in the log, ordered by their first index.

    The oldest is kept outside the queue, so that a lone proposal costs no call of a `deque`.
    """

    __slots__ = ("count", "later", "oldest")

    def __init__(self, ordered: Sequence[_Proposal] = ()) -> None:
        self.count = 0
        self.oldest: _Proposal | None = None
        self.later: deque[_Proposal] = deque()
        for proposal in ordered:
            self.add(proposal)

    def all(self) -> list[_Proposal]:
        """Return the proposals in order."""
        return [] if self.oldest is None else [self.oldest, *self.later]

    def add(self, proposal: _Proposal) -> None:
        """Add a proposal. Its index may be lower than others after the log was truncated, or if the
        leader's answers to forwarded proposals have overtaken each other."""
        self.count += 1
        if self.oldest is None:
            self.oldest = proposal
        elif proposal.first < self.oldest.first:
            self.later.appendleft(self.oldest)
            self.oldest = proposal
        elif self.count == 2 or self.later[-1].first <= proposal.first:
            self.later.append(proposal)
        else:
            insort(self.later, proposal, key=operator.attrgetter("first"))

    def reached_by(self, index: int) -> _Proposal | None:
        """Return the oldest proposal if it begins at `index` or earlier."""
        return self.oldest if self.oldest is not None and self.oldest.first <= index else None

    def drop_oldest(self) -> None:
        """Remove the oldest proposal."""
        self.count -= 1
        self.oldest = self.later.popleft() if self.count else None


def _new_proposal(count: int, done: Done, asked: int) -> _Proposal:
    """Build a `_Proposal`. Compiled, this is a C call."""
    proposal = _Proposal.__new__(_Proposal)
    proposal.count = count
    proposal.done = done
    proposal.asked = asked
    proposal.first = proposal.term = 0
    proposal.results = []
    return proposal


def _applied_outcome(results: list[Any]) -> Outcome:
    """Build `Outcome("applied", results)`. Compiled, this is a C call."""
    outcome = Outcome.__new__(Outcome)
    outcome.kind = "applied"
    outcome.results = results
    outcome.leader = None
    return outcome


def _ignore(ready: Ready) -> None:
    """Take the report of a durable write for a driver that has stopped."""


def _end_change(core: Core, done: Done, kind: str) -> None:
    done(Outcome(kind, leader=None if kind == "applied" else core.leader))


def _is_core_base(core: Any) -> bool:
    """Whether `core` is a `CoreBase` whose `has_ready` no subclass has replaced."""
    return isinstance(core, CoreBase) and type(core).has_ready is CoreBase.has_ready


class Driver:
    """Connects one core to its storage, transport and state machine.

    Args:
        core: a `Raft`, a `MultiPaxos`, or another `Core`.
        storage, transport, machine: see the protocols; `machine` may be None on a witness.
        forward: on a follower, forward proposals to the leader instead of refusing them.
        snapshot_bytes: log size that triggers a snapshot. With None, only `take_snapshot()` does.
        keep_entries: entries to keep before a snapshot's index, for lagging followers.
        patience_ticks: timeout. An unanswered read then ends as refused, a proposal as unknown.
        pacer: spreads long work over the turns of an event loop; see `consensus.pacing`. Without
            one, a machine that has `cut` causes a `RuntimeWarning`.
        on_leader: called with the leader's id whenever this node learns of another leader. It gets
            None when the node no longer knows one, or when the driver stops. A new leader may not
            have applied its log yet, so call `read` before you rely on its state machine.
        on_members: called with the first `Membership`, and with each later one that is in force at
            the last applied entry. If several changes are applied at once, it gets only the last.
        strict_callbacks: let an exception in a callback pass through the driver, which may stop it.
            This is for programs whose state is unknown after such an exception.
        stopwatch_s: a clock, such as `time.thread_time`, that times the state machine.

    Attributes:
        replay_s: the time that the machine has taken for the entries after the newest snapshot.
        snapshot_s: the time that it has taken to make or restore that snapshot.

    If the storage or the state machine fails, its state is unknown. The driver then stops for good,
    and `failed` holds the error. An exception in a callback, such as `done` or `on_leader`, does
    not stop it, and goes to the logger `ringleader.consensus`. Callbacks may call the driver.
    They are ordinary functions: an `async def` as a notice raises `SettingTypeError`.
    """

    def __init__(
        self,
        core: Core,
        storage: Storage,
        transport: Transport,
        machine: StateMachine | None,
        *,
        forward: bool = True,
        snapshot_bytes: int | None = None,
        keep_entries: int = 1024,
        patience_ticks: int = 50,
        pacer: Pacer | None = None,
        slicer: Slicer | None = None,
        soon: Callable[[Callable[[], None]], object] | None = None,
        on_leader: Callable[[NodeId | None], object] | None = None,
        on_members: Callable[[Membership], object] | None = None,
        strict_callbacks: bool = False,
        stopwatch_s: Callable[[], float] | None = None,
    ) -> None:
        check_recovered(core, storage)
        check_callback("on_leader", on_leader)
        check_callback("on_members", on_members)
        if pacer is None and _defines(machine, "cut"):
            warnings.warn(
                f"{type(machine).__name__}.cut will never be called, because this driver has no "
                "pacer, so each snapshot is made in one call. Use "
                "ringleader.consensus.aio.AsyncDriver, or pass a pacer.",
                RuntimeWarning,
                stacklevel=1,
            )
        self.core = core
        #: `core` again, if it is a `CoreBase`. Compiled, calls through this name are C calls.
        self._typed: Any = core if _is_core_base(core) else None
        self.storage = storage
        self.transport = transport
        self.machine = machine
        self._paced_for, self._paced_machine = machine, paced(machine)
        self.forward = forward
        self.snapshot_bytes = snapshot_bytes
        self.keep_entries = keep_entries
        self.patience_ticks = patience_ticks
        self.failed: BaseException | None = None
        #: Set while the group rests and gets no ticks; see `consensus.quiescence`.
        self.on_wake: Callable[[], None] | None = None
        self._strict_callbacks = strict_callbacks
        self._stopwatch_s = stopwatch_s
        self.replay_s = self.snapshot_s = 0.0
        #: The leader that `on_leader` got last.
        self._leader: NodeId | None = None
        self._on_leader = on_leader
        #: None until somebody waits for news of the members, so that other drivers look for none.
        self._notices = None if on_members is None else Notices(on_members)
        self._pumping = False
        #: Runs a call after the requests that are due now. With it, they share one `Ready`.
        self._soon = soon
        self._is_pump_due = False
        self._unwritten = 0
        #: `_durable`, bound once. `_fail` ends this cycle of references.
        self._on_durable: Callable[[Ready], None] = self._durable
        self._saving = False
        self._sequence = 0
        self._proposals = _Proposals()
        self._tickets: dict[int, _Proposal] = {}
        self._reads: dict[bytes, tuple[int, Done]] = {}
        #: (index to wait for, number, asked at, done), a heap.
        self._reads_ready: list[tuple[int, int, int, Done]] = []
        self._timeouts_due = patience_ticks
        self._applied_term = 0
        self._terms_stay = core.terms_stay
        self._pacer: Any = pacer
        self._costly = () if pacer is None else pacer.costly
        #: Whether the pacer will call `_resume`.
        self._resumes = False
        #: With a pacer: the last entry that the core has handed over for applying.
        self._apply_until = 0
        #: What chooses the slices of a backlog, or None if they are fixed.
        self._slicer = slicer
        self._feed: CutFeed | None = None
        #: The rest of the restore of `_held[0].snapshot`.
        self._slices: Iterator[None] | None = None
        #: The rest of applying the entry after `last_applied`, and who waits for its end.
        self._steps: Any = None
        self._after_steps: list[Callable[[], None]] = []
        #: Durable writes that the core learns of after that restore, in order.
        self._held: list[Ready] = []
        #: Costly messages that came when the turn had no time.
        self._postponed: deque[Any] = deque()
        #: The reply to the last durable chunk of a snapshot, and the tick at which to repeat it.
        self._receipts: list[Any] = []
        self._receipts_due = 0
        snapshot = self._snapshot()
        if snapshot is not None and machine is not None:
            began_s = self._now_s()
            for _ in self._restore(snapshot) or ():
                pass
            self.snapshot_s = self._now_s() - began_s

    @property
    def restoring(self) -> bool:
        """Whether the machine holds only a part of a snapshot. Do not read it meanwhile."""
        return self._slices is not None

    @property
    def is_idle(self) -> bool:
        """Whether no request, write or slice of work is pending."""
        changes = self._notices is not None and self._notices.changes
        return not (self._has_requests() or changes or self._unwritten or self._resumes)

    def _has_requests(self) -> bool:
        return bool(self._proposals.count or self._tickets or self._reads or self._reads_ready)

    def close(self) -> None:
        """Stop for good, as after a failure. Pending proposals end as unknown, reads as refused."""
        if self.failed is None:
            self._fail(MisuseError(CLOSED))
        self.wake()

    def defers(self, call: Callable[[], None]) -> bool:
        """If an entry is half applied, return True and run `call` once the machine can be read."""
        if self._steps is not None and call not in self._after_steps:
            self._after_steps.append(call)
        return self._steps is not None

    # --- input -------------------------------------------------------------------------------

    def wake(self) -> None:
        """Wake the group if it is quiesced (its timers are stopped). Any input does this too."""
        if self.on_wake is not None:
            call, self.on_wake = self.on_wake, None
            call()

    def tick(self, count: int = 1) -> None:
        """Advance the clock by `count` ticks."""
        if self.storage.failed is not None and self.failed is None:
            self._fail(self.storage.failed)
        core = self.core
        core.tick(count)
        if core.now >= self._timeouts_due:
            self._time_out_requests()
        if self._reads_ready and core.leader != core.id and getattr(core, "disk_hangs", False):
            # A hanging disk blocks applying, so another node can answer sooner.
            self._refuse_behind(core.now)
        if self._slices is not None and core.now >= self._receipts_due and self.failed is None:
            self._repeat_receipts()
        self.pump()

    def receive(self, message: Any) -> None:
        """Process one message. With leases, report all elapsed ticks first: a follower's promise
        to elect nobody else counts from the tick at which it gets the leader's message."""
        self.wake()
        if self._pacer is None or not self._postpones(message):
            self._step(message)
        self._pump_or_gather(self._soon is not None and isinstance(message, (Propose, ReadRequest)))

    def receive_all(self, messages: Sequence[Any]) -> None:
        """Process several messages, and batch the resulting writes and replies. With leases, report
        all elapsed ticks first."""
        self.wake()
        for message in messages:
            if self._pacer is None or not self._postpones(message):
                self._step(message)
        self.pump()

    def _step(self, message: Any) -> None:
        if self.core is self._typed:
            self._typed.step(message)
        else:
            self.core.step(message)

    def propose(self, commands: Commands, done: Done) -> None:
        """Replicate commands and apply them consecutively. `done(outcome)` is called once, possibly
        before this method returns.

        `commands` is a list of bytes or of other buffers, a NumPy array, a `Ragged`, or a binary
        column of PyArrow, as for `Log.append`. They are copied, so the caller may reuse their
        memory at once.

        A proposal is not atomic. If the leader changes, only a prefix of the commands may take
        effect, and the outcome is "unknown". Each row of an array is a command, so pass `[array]`
        to make the whole array one command, which takes effect whole or not at all.

        Raises:
            LimitError: the commands can never fit into one proposal, for example because they are
                more than `Config.window` of Multi-Paxos. Nothing takes effect, and `done` is not
                called.
        """
        self.wake()
        if self.failed is not None:
            self._tell(done, Outcome("refused"))
            return
        is_typed = self.core is self._typed
        gathers = self._soon is not None and self._has_requests()
        proposal = _new_proposal(
            len(commands), done, self._typed.now if is_typed else self.core.now
        )
        try:
            proposal.first = (
                self._typed.propose(commands) if is_typed else self.core.propose(commands)
            )
            proposal.term = self._log()._c_last_term()
        except NotLeader as error:
            if not self.forward or error.leader is None or len(self._tickets) >= DRIVER_PENDING_MAX:
                self._tell(done, Outcome("refused", leader=error.leader))
                return
            self._tickets[self.core.forward(commands)] = proposal
        except ProposalRefused:
            self._tell(done, Outcome("refused", leader=self.core.leader))
            return
        else:
            self._expect(proposal)
        self._pump_or_gather(gathers)

    def read(self, done: Done) -> None:
        """Request a linearizable read. When `done` gets "applied", read the state machine. With
        leases, report all elapsed ticks first."""
        self.wake()
        if self.failed is not None or len(self._reads) >= DRIVER_PENDING_MAX:
            self._tell(done, Outcome("refused"))
            return
        gathers = self._soon is not None and self._has_requests()
        self._sequence += 1
        # The seed keeps a reply from before a restart from matching a new read.
        context = f"{self.core.seed}:{self._sequence}".encode()
        self._reads[context] = (self.core.now, done)
        try:
            self.core.read_index(context)
        except (NotLeader, ProposalRefused):
            del self._reads[context]
            self._tell(done, Outcome("refused", leader=self.core.leader))
            return
        self._pump_or_gather(gathers)

    def reads_now(self) -> bool:
        """Whether a local read is linearizable now: this node holds a lease and has applied all
        committed entries. Report all elapsed ticks first."""
        self.wake()
        core = self.core
        return self.failed is None and core.has_lease and core.last_applied >= core.commit

    def change_config(self, change: ConfChange, done: Done | None = None) -> int:
        """Propose a membership change, and return its log index; see `Raft.change_config`.

        Unless the core refuses the change with an exception, `done(outcome)` is called once.
        "applied" means that the new members are in force on this node, and that a joint
        configuration has ended, unless the change asked to stay in it.
        """
        self.wake()
        core = self.core
        if done is not None and self.failed is not None:
            raise ProposalRefused(f"this driver has stopped: {self.failed}")
        index = core.change_config(change)
        if done is not None:
            if self._notices is None:
                self._notices = Notices(None)
            deadline = core.now + self.patience_ticks
            self._notices.expect(core, change, index, deadline, partial(_end_change, core, done))
        self.pump()
        return index

    def transfer(self, to: NodeId) -> None:
        """Transfer leadership to the node `to`; see `Raft.transfer`."""
        self.wake()
        self.core.transfer(to)
        self.pump()

    # --- output ------------------------------------------------------------------------------

    def pump(self) -> None:
        """Handle every `Ready` that the core has. The input methods call this."""
        if self._pumping or self.failed is not None:
            return
        self._pumping = True
        core = self.core
        try:
            while self._has_ready():
                self._handle(self._typed.ready() if core is self._typed else core.ready())
        except BaseException as error:
            self._fail(error)
            raise
        finally:
            self._pumping = False
        if self.snapshot_bytes is not None and not self._saving:
            since, applied = self._snapshot_index(), self._last_applied()
            payloads = self._log()._c_payload_size(since + 1, applied + 1)
            if payloads + ENTRY_BYTES * (applied - since) > self.snapshot_bytes:
                self.take_snapshot()
        self._announce()

    def _pump_or_gather(self, gathers: bool) -> None:
        """Pump after a request. If it is one of several, wait for the others that are due now."""
        if not gathers:
            self.pump()
        elif not self._is_pump_due and self._soon is not None:
            self._soon(self._pump_gathered)
            self._is_pump_due = True

    def _pump_gathered(self) -> None:
        self._is_pump_due = False
        self.pump()

    def _announce(self) -> None:
        """Give the notices that are due. Each is chosen after the last has returned, because a
        callback may change what is due."""
        while True:
            has_stopped = self.failed is not None
            if self._on_leader is not None:
                leader = self._typed.leader if self.core is self._typed else self.core.leader
                leader = None if has_stopped else leader
                if leader is not self._leader and leader != self._leader:
                    self._leader = leader
                    self._tell(self._on_leader, leader)
                    continue
            if self._notices is None or not (notice := self._notices.next(self.core, has_stopped)):
                return
            self._tell(notice[0], notice[1])

    def _tell(self, callback: Callable[[Any], object], value: Any) -> None:
        """Call a callback of the application."""
        if self._strict_callbacks:
            callback(value)
            return
        was_running = self.failed is None
        try:
            callback(value)
        except BaseException as error:  # asyncio's CancelledError is no Exception
            # A callback that calls the driver can meet the failure of the disk or the machine.
            is_failure = was_running and error is self.failed
            if is_failure or isinstance(error, (KeyboardInterrupt, SystemExit)):
                raise
            import logging  # it is slow to import

            logging.getLogger("ringleader.consensus").exception(
                "The callback %r of a driver raised an exception. The driver goes on.", callback
            )

    def _has_ready(self) -> bool:
        if self.core is self._typed:
            return self._typed._has_ready()  # type: ignore[attr-defined, no-any-return]
        return bool(self.core.has_ready)

    def _log(self) -> Log:
        return self._typed.log if self.core is self._typed else self.core.log

    def _last_applied(self) -> int:
        return self._typed.last_applied if self.core is self._typed else self.core.last_applied

    def _handle(self, ready: Ready) -> None:
        messages = ready.messages
        if self._pacer is not None and ready.chunks:
            # Ask for more chunks only when these are on disk, or they would pile up in memory.
            ready.early = 0
        if ready.early == len(messages):
            if messages:
                self.transport.send(messages)
        elif ready.early:
            self.transport.send(messages[: ready.early])
        if ready._writes() or (self._unwritten and ready.early < len(messages)):
            self._unwritten += 1
            self.storage.write(ready, self._on_durable)
        else:
            self._send_late(ready)
        if ready.placed is not None:
            for placed in ready.placed:
                self._place(placed)
        if self._pacer is not None:
            self._apply_paced(ready)
        elif ready.committed is not None:
            self._apply(ready.committed)
        if ready.reads is not None:
            for read in ready.reads:
                self._answer(read)

    def _send_late(self, ready: Ready) -> None:
        """Send the messages of `ready` that had to wait for the disk."""
        messages = ready.messages
        if ready.early < len(messages):
            self.transport.send(messages[ready.early :] if ready.early else messages)

    def _durable(self, ready: Ready) -> None:
        if self.failed is not None:
            return
        if ready.snapshot is not None:
            ready.snapshot.source = self.storage.open_snapshot()
        if self._held or (ready.snapshot is not None and self._begin_restore(ready.snapshot)):
            ready.block = None  # the log has these entries too, and the wait may be long
            self._held.append(ready)
            self._resume_soon()
        else:
            self._report(ready)

    def _report(self, ready: Ready) -> None:
        """Tell the core and the peers that `ready` is durable, and its snapshot restored."""
        self._unwritten -= 1
        snapshot = ready.snapshot
        if ready.chunks and self._pacer is not None:
            # Only Raft has such replies. A Multi-Paxos replica fetches the log while it restores.
            replies = [it for it in ready.messages if not getattr(it, "installed", True)]
            self._receipts = replies[-1:]
        if self.core is self._typed:
            self._typed.persisted(ready)
        else:
            self.core.persisted(ready)
        self._send_late(ready)
        if snapshot is not None:
            self._skip_to(snapshot.index)
        self.pump()

    def _apply(self, entries: Entries) -> None:
        began_s = self._now_s()
        results = self.machine.apply(entries) if self.machine is not None else ()
        self.replay_s += self._now_s() - began_s
        self._applied(entries, results)

    def _now_s(self) -> float:
        return 0.0 if self._stopwatch_s is None else self._stopwatch_s()

    def _applied(self, entries: Entries, results: Results) -> None:
        last = entries.last
        if self.core is self._typed:
            self._typed.applied(last)
        else:
            self.core.applied(last)
        if self._proposals.reached_by(last) is not None:
            if self.machine is None:
                self._skip_to(last)  # a witness has no results to give
            else:
                self._settle(entries, results)
        term = entries._c_term(last)
        if term > self._applied_term:
            self._applied_term = term
            if self._proposals.count and self._terms_stay:
                self._settle_lost(term)
        while self._reads_ready and self._reads_ready[0][0] <= last:
            self._tell(heapq.heappop(self._reads_ready)[3], Outcome("applied"))
        while self._after_steps:
            self._tell(operator.call, self._after_steps.pop())

    def _settle(self, entries: Entries, results: Results) -> None:
        """Report the outcome of each proposal that `entries` decides."""
        first, last = entries.first, entries.last
        # Maps an index to its position in `results`. Control entries have no result.
        places: dict[int, int] | None = None
        if len(results) != last - first + 1:
            commands = [index for index in range(first, last + 1) if not entries.is_control(index)]
            if len(results) != len(commands):
                raise MisuseError(
                    f"apply() returned {len(results)} results for {len(commands)} commands"
                )
            places = {index: place for place, index in enumerate(commands)}
        while (proposal := self._proposals.reached_by(last)) is not None:
            begin = proposal.first + len(proposal.results)
            if begin < first:
                # The leader reported its index after that entry was applied here.
                self._proposals.drop_oldest()
                self._tell(proposal.done, Outcome("unknown"))
                continue
            end = min(proposal.first + proposal.count - 1, last)
            term = entries._c_term(end)
            if term != proposal.term and not self._terms_stay:
                # A later leader proposed this command again, or another. The term does not tell.
                self._proposals.drop_oldest()
                self._tell(proposal.done, Outcome("unknown", leader=self.core.leader))
                continue
            if term != proposal.term:
                # One of its entries was overwritten, but earlier ones may have taken effect.
                # Checking `end` is enough, because terms never decrease along the log.
                self._proposals.drop_oldest()
                own = proposal.results or entries.term(begin) == proposal.term
                self._tell(
                    proposal.done, Outcome("unknown" if own else "refused", leader=self.core.leader)
                )
                continue
            start = begin - first if places is None else places[begin]
            if begin == end:
                proposal.results.append(results[start])
            else:
                proposal.results.extend(results[start : start + end - begin + 1])
            if len(proposal.results) < proposal.count:
                break  # the rest comes with the next entries
            self._proposals.drop_oldest()
            self._tell(proposal.done, _applied_outcome(proposal.results))

    def _settle_lost(self, term: int) -> None:
        """An entry of `term` is committed, so pending proposals of earlier terms never will be."""
        lost = [each for each in self._proposals.all() if each.term < term]
        if not lost:
            return
        self._proposals = _Proposals([it for it in self._proposals.all() if it.term >= term])
        for proposal in lost:
            kind = "unknown" if proposal.results else "refused"
            self._tell(proposal.done, Outcome(kind, leader=self.core.leader))

    def _fail(self, error: BaseException) -> None:
        """Stop for good, and end all pending proposals and reads."""
        self.failed, self._on_durable = error, _ignore
        if self._feed is not None:
            self._feed.end()
        waiting = [*self._proposals.all(), *self._tickets.values()]
        readers = [done for _, done in self._reads.values()]
        readers += [item[3] for item in self._reads_ready]
        self._proposals, self._tickets, self._reads, self._reads_ready = _Proposals(), {}, {}, []
        for proposal in waiting:
            self._tell(proposal.done, Outcome("unknown"))
        for done in readers:
            self._tell(done, Outcome("refused"))
        self._announce()

    def _skip_to(self, index: int) -> None:
        """End the requests up to `index`, whose entries a snapshot has replaced."""
        while (proposal := self._proposals.reached_by(index)) is not None:
            self._proposals.drop_oldest()
            self._tell(proposal.done, Outcome("unknown"))
        while self._reads_ready and self._reads_ready[0][0] <= index:
            self._tell(heapq.heappop(self._reads_ready)[3], Outcome("applied"))

    def _expect(self, proposal: _Proposal) -> None:
        if proposal.count:
            self._proposals.add(proposal)
        else:
            self._tell(proposal.done, Outcome("applied"))

    def _place(self, placed: Placed) -> None:
        proposal = self._tickets.pop(placed.ticket, None)
        if proposal is None:
            return
        if not placed.index:
            self._tell(proposal.done, Outcome("refused", leader=self.core.leader))
        elif placed.index <= self.core.last_applied:
            self._tell(proposal.done, Outcome("unknown"))
        else:
            proposal.first, proposal.term = placed.index, placed.term
            self._expect(proposal)

    def _answer(self, read: ReadState) -> None:
        asked, done = self._reads.pop(read.context, (0, None))
        if done is None:
            return
        if not read.index:
            self._tell(done, Outcome("refused", leader=self.core.leader))
        elif read.index <= self.core.last_applied and self._slices is self._steps is None:
            self._tell(done, Outcome("applied"))
        else:
            self._sequence += 1
            heapq.heappush(self._reads_ready, (read.index, self._sequence, asked, done))

    def restart_timeouts(self) -> None:
        """Let no proposal or read time out during the next `patience_ticks`."""
        self._timeouts_due = self.core.now + self.patience_ticks

    def _time_out_requests(self) -> None:
        now = self.core.now
        self._timeouts_due = now + self.patience_ticks
        old = now - self.patience_ticks
        for context in [key for key, (asked, _) in self._reads.items() if asked <= old]:
            if context in self._reads:  # an earlier callback may have closed the driver
                self._tell(self._reads.pop(context)[1], Outcome("refused", leader=self.core.leader))
        self._refuse_behind(old)
        for ticket in [key for key, asked in self._tickets.items() if asked.asked <= old]:
            if (proposal := self._tickets.pop(ticket, None)) is not None:
                self._tell(proposal.done, Outcome("unknown", leader=self.core.leader))
        late = [each for each in self._proposals.all() if each.asked <= old]
        if late:
            self._proposals = _Proposals([it for it in self._proposals.all() if it.asked > old])
            for proposal in late:
                self._tell(proposal.done, Outcome("unknown", leader=self.core.leader))

    def _refuse_behind(self, old: int) -> None:
        """Refuse the reads from tick `old` or earlier that still wait for entries to be applied. A
        partitioned or removed replica may never apply them."""
        behind = [item[3] for item in self._reads_ready if item[2] <= old]
        if behind:
            self._reads_ready = [item for item in self._reads_ready if item[2] > old]
            heapq.heapify(self._reads_ready)
            for done in behind:
                self._tell(done, Outcome("refused", leader=self.core.leader))

    # --- work in slices ----------------------------------------------------------------------

    def _postpones(self, message: Any) -> bool:
        if not isinstance(message, self._costly):
            return False
        if not self._postponed and self._pacer.has_time():
            return False
        if len(self._postponed) < DRIVER_PENDING_MAX:
            self._postponed.append(message)
        self._resume_soon()
        return True

    def _apply_paced(self, ready: Ready) -> None:
        if ready.committed is not None:
            self._apply_until = ready.committed.last
            # While a view of the log exists, the log can grow only by copying all of itself.
            ready.committed = None
        while self._has_backlog() and self._pacer.has_time():
            self._apply_slice()
        if not self._has_backlog():
            return
        if ready.block is not None:
            allowed = max(APPLY_BACKLOG_BYTES_MAX, self._backlog_bytes() - ready.block.nbytes)
            while self._has_backlog() and self._backlog_bytes() > allowed:
                self._apply_slice()
        self._resume_soon()

    def _has_backlog(self) -> bool:
        """Whether entries wait to be applied. A received snapshot replaces them."""
        applied = self._last_applied()
        return applied < self._apply_until and self._log()._c_base() <= applied

    def _backlog_bytes(self) -> int:
        return self.core.log.payload_size(self.core.last_applied + 1, self._apply_until + 1)

    def _apply_slice(self) -> None:
        first = self._last_applied() + 1
        log = self._log()
        if self._steps is None:
            machine = self._paced()
            end = min(first + APPLY_SLICE_ENTRIES, self._apply_until + 1)
            is_large = log._c_payload_size(first, first + 1) > APPLY_SLICE_BYTES
            if is_large or machine.has_costly_entries:
                # Control entries go together: a change of members in Multi-Paxos has a thousand.
                # Iteration skips them, so their run ends at the first entry that it yields.
                for index, payload in log._c_entries(first, end, APPLY_SLICE_BYTES):
                    if index == first:
                        self._steps = machine.applying(index, payload)
                    else:
                        end = index
                    break
            elif self._slicer is not None:
                self._slicer.apply(log, first, self._apply_until + 1, self._apply_chosen)
                return
            if self._steps is None:
                self._apply(log._c_entries(first, end, APPLY_SLICE_BYTES))
                return
        began_s = self._now_s()
        try:
            next(self._steps)
        except StopIteration as stop:
            self.replay_s += self._now_s() - began_s
            self._steps = None
            self._applied(log._c_entries(first, first + 1, APPLY_SLICE_BYTES), [stop.value])
        else:
            self.replay_s += self._now_s() - began_s

    def _apply_chosen(self, entries: Entries) -> None:
        """Act as `_apply`, which is no Python object if compiled."""
        self._apply(entries)

    def _paced(self) -> PacedMachine:
        """Return the optional members of the machine, which the caller may have replaced."""
        if self._paced_for is not self.machine:
            self._paced_for, self._paced_machine = self.machine, paced(self.machine)
        return self._paced_machine

    def _resume_soon(self) -> None:
        if not self._resumes:
            self._resumes = True
            self._pacer.soon(self._resume)

    def _resume(self) -> None:
        """Do one slice of each kind of work that waits."""
        self._resumes = False
        if self.failed is not None:
            return
        self._pumping = True  # a callback that proposes must not start the next slice
        try:
            if self._held:
                self._restore_slice()
            elif self._has_backlog():
                self._apply_slice()
            if self._postponed:
                self.core.step(self._postponed.popleft())
        except BaseException as error:
            self._fail(error)
            raise
        finally:
            self._pumping = False
        if self._held or self._postponed or self._has_backlog():
            self._resume_soon()
        self.pump()

    def _restore(self, snapshot: Snapshot) -> Iterator[None] | None:
        """Restore the machine, or return the slices that will."""
        slices = self._paced().restoring(snapshot.source) if self._pacer is not None else None
        if slices is None and self.machine is not None:
            self.machine.restore(snapshot.source)
        return slices

    def _begin_restore(self, snapshot: Snapshot) -> bool:
        """Returns whether slices are left."""
        try:
            if self._steps is not None:
                self._steps.close()
                self._steps = None
            self.replay_s = self.snapshot_s = 0.0
            self._slices = self._restore(snapshot)
        except BaseException as error:
            self._fail(error)
            raise
        return self._slices is not None

    def _restore_slice(self) -> None:
        """To the core, a restore is a slow write: until it ends, the replica applies nothing,
        acknowledges nothing, and is not asked to lead."""
        held = self._held
        if self._slices is not None:
            for _ in self._slices:
                return
            self._slices = None
        elif held[0].snapshot is not None and self._begin_restore(held[0].snapshot):
            return
        self._report(held.pop(0))
        for _ in range(APPLY_SLICE_ENTRIES):
            if held and held[0].snapshot is None:
                self._report(held.pop(0))

    def _repeat_receipts(self) -> None:
        """Show the snapshot's sender that this replica lives, so that it keeps the log after the
        snapshot. A duplicate is safe: the network may make one too."""
        core: Any = self.core
        if self._receipts and self._receipts[0].term == core.term:
            self._receipts_due = core.now + core.config.election_ticks // 3
            self.transport.send(self._receipts)

    # --- snapshots ---------------------------------------------------------------------------

    def take_snapshot(self) -> None:
        """Save a snapshot of the state machine, then compact the log.

        Does nothing while a snapshot is being saved, or the storage is busy with other groups'.
        A machine can decline; see `consensus.pacing`.
        """
        core = self.core
        index = core.last_applied
        if self._saving or self.failed is not None or not self.storage.takes_snapshots:
            return
        if self.defers(self.take_snapshot) or index <= max(core.log.base, self._snapshot_index()):
            return
        membership = core.membership_at(index)
        if not membership.voters or not self._paced().takes_snapshots:
            return  # without voters, a joining node has no configuration to record yet
        has_pieces = self._pacer is not None and hasattr(self.storage, "save_pieces")
        data, feed, began_s = b"", None, self._now_s()
        try:
            if has_pieces and (cut := self._paced().cut()) is not None:
                stopwatch_s = self._stopwatch_s or float
                feed = self._feed = CutFeed(cut, self._pacer, self._on_cut_error, stopwatch_s)
            elif self.machine is not None:
                data = self.machine.snapshot()
        except SnapshotRefused:
            return
        except BaseException as error:
            self._fail(error)
            raise
        snapshot = Snapshot(
            index, core.log.term(index), membership, BytesSource(data), hashing.crc32c(data)
        )
        keep_from = max(index + 1 - self.keep_entries, core.log.base + 1)
        self._saving = True
        covered_s, taken_s = self.replay_s, self._now_s() - began_s

        def done() -> None:
            self._saving = False
            self._feed = None
            # A newer one may have been installed meanwhile.
            if self.failed is None and index > max(core.log.base, self._snapshot_index()):
                snapshot.source = self.storage.open_snapshot()
                self.replay_s -= covered_s
                self.snapshot_s = taken_s + (feed.read_s if feed else 0.0)
                core.compact(snapshot, max(keep_from, core.log.base + 1))

        try:
            if self._feed is not None:
                storage = cast("PacedStorage", self.storage)
                storage.save_pieces(snapshot, self._feed.pull, keep_from, done)
            else:
                self.storage.save_snapshot(snapshot, keep_from, done)
        except BaseException as error:
            self._fail(error)
            raise

    def abandon_snapshot(self) -> None:
        """Forget the snapshot that is being saved, after the storage has discarded it."""
        if self._feed is not None:
            self._feed.end()
        self._saving = False
        self._feed = None

    def _on_cut_error(self, error: Exception) -> None:
        if isinstance(error, SnapshotRefused):
            self.abandon_snapshot()
        else:
            self._fail(error)

    def _snapshot_index(self) -> int:
        snapshot = self._snapshot()
        return snapshot.index if snapshot is not None else 0

    def _snapshot(self) -> Snapshot | None:
        """Return the core's newest snapshot. A core of another package need not have any."""
        is_typed = self.core is self._typed
        return self._typed.snapshot if is_typed else getattr(self.core, "snapshot", None)
