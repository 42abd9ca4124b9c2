"""The faults that a service notices in its process: wall clocks that jump, and long pauses."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any, Final

from ringleader.consensus.membership import NodeId
from ringleader.sim.profiles import ClockFaults
from ringleader.sim.workload import Workload
from ringleader.sim.world import SimNode

#: The start time of the wall clocks, in ms since 1970.
EPOCH_MS: Final = 1_750_000_000_000
#: The mean time between jumps of any wall clock, and the largest usual jump.
JUMP_EVERY_US: Final = 1_000_000
JUMP_MS: Final = 5_000
#: Some jumps are longer than a WATCH lasts.
FAR_JUMP_MS: Final = 70_000
FAR_JUMP_RATE: Final = 0.08

#: The mean time between two pauses of a process.
STOP_EVERY_US: Final = 2_000_000


class NodeTime:
    """The monotonic clock and the wall clock of a simulated node, as its replica reads them.

    The monotonic clock drifts and jumps ahead. The wall clock is off by `offset_ms`, which jumps
    both ways. Two readings in a row sometimes differ, as on a real clock.
    """

    __slots__ = ("node", "offset_ms", "random")

    def __init__(self, node: SimNode, random: Random) -> None:
        self.node = node
        self.random = random
        self.offset_ms = random.randint(-3000, 3000)

    def now_s(self) -> float:
        """Return the node's monotonic time, in seconds."""
        return self.node.clock.now_us / 1e6

    def wall_ms(self) -> int:
        """Read the node's wall clock in ms, and sometimes advance it a little first."""
        if self.random.random() < 0.04:
            self.offset_ms += self.random.choice((1, 1, 20))
        return self.last_wall_ms

    @property
    def last_wall_ms(self) -> int:
        """Return the node's wall clock in ms, without advancing it."""
        return EPOCH_MS + self.node.clock.now_us // 1000 + self.offset_ms

    def catch_up(self) -> float:
        """Deliver the node's overdue ticks to its driver, and return the monotonic time."""
        ticker = self.node.ticker
        if ticker is not None and self.node.up:
            ticker.catch_up()
        return self.now_s()


class PausedNode:
    """A paused node, with the calls and messages that wait for it."""

    __slots__ = ("boot", "calls", "messages", "node")

    def __init__(self, node: SimNode) -> None:
        self.node = node
        self.boot = node.boot
        self.calls: list[Callable[[Any], object]] = []
        self.messages: list[Any] = []


class ProcessWorkload(Workload):
    """A workload that also gives each node a wall clock, makes it jump, and pauses processes.

    A subclass sets `random`, and calls `schedule_faults` at the end of its constructor.
    """

    random: Random

    def schedule_faults(self) -> None:
        """Schedule the jumps and pauses of the fault phase, if the run has faults of clocks."""
        cluster = self.cluster
        self.times: dict[NodeId, NodeTime] = {}
        self.stopped: dict[NodeId, PausedNode] = {}
        if cluster.faults.clock != ClockFaults():
            at_us = 0
            while (at_us := at_us + self.random.randrange(2 * JUMP_EVERY_US)) < cluster.until_us:
                cluster.clock.after(at_us, self._jump)
        if cluster.faults.clock.late_rate:
            at_us = 0
            while (at_us := at_us + self.random.randrange(2 * STOP_EVERY_US)) < cluster.until_us:
                cluster.clock.after(at_us, self._stop)

    def time(self, node: SimNode) -> NodeTime:
        """Return a node's clocks, which outlive its restarts."""
        time = self.times.get(node.id)
        if time is None:
            random = Random(f"{self.cluster.seed}:wall:{node.id}")
            time = self.times[node.id] = NodeTime(node, random)
        return time

    def _jump(self, _: None) -> None:
        """Move a random node's wall clock forwards or backwards."""
        random = self.random
        nodes = list(self.cluster.nodes.values())
        node = nodes[random.randrange(len(nodes))]
        most = FAR_JUMP_MS if random.random() < FAR_JUMP_RATE else JUMP_MS
        by_ms = random.randint(-most, most)
        self.time(node).offset_ms += by_ms
        self.cluster.note("wall clock", node.id, f"jumps by {by_ms} ms")
        self.cluster.checker.coverage["jumps of wall clocks"] += 1

    def do(self, node: SimNode, call: Callable[[Any], object]) -> None:
        """Run a client's call on a node. If the node is paused, queue the call."""
        stop = self.stopped.get(node.id)
        if stop is not None and stop.boot == node.boot:
            stop.calls.append(call)
        else:
            node.run(call, None)

    def _stop(self, _: None) -> None:
        """Pause a process, usually the leader, while its clocks keep running."""
        random = self.random
        nodes = [node for node in self.cluster.nodes.values() if node.up]
        node = self.cluster.leader() if random.random() < 0.7 else None
        if node is None and nodes:
            node = nodes[random.randrange(len(nodes))]
        if node is None or node.id in self.stopped or node.ticker is None:
            return
        lasts_us = random.randrange(1, 4 * self.cluster.election_us)
        stop = self.stopped[node.id] = PausedNode(node)
        node.ticker.late_us = lasts_us
        self.cluster.network.attach(node.id, stop.messages.append)
        self.cluster.checker.coverage["processes stopped"] += 1
        self.cluster.note("stops", node.id, f"for {lasts_us / 1e6:.6f} s")
        self.cluster.clock.after(lasts_us, self._resume, stop)

    def _resume(self, stop: PausedNode) -> None:
        """Resume a paused process, which handles clients first, then peers, then its timer."""
        node = stop.node
        del self.stopped[node.id]
        if not node.up or node.boot != stop.boot:
            return
        self.cluster.note("goes on", node.id, "")
        self.cluster.network.attach(node.id, node.receive)
        for call in stop.calls:
            node.run(call, None)
        for message in stop.messages:
            if node.up and node.boot == stop.boot:
                node.receive(message)
