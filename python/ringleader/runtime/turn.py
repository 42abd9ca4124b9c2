# cython: auto_pickle=False
"""Does a node's work once for each wake-up of its event loop.

An iteration of the loop first takes in all commands, messages and finished disk writes. Then one
*turn* does the work that follows from them:

1. The services queue the commands that they have held back (`Worker.before_turn`), and the GETs
   for each shard that another node leads become one request (`SharedGets`).
2. The replicas with new commands propose them together, each as one batch (`Proposer`).
3. Each peer gets one frame. This comes first, because a follower's disk is farther than the own.
4. The write-ahead log writes the records of all groups, with one append and one sync.
5. The services send their replies to clients (`Worker.after_turn`).

A step names the queues that hold its work, and is left out while they are empty. Only the turn of
the node's timer runs all steps.

Time is counted in ticks of a clock that also runs while the process is suspended. Before a node
relies on a lease, it counts all ticks that have passed. So a node that was suspended for a while
knows that its lease has expired. An idle node sleeps through the ticks at which nothing is due.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence, Sized
from typing import Any

from ringleader.consensus.message import Message
from ringleader.consensus.repair import LossNotice
from ringleader.runtime.base.clock import NodeClock
from ringleader.runtime.base.timer import NodeTimer
from ringleader.runtime.groups.proposer import Proposer
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.membership.map.cluster_map import title
from ringleader.runtime.observer import NodeObserver
from ringleader.runtime.registry import ReplicaRegistry
from ringleader.runtime.service import Worker
from ringleader.runtime.service_set import ServiceSet


class _Step:
    """A call in each turn in which one of `queues` is not empty. With None, it is in all turns."""

    def __init__(self, call: Callable[[], Any], queues: Sequence[Sized] | None = None) -> None:
        self.call = call
        self.queues = queues

    def is_due(self) -> bool:
        if self.queues is None:
            return True
        for queue in self.queues:  # noqa: SIM110, because a generator costs more than the checks
            if len(queue):
                return True
        return False


class Turn:
    """Takes a node's input from its peers, its disk and its timer, and runs its turns.

    The parts of a node need `wake` when they are built, so `connect` names them afterwards.

    Attributes:
        timer: wakes the node for its ticks and its periodic jobs.
        proposer: collects the replicas that have commands for the next turn.
        is_stopped: no more turns run.
        count: the number of turns so far.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, clock: NodeClock) -> None:
        self._loop = loop
        self._clock, self._catch_up = clock, clock.catch_up
        self._call_soon = loop.call_soon
        self._run = self.run
        self._is_due = self.is_stopped = False
        self.count = 0
        self.timer = NodeTimer(loop, clock, self._on_timer)
        self.proposer = Proposer(loop, clock.now_s, self.wake, self._report, self._on_overdue)

    def connect(
        self,
        registry: ReplicaRegistry,
        observer: NodeObserver,
        services: ServiceSet,
        poll_disk: Callable[[], object],
        has_log: bool,
    ) -> None:
        """Name the parts that a turn drives. The services must be attached."""
        self._registry, self._running = registry, registry.running
        self._router, self._requests = registry.router, registry.router.requests
        self._slow_turns, self._poll_disk = observer.turns, poll_disk
        self._heartbeat_ticks = registry.config.heartbeat_ticks
        flush_peers = _Step(registry.peers.flush, [registry.peers.dirty])
        self._before = [
            _Step(observer.memory.before_turn, [observer.memory.watched]),
            *[_Step(it.before_turn, it.inputs) for it in services.with_hook(Worker.before_turn)],
            _Step(self._router.shared_gets.flush, [self._router.shared_gets.blocks]),
        ]
        self._after = [
            _Step(self.proposer.flush, self.proposer.queues),
            flush_peers,
            *[_Step(registry.wal.flush, [registry.wal.waiting])] * has_log,
            flush_peers,  # messages that waited only for earlier writes
            *[_Step(it.after_turn, it.outputs) for it in services.with_hook(Worker.after_turn)],
        ]
        self._needs_ticks = [
            _Step(it.needs_ticks, it.inputs) for it in services.with_hook(Worker.needs_ticks)
        ]

    # --- input ----------------------------------------------------------------------------------

    def wake(self) -> None:
        """Have the event loop soon propose the queued commands and send the queued messages."""
        if not self._is_due:
            self._is_due = True
            self._call_soon(self._run)

    def on_disk(self) -> None:
        """Handle finished disk writes, and at once send the messages and replies that follow."""
        self._is_due = True  # the turn follows at once
        if self.timer.is_asleep:
            self.attempt(self._catch_up)
        self.attempt(self._poll_disk)
        self._work(False)

    def on_messages(self, peer: str, messages: list[tuple[int, Message]]) -> None:
        """Deliver a peer's consensus messages to their replicas, in one batch for each group.

        A message for a replica id that does not run here is dropped. A leader's notice of lost
        entries never reaches a core, which would repair itself under its old id.
        """
        if not self._clock.is_set:
            return  # a message could make this node a leader, whose time enters the log
        self._catch_up()
        batches: dict[Replica, list[Message]] = {}
        for number, message in messages:
            if (replica := self._running.get(number)) is not None and message.to == replica.id:
                if type(message) is LossNotice:
                    whose = replica.title or title(number)
                    self._registry.on_loss(f"the leader of {whose} has noticed that")
                    batches.clear()
                    break
                batches.setdefault(replica, []).append(message)
        for replica, batch in batches.items():
            replica.receive(batch)
        self.wake()

    def _on_overdue(self) -> None:
        """Stop holding entries back from followers, because those of the quorum are slow."""
        if not self.is_stopped:
            self.attempt(self._registry.peers.flush_delayed)

    def _on_timer(self) -> None:
        """Advance the clocks of all groups, retry the commands that wait for a leader, and do the
        periodic work that is due. Then set the timer again."""
        ticks = 1
        try:
            self._is_due = True  # the turn follows at once
            self.attempt(self._catch_up)
            self.attempt(self._router.tick)
            self.timer.run_jobs(self.attempt)
            self._work(True)
            self._registry.prepare_sleep(self._ticks_until_heartbeat())
            ticks = self._ticks_until_due()
        finally:
            self._slow_turns.beat(self.timer.set(ticks))

    # --- a turn ---------------------------------------------------------------------------------

    def run(self) -> None:
        """Propose queued commands, send queued messages, write the log, and answer clients."""
        self._work(False)

    def _work(self, runs_all: bool) -> None:
        if self.is_stopped:
            return
        self.count += 1
        if self.timer.is_asleep:
            self.attempt(self._catch_up)
        for step in self._before:
            if runs_all or step.is_due():
                self.attempt(step.call)
        if self._requests.is_due:
            self.attempt(self._requests.flush)
            if self._requests.is_due:  # the router holds more, for the next turn
                self._call_soon(self.wake)
        self._is_due = False
        for step in self._after:
            if runs_all or step.is_due():
                self.attempt(step.call)
        if self.timer.is_asleep:
            self._slow_turns.pause(self.timer.advance(self._ticks_until_due()))

    def attempt(self, call: Callable[[], object]) -> None:
        """Call `call`, and report an exception without interrupting the caller."""
        try:
            call()
        except Exception as error:
            self._report(error)

    def _report(self, error: Exception) -> None:
        """Pass the exception of one step of a turn to the event loop's handler."""
        self._loop.call_exception_handler(
            {"message": f"a step of a turn failed: {error!r}", "exception": error}
        )

    # --- sleep ----------------------------------------------------------------------------------

    def _ticks_until_heartbeat(self) -> int:
        """Return the ticks until all idle leaders of this node send their heartbeats together."""
        return self._heartbeat_ticks - self._clock.ticks % self._heartbeat_ticks

    def _ticks_until_due(self) -> int:
        """Return how many ticks may pass until one is needed, unless input arrives.

        It is at most a heartbeat interval, because groups take a longer gap for a stall.
        """
        if self._registry.is_busy or self._router.needs_ticks or not self._clock.is_set:
            self.timer.note_work()
            return 1
        if self._registry.quiescence.quiescer.has_awake:
            self.timer.note_work()  # the node may sleep, but its lazy jobs keep their period
        for step in self._needs_ticks:
            if step.is_due() and step.call():
                return 1
        return max(1, self._registry.ticks_until_due(self._ticks_until_heartbeat()))
