"""A shard with the simulator's checks, and the expected state from the committed log."""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from random import Random
from typing import TYPE_CHECKING, Any, Final, Protocol

from ringleader.consensus.driver import Driver, Outcome
from ringleader.consensus.ready import BytesSource, SnapshotSource
from ringleader.limits import CLOCK_SLEW, SHARD_GATHER_S
from ringleader.runtime.base.replies import ReplyError
from ringleader.runtime.groups.replica import Replica
from ringleader.services.store.machine.commands import find
from ringleader.services.store.machine.store import Store, decode_batch
from ringleader.sim.commands import USER_COMMAND
from ringleader.sim.scenarios.store.mirror import ModelState, Position, StoreModel

if TYPE_CHECKING:
    from ringleader.consensus.log import Entries
    from ringleader.consensus.membership import NodeId
    from ringleader.sim.world import SimNode, World

#: Start time of the wall clocks, in ms since 1970.
EPOCH_MS: Final = 1_750_000_000_000
#: How much time may pass while a batch is made.
LOOK_MS_MAX: Final = 100
#: Header before a store's snapshot: index, chain, bytes of padding.
_SNAPSHOT: Final = struct.Struct("<QII")


#: States of a command.
WAITING, DONE, REFUSED, LOST = "waiting", "done", "refused", "lost"


class ReplicaWorkload(Protocol):
    """The part of the `ShardWorkload` that replicas and command records use."""

    cluster: World
    truth: StoreOracle
    random: Random
    batch_count: int
    forward: bool
    quiet_us: int | None

    def do(self, node: SimNode, call: Callable[[Any], object]) -> None:
        """Run a call on a node, or queue the call while the node is paused."""

    def answered(self, record: CommandRecord) -> None:
        """Check the reply that a command got."""


class PendingPipeline(Protocol):
    """The part of a `Pipeline` that its commands use. `missing` counts the unanswered ones."""

    missing: int

    def look(self) -> None:
        """End the pipeline if all its commands are answered."""


class CommandRecord:
    """One command sent to a shard. It also serves as the command's waiter.

    call        its form in a history: name and arguments without the key, or an EXEC's commands.
    state       the outcome that its client has seen.
    position    where it took effect, or None if it is not known to have. For a read served directly
                from a store, the end of that store's last batch.
    truth       the mirror's reply.
    lag_us      allowed staleness by the node's clock, or None for a linearizable command.
    floor       the commit index when it began.
    """

    __slots__ = (
        "applied_us",
        "args",
        "call",
        "floor",
        "invoked_us",
        "lag_us",
        "position",
        "reply",
        "returned_us",
        "shard",
        "state",
        "truth",
        "turn",
        "watches",
    )

    def __init__(
        self,
        shard: WatchedShard,
        args: list[bytes],
        turn: PendingPipeline | None = None,
        watches: Sequence[CommandRecord] = (),
        call: tuple[Any, ...] = (),
        lag_us: int | None = None,
    ) -> None:
        self.shard = shard
        self.args = args
        self.turn = turn
        self.watches = watches
        self.call = call or tuple(args[:1] + args[2:])
        self.lag_us = lag_us
        self.state = WAITING
        self.reply: Any = None
        self.truth: Any = None
        self.position: Position | None = None
        self.invoked_us = shard.workload.cluster.clock.now_us
        self.returned_us: int | None = None
        self.applied_us = 0
        self.floor = shard.workload.cluster.checker.committed_last
        shard.unanswered[self] = None

    def __repr__(self) -> str:
        args = self.args[:1] if self.args[0] == b"EXEC" else self.args
        inner = [b"[%s]" % b" ".join(args) for args in self.call[1:]] if len(args) == 1 else []
        return " ".join(word.decode() for word in [*args, *inner])

    @property
    def name(self) -> bytes:
        return self.args[0]

    @property
    def is_write(self) -> bool:
        command = find(self.name)
        assert command is not None
        return command.is_write

    def watched(self) -> list[tuple[bytes, Position]]:
        """The keys that an EXEC watches, each with the position of its WATCH."""
        found = []
        for record in self.watches:
            assert record.position is not None
            found += [(key, record.position) for key in record.args[1:]]
        return found

    def violate(self, number: int, text: str) -> None:
        self.shard.violate(number, f"{self} {text}")

    # --- outcomes ------------------------------------------------------------------------------

    def take_effect(self, position: Position, now_us: int) -> None:
        """Note that the first node applies the command."""
        if self.position is not None:
            self.violate(15, f"takes effect at {position}, but already did at {self.position}")
        if self.state == REFUSED:
            self.violate(15, f"was refused, but takes effect at {position}")
        self.position = position
        self.applied_us = now_us

    def _end(self, state: str) -> bool:
        shard = self.shard
        if not shard.lives:
            return False
        if self.state != WAITING:
            self.violate(15, f"is {state} now, but was {self.state} before")
        self.state = state
        del shard.unanswered[self]
        workload = shard.workload
        self.returned_us = workload.cluster.clock.now_us
        workload.cluster.note(state, shard.node.id, self)
        return True

    def refuse(self) -> None:
        """Note that the command did not take effect, and never will."""
        if self._end(REFUSED):
            if self.position is not None:
                self.violate(15, f"is refused, but took effect at {self.position}")
            self._over()

    def lose(self) -> None:
        """Note that the outcome is unknown."""
        if self._end(LOST):
            self._over()

    def resolve(self, reply: Any) -> None:
        """Note the command's reply."""
        shard = self.shard
        if isinstance(reply, ReplyError) and reply.text.startswith(("TRYAGAIN", "STALE")):
            shard.workload.cluster.checker.coverage[f"answers {reply.text.split()[0]}"] += 1
            self.refuse()
            return
        if self._end(DONE):
            self.reply = reply
            shard.workload.answered(self)
            self._over()

    def _over(self) -> None:
        if self.turn is not None:
            self.turn.missing -= 1
            self.turn.look()


