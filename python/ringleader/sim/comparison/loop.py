"""Runs a consensus group in one thread with no I/O, to measure the cost of the cores alone.

In a `LoopGroup`, a loop handles each `Ready`, and the core's log is the only storage. In a
`DriverGroup`, each core has a `Driver` and a `MemoryStorage`. With a `codec`, each message is
encoded and decoded on its way. The state machine counts the commands and computes their CRC32C.

The module is compiled, so that the interpreter's time is not measured. The loops around libraft and
etcd's raft are compiled too (bench/consensus/peer_*).
"""

from __future__ import annotations

import gc
from collections.abc import Callable, Sequence
from statistics import median, quantiles
from time import perf_counter_ns
from typing import Any

from ringleader.consensus.driver import Driver, Outcome, Recovered
from ringleader.consensus.log import Entries
from ringleader.consensus.ready import BytesSource, Snapshot, SnapshotSource
from ringleader.consensus.wire import Codec
from ringleader.hashing import crc32c
from ringleader.sim.comparison.algorithms import Algorithm
from ringleader.storage.memory import MemoryStorage

PAYLOAD_BYTES = 64
#: The target duration of one timing of one algorithm.
TURN_NS = 30_000_000


def payloads(count: int) -> list[bytes]:
    """Return `count` commands to propose. Each is its sequence number, repeated eight times."""
    return [number.to_bytes(8, "little") * (PAYLOAD_BYTES // 8) for number in range(count)]


class Machine:
    """The base class of the measured state machines, which keep only a count and a checksum."""

    def __init__(self) -> None:
        self.count = 0
        self.crc = 0

    def apply(self, entries: Entries) -> Sequence[Any]:
        """Add committed entries to the count and the checksum, and return one result for each."""
        raise NotImplementedError

    def snapshot(self) -> bytes:
        """Return an empty snapshot, because the measurements never restore one."""
        return b""

    def restore(self, source: SnapshotSource) -> None:
        """Ignore a snapshot, because no node of the measured group falls behind."""


class Columns(Machine):
    """A state machine that reads all payloads of a batch at once, without copying them."""

    def apply(self, entries: Entries) -> Sequence[Any]:
        """Count the entries, and add their payloads to the checksum as one buffer."""
        count = entries.last - entries.first + 1
        self.count += count
        self.crc = entries._crc32c(self.crc)
        return b"\0" * count  # the cheapest sequence of this length


class Commands(Machine):
    """A state machine that takes each command as a separate `bytes` object."""

    def apply(self, entries: Entries) -> Sequence[Any]:
        """Count the commands and add them to the checksum. Each command is its own result."""
        commands = entries.commands()
        self.count += len(commands)
        self.crc = crc32c(b"".join(commands), self.crc)
        return commands


class LoopGroup:
    """A group of bare cores in one thread, with an elected leader.

    `propose()` returns when every node has applied the commands. With eager_commit=False, followers
    apply them only after `settle()`.
    """

    def __init__(
        self,
        count: int,
        machine: type[Machine],
        algorithm: Algorithm,
        codec: Codec | None = None,
        **settings: Any,
    ) -> None:
        self._encode: Any = None if codec is None else codec.encode
        self._decode: Any = None if codec is None else codec.decode
        voters = range(1, count + 1)
        config = algorithm.config(**settings)
        self.machines = [machine() for _ in voters]
        self.cores = [
            algorithm.make(number, voters, recovered=Recovered(), config=config, seed=number)
            for number in voters
        ]
        self._by_id = {core.id: core for core in self.cores}
        self.leader = self.cores[0]
        self.leader.campaign()
        self.work()
        assert self.leader.role == "leader"

    def work(self) -> None:
        """Handle each core's `Ready` and deliver its messages, until no core has any work left."""
        busy = True
        while busy:
            busy = False
            for at, core in enumerate(self.cores):
                if core._has_ready():
                    busy = True
                    ready = core.ready()
                    if ready.committed is not None:
                        machine = self.machines[at]
                        machine.apply(ready.committed)
                    core.advance(ready)
                    for message in ready.messages:
                        if self._encode is not None:
                            message = self._decode(self._encode(message))
                        other = self._by_id[message.to]
                        other.step(message)

    def propose(self, commands: list[bytes]) -> None:
        """Propose commands on the leader, and run the group until it is idle."""
        self.leader.propose(commands)
        self.work()

    def settle(self) -> None:
        """Send a heartbeat, so that every node learns the commit index."""
        self.leader.tick(self.leader.config.heartbeat_ticks)
        self.work()

    def forget(self) -> None:
        """Compact every node's log up to its last applied entry, as a snapshot does."""
        for core in self.cores:
            index = core.last_applied
            membership = core.membership_at(index)
            core.compact(Snapshot(index, core.log.term(index), membership, BytesSource(b""), 0))


class DriverGroup:
    """A group like `LoopGroup`, whose cores run as in a node: each entry is stored once more, and
    the proposer is told its outcome. The group is also the transport of its drivers."""

    def __init__(
        self,
        count: int,
        machine: type[Machine],
        algorithm: Algorithm,
        codec: Codec | None = None,
        **settings: Any,
    ) -> None:
        self._encode: Any = None if codec is None else codec.encode
        self._decode: Any = None if codec is None else codec.decode
        voters = range(1, count + 1)
        config = algorithm.config(**settings)
        self.machines = [machine() for _ in voters]
        self.drivers = [
            Driver(
                algorithm.make(number, voters, recovered=Recovered(), config=config, seed=number),
                MemoryStorage(),
                self,
                self.machines[number - 1],
                keep_entries=0,
            )
            for number in voters
        ]
        #: The messages that were sent since the group was last idle, in order.
        self._sent: list[Any] = []
        self._outcomes: list[Outcome] = []
        self._done = self._outcomes.append
        self.leader = self.drivers[0]
        core: Any = self.leader.core
        core.campaign()
        self.leader.pump()
        self.work()
        assert core.role == "leader"

    def send(self, messages: Sequence[Any]) -> None:
        """Queue messages for `work`."""
        for message in messages:
            self._sent.append(message)

    def work(self) -> None:
        """Deliver the messages one by one, until none is left."""
        for message in self._sent:  # the list grows meanwhile
            if self._encode is not None:
                message = self._decode(self._encode(message))
            to = message.to
            driver = self.drivers[to - 1]
            driver.receive(message)
        del self._sent[:]

    def propose(self, commands: list[bytes]) -> None:
        """Propose commands on the leader, and run the group until it is idle."""
        self.leader.propose(commands, self._done)
        self.work()
        outcome = self._outcomes.pop()
        assert outcome.kind == "applied"

    def settle(self) -> None:
        """Send a heartbeat, so that every node learns the commit index."""
        core: Any = self.leader.core
        self.leader.tick(core.config.heartbeat_ticks)
        self.work()

    def forget(self) -> None:
        """Compact every node's log up to its last applied entry."""
        for driver in self.drivers:
            driver.take_snapshot()


class Lap:
    """A repeatable measurement that proposes `count` commands in batches. `group` is a running
    group with the methods of `LoopGroup`."""

    def __init__(self, group: Any, batch: int, count: int) -> None:
        commands = payloads(count)
        self.group = group
        self.batches = [commands[at : at + batch] for at in range(0, count, batch)]

    def prepare(self) -> None:
        """Compact the logs and reset the machines' counters, before the next timed run."""
        self.group.settle()
        self.group.forget()
        for machine in self.group.machines:
            machine.count = machine.crc = 0

    def run(self) -> None:
        """Propose all batches, one after the other."""
        propose = self.group.propose
        for commands in self.batches:
            propose(commands)

    def run_and_settle(self) -> None:
        """Propose all batches, and then let the followers apply the last of them."""
        self.run()
        self.group.settle()

    def seen(self) -> tuple[int, int]:
        """Return the count and the checksum of the applied commands, which all nodes must share."""
        sums = {(machine.count, machine.crc) for machine in self.group.machines}
        assert len(sums) == 1, f"the nodes differ: {sums}"
        return sums.pop()


def race(
    contestants: Sequence[Algorithm],
    nodes: int,
    batch: int,
    *,
    rounds: int,
    turn_ns: int = TURN_NS,
    clock_ns: Callable[[], int] = perf_counter_ns,
) -> list[list[float]]:
    """Time the algorithms in `contestants`, and return each one's nanoseconds per proposal for each
    round.

    The contestants take turns in rotating order, so per-round ratios hold on a noisy machine.
    """
    count = batch * max(1, 1000 // batch)
    wanted = (count, crc32c(b"".join(payloads(count))))
    laps = [Lap(LoopGroup(nodes, Columns, each), batch, count) for each in contestants]

    def turn(lap: Lap, repeats: int) -> float:
        took = 0
        for _ in range(repeats):
            lap.prepare()
            began = clock_ns()
            lap.run()
            took += clock_ns() - began
        return took / repeats

    turn(laps[0], 1)
    repeats = max(1, round(turn_ns / max(1.0, turn(laps[0], 1))))
    times: list[list[float]] = [[] for _ in laps]
    for number in range(rounds):
        gc.collect()
        gc.disable()
        try:
            for place in range(len(laps)):
                at = (place + number) % len(laps)
                times[at].append(turn(laps[at], repeats) / count)
        finally:
            gc.enable()
    for lap in laps:
        assert lap.seen() == wanted, "a node has not applied what was proposed"
    return times


def spread(values: Sequence[float]) -> tuple[float, float, float]:
    """Return the lower quartile, the median and the upper quartile of `values`."""
    if len(values) == 1:
        return values[0], values[0], values[0]
    low, _, high = quantiles(values, n=4, method="inclusive")
    return low, median(values), high