class StoreOracle:
    """The expected states and replies. Each entry is added when the first node applies it.

    mirror      the state after the last entry.
    states      index of a batch -> the state after it.
    index       the index of the last batch.
    """

    def __init__(self, cluster: World) -> None:
        self.cluster = cluster
        self.mirror = StoreModel()
        self.index = 0
        self.states: dict[int, ModelState] = {0: self.mirror.state()}
        self.indexes: list[int] = [0]
        #: Batches by their name: the commands, and when they were proposed.
        self.batches: dict[bytes, tuple[list[CommandRecord], int]] = {}
        self.replies: dict[int, list[Any]] = {}
        self.names: dict[int, bytes] = {}
        #: (index, place) -> a reply that the mirror cannot predict.
        self.opaque: dict[tuple[int, int], Any] = {}
        #: (key, proposed_us, applied_us) of each expiry.
        self.expiries: list[tuple[bytes, int, int]] = []

    def learn(self, index: int, name: bytes, payload: bytes) -> None:
        """Apply an entry to the mirror, unless another node applied it first."""
        if index <= self.index:
            return
        mirror = self.mirror
        now_us = self.cluster.clock.now_us
        records, proposed_us = self.batches[name]
        now, commands = decode_batch(payload)
        mirror.begin(index, now)
        self.expiries += [(key, proposed_us, now_us) for key in mirror.expired]
        replies: list[Any] = []
        for place, (args, record) in enumerate(zip(commands, records, strict=True)):
            mirror.at = (index, place)
            record.take_effect(mirror.at, now_us)
            if args[0] == b"EXEC":
                reply = mirror.exec(record.watched(), record.call[1:])
            else:
                reply = mirror.run(args)
            record.truth = reply
            replies.append(reply)
        self.replies[index] = replies
        self.names[index] = name
        self.states[index] = mirror.state()
        self.indexes.append(index)
        self.index = index
        if mirror.expired:
            self.cluster.checker.coverage["keys expired"] += len(mirror.expired)

    def compare(self, node: NodeId, store: Store, index: int) -> None:
        """Check a store after a batch, or after it restored a snapshot."""
        state = self.states[index]
        for what, here, there in (
            ("now", store.now, state.now),
            ("data", store.data, state.data),
            ("expires", store.expires, state.expires),
        ):
            if here != there:
                self.cluster.checker.violate(
                    5, node, f"after entry {index} its {what} is {here!r}, but should be {there!r}"
                )

    def check_replies(self, node: NodeId, index: int, replies: list[Any]) -> None:
        """Check a store's replies to a batch."""
        for place, (reply, truth) in enumerate(zip(replies, self.replies[index], strict=True)):
            record = self.batches[self.names[index]][0][place]
            if record.args[0] == b"WATCH":
                truth = self.opaque.setdefault((index, place), reply)
            if reply != truth:
                self.cluster.checker.violate(
                    5 if record.args[0] != b"EXEC" else 16,
                    node,
                    f"entry {index} answers {reply!r} to {record}, but should answer {truth!r}",
                )


class ShardMachine:
    """One node's store.  See `sim.wrappers.ScenarioMachine`."""

    __slots__ = ("batch", "chain", "cluster", "index", "node", "shard", "store")

    def __init__(self, cluster: World, node: NodeId) -> None:
        self.cluster = cluster
        self.node = node
        self.index = 0
        self.chain = 0
        #: The last batch that this node applied, or has from a snapshot.
        self.batch = 0
        self.store = Store()
        self.store.answering = False
        self.shard: WatchedShard | None = None

    def run_all(self, entries: Entries, items: Sequence[tuple[int, bytes]]) -> Sequence[Any]:
        workload: Any = self.cluster.workload
        truth: StoreOracle = workload.truth
        size = USER_COMMAND.size
        for index, command in items:
            truth.learn(index, command[:size], command[size:])
        results = self.store.apply([(index, command[size:]) for index, command in items])
        if len(results) != len(items):
            self.cluster.checker.violate(14, self.node, "apply gave too few or too many results")
        for (index, _), replies in zip(items, results, strict=True):
            if replies is not None:
                truth.check_replies(self.node, index, replies)
        if items:
            self.batch = items[-1][0]
            truth.compare(self.node, self.store, self.batch)
        return results

    def state(self) -> object:
        store = self.store
        return store.now, store.data, store.expires, store.watched, store.watch_version

    def snapshot(self) -> bytes:
        padding_bytes = self.cluster.padding_bytes
        head = _SNAPSHOT.pack(self.index, self.chain, padding_bytes)
        return head + struct.pack("<Q", self.batch) + bytes(padding_bytes) + self.store.snapshot()

    def restore(self, source: SnapshotSource) -> None:
        whole = source.read(0, source.total_bytes)
        self.index, self.chain, padding_bytes = _SNAPSHOT.unpack_from(whole)
        (self.batch,) = struct.unpack_from("<Q", whole, _SNAPSHOT.size)
        self.store.restore(BytesSource(whole[_SNAPSHOT.size + 8 + padding_bytes :]))
        workload: Any = self.cluster.workload
        workload.truth.compare(self.node, self.store, self.batch)


class NodeTime:
    """The `runtime.groups.replica.Clock` of a simulated node. The monotonic clock drifts and jumps
    ahead. The wall clock is off by `offset_ms`, which jumps both ways. Two readings in a row
    sometimes differ, as on a real clock."""

    __slots__ = ("node", "offset_ms", "random")

    def __init__(self, node: SimNode, random: Random) -> None:
        self.node = node
        self.random = random
        self.offset_ms = random.randint(-3000, 3000)

    def now_s(self) -> float:
        return self.node.clock.now_us / 1e6

    def wall_ms(self) -> int:
        if self.random.random() < 0.04:
            self.offset_ms += self.random.choice((1, 1, 20))
        return self.last_wall_ms

    @property
    def last_wall_ms(self) -> int:
        return EPOCH_MS + self.node.clock.now_us // 1000 + self.offset_ms

    def catch_up(self) -> float:
        ticker = self.node.ticker
        if ticker is not None and self.node.up:
            ticker.catch_up()
        return self.now_s()


class WatchedDriver:
    """Wraps a shard's driver, to name each batch and track its outcome."""

    def __init__(self, watched: WatchedShard, driver: Driver) -> None:
        self.watched = watched
        self.inner = driver
        self.core = driver.core
        self.read = driver.read
        self.reads_now = driver.reads_now

    @property
    def failed(self) -> BaseException | None:
        return self.inner.failed

    @property
    def restoring(self) -> bool:
        return self.inner.restoring

    def defers(self, call: Callable[[], None]) -> bool:
        return self.inner.defers(call)

    def propose(self, commands: Sequence[bytes], done: Callable[[Outcome], None]) -> None:
        watched = self.watched
        workload = watched.workload
        (payload,) = commands
        now, batch = decode_batch(payload)
        if not watched.told_ms - LOOK_MS_MAX <= now <= watched.told_ms:
            watched.violate(16, f"proposes a batch with time {now} at time {watched.told_ms}")
        waiters = done.__self__.waiters if batch else []  # type: ignore[attr-defined]
        records: list[CommandRecord] = list(waiters)
        if [record.args for record in records] != batch:
            watched.violate(15, f"proposes {batch}, and {records} wait for it")
        workload.batch_count += 1
        name = USER_COMMAND.pack(0, watched.node.number, workload.batch_count)
        workload.truth.batches[name] = (records, workload.cluster.clock.now_us)
        if batch:
            watched.proposed.append(records[0])

        def settle(outcome: Outcome) -> None:
            if not watched.lives:
                return
            if batch and records[0] in watched.proposed:
                last = done.__self__.last  # type: ignore[attr-defined]
                if outcome.kind == "applied" and last <= watched.void_last:
                    watched.violate(
                        16, f"{batch} takes effect after earlier commands were rejected"
                    )
                watched.proposed.remove(records[0])
            done(outcome)
            watched.check_counts()

        self.inner.propose([name + payload], settle)


class WatchedShard(Replica):
    """The real `Replica`, with checks around it.

    proposed    the first command of each batch whose outcome is not known.
    unanswered  commands, each with the time of the first `look` at it.
    overdue_us  the true time since which a key is overdue at this leader, or None.
    overdue     the leader's term, and the moment at which that key should have expired.
    told_ms     the last result of `time_ms`.
    void_last   number of the newest command at the last rejection. Commands up to it must not take
                effect after that rejection.
    """

    def __init__(self, workload: ReplicaWorkload, node: SimNode, time: NodeTime) -> None:
        self.workload = workload
        self.node = node
        self.boot = node.boot
        self.time = time
        self.proposed: list[CommandRecord] = []
        self.unanswered: dict[CommandRecord, float | None] = {}
        self.patience_s = node.driver.patience_ticks * workload.cluster.profile.tick_us / 1e6
        self.flush_due = False
        self.overdue_us: int | None = None
        self.overdue = (0, 0)
        self.told_ms = 0
        self.void_last = 0
        #: Lower and upper bound of the time while the store is ahead of the wall clock, and when
        #: they were computed.
        self._bounds_ms = (0.0, 0.0)
        self._bounds_s = 0.0
        machine: Any = node.machine.inner
        driver: Any = node.driver
        driver.forward = workload.forward
        watched: Any = WatchedDriver(self, driver)
        super().__init__(
            0,
            watched,
            machine.store,
            time,
            on_dirty=WatchedShard._dirty,
            on_refused=WatchedShard._refused,
            on_unknown=WatchedShard._unknown,
        )

    @property
    def lives(self) -> bool:
        return self.node.up and self.node.boot == self.boot

    @property
    def under_way(self) -> int:
        return len(self.proposed)

    def violate(self, number: int, text: str) -> None:
        self.workload.cluster.checker.violate(number, self.node.id, text)

    def check_counts(self) -> None:
        if self.inflight != self.under_way:
            self.violate(14, f"inflight is {self.inflight}, of {self.under_way} batches")
        if self.machine.answering != bool(self.under_way):
            self.violate(14, f"answering is {self.machine.answering} with {self.under_way} batches")
        if not self.under_way and self.settled != self.sequence - self.queued:
            self.violate(14, f"settled is {self.settled}, of {self.sequence}, {self.queued} queued")

    def on_fault(self, waiter: Any, error: Exception) -> None:
        raise error

    def time_ms(self) -> int:
        """Check that the shard's time is the wall clock, or continues from the store's time."""
        told_ms = self.told_ms = super().time_ms()
        wall_ms = self.time.last_wall_ms
        now_ms = self.machine.now
        if told_ms < min(wall_ms, now_ms) - LOOK_MS_MAX:
            self.violate(16, f"uses time {told_ms}; wall clock {wall_ms}, store {now_ms}")
        if wall_ms < now_ms:
            now_s = self.time.now_s()
            passed_ms = (now_s - self._bounds_s) * 1000
            least_ms, most_ms = self._bounds_ms
            least_ms = max(now_ms, least_ms + passed_ms * (1 - CLOCK_SLEW))
            most_ms = max(now_ms, most_ms + passed_ms)
            self._bounds_ms, self._bounds_s = (least_ms, most_ms), now_s
            if not least_ms - LOOK_MS_MAX <= told_ms <= most_ms + 1:
                self.violate(16, f"uses time {told_ms}: not in {least_ms} ... {most_ms}")
        elif told_ms > wall_ms:
            self.violate(16, f"uses time {told_ms}; wall clock {wall_ms}, store {now_ms}")
        return told_ms

    def _refuse_batches(self, batches: list[Any]) -> None:
        super()._refuse_batches(batches)
        self.void_last = self.sequence
        self.workload.cluster.checker.coverage["batches given back"] += len(batches)

    # --- callbacks of the shard ----------------------------------------------------------------

    @staticmethod
    def _dirty(shard: Any) -> None:
        if not shard.flush_due:
            shard.flush_due = True
            workload = shard.workload
            workload.cluster.clock.after(workload.random.randrange(300), shard._turn)

    def _turn(self, _: None) -> None:
        self.flush_due = False
        if self.lives:
            self.workload.do(self.node, self._flush)

    def _flush(self, _: None) -> None:
        if self.flush() and self.lives and not self.flush_due:
            self.flush_due = True
            self.workload.cluster.clock.after(round(SHARD_GATHER_S * 1e6), self._turn)

    @staticmethod
    def _refused(
        shard: Any,
        commands: list[list[bytes]],
        waiters: list[Any],
        origins: list[Any],
        since_s: float,
    ) -> None:
        if not since_s <= shard.time.now_s():
            shard.violate(14, f"at {shard.time.now_s()} rejects commands received at {since_s}")
        for args, record, _ in zip(commands, waiters, origins, strict=True):
            assert args is record.args
            record.refuse()

    @staticmethod
    def _unknown(shard: Any, commands: list[list[bytes]], waiters: list[Any]) -> None:
        if waiters[0] in shard.proposed:  # the shard gave up before its driver
            shard.proposed.remove(waiters[0])
        for args, record in zip(commands, waiters, strict=True):
            assert args is record.args
            record.lose()

    # --- periodic work -------------------------------------------------------------------------

    def _check_waits(self) -> None:
        now_s = self.time.now_s()
        for record, seen_s in self.unanswered.items():
            if seen_s is None:
                self.unanswered[record] = now_s
            elif now_s - seen_s > self.patience_s + 1e-6:
                record.violate(16, f"still waits after {now_s - seen_s:.3f} s (rule 7)")

    def look(self, _: None) -> None:
        """Do a node's periodic work, and check that waits end and due keys expire."""
        self.poll()
        if self.lives:
            self.time_out_commands(self.patience_s)
        if not self.lives:
            return
        self._check_waits()
        due_ms = self.machine.next_due_ms
        now_us = self.workload.cluster.clock.now_us
        if due_ms is None or due_ms > self.time_ms() or not self.leads:
            self.overdue_us = None
        elif self.overdue_us is None or self.overdue != (self.core.term, due_ms):
            self.overdue_us, self.overdue = now_us, (self.core.term, due_ms)
        elif (quiet_us := self.workload.quiet_us) is not None and (
            now_us - max(self.overdue_us, quiet_us) > 4 * self.workload.cluster.election_us
        ):
            self.violate(12, f"a key due since {self.overdue_us / 1e6:.6f} s has not expired")
