"""Adds the real Redis front end to a simulated node, and counts the events in its stores."""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from typing import Any, Final, cast

from ringleader.consensus.driver import Driver, StateMachine
from ringleader.limits import COORDINATOR_DEFER_S
from ringleader.runtime.base.replies import Reply, ReplyError
from ringleader.runtime.groups import request_ids
from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.services.store.lua.sandbox import Sandbox
from ringleader.services.store.machine.store import Store
from ringleader.services.store.machine.trial import Trial
from ringleader.services.store.redis.commands.table import TABLE
from ringleader.services.store.redis.session import RedisSession
from ringleader.services.store.redis.state import ServerState
from ringleader.services.store.split_log import SplitLog
from ringleader.services.store.splitter import stable_shards
from ringleader.sim.scenarios.cluster.computer import Computer
from ringleader.sim.scenarios.cluster.process import Process
from ringleader.sim.scenarios.cluster.wire import Frame

_REFUSALS: Final = {
    request_ids.NO_SESSION: "refused: their session has ended",
    request_ids.SPLIT: "refused: their shard was split",
    request_ids.GIVEN_UP: "refused: below the watermark",
}


class PythonScripts:
    """Stands in for the Lua sandbox, whose limit on time would make runs differ."""

    def check(self, text: bytes) -> None:
        """Accept any text as a script."""

    def run(
        self, sha: bytes, text: bytes, keys: list[bytes], argv: list[bytes]
    ) -> Generator[list[bytes] | None, Any, Reply]:
        """Run a script: yield each command to get its reply, or None to pause."""
        raise NotImplementedError


class ObservedStore(Store):  # type: ignore[misc]
    """The store of a replica, which counts void batches, and refused or repeated requests."""

    __slots__ = ("_process", "_shard")

    def __init__(self, process: Any, shard: int) -> None:
        super().__init__(process.active_level, has_time=process.pacer.has_time)
        self._process = process
        self._shard = shard

    def cover(self, what: str) -> None:
        """Count an event in the current log entry for the coverage report."""
        self._process.checker.count_once(what, self._shard, self.applied)

    def run_request(self, args: list[bytes]) -> Reply:
        """Run a request, and count it if its session answers or refuses it."""
        reply = super().run_request(args)
        if type(reply) is list or type(reply) is ReplyError:
            what = _REFUSALS[reply] if type(reply) is ReplyError else "answered from their record"
            self.cover(f"requests {what}")
        return reply

    def _is_next(self, link: bytes) -> bool:
        """Check a batch's link, and count the batch if it is void."""
        is_next = super()._is_next(link)
        if not is_next:
            self.cover("batches voided")
        return is_next


class RedisProcess(Process):
    """One run of a simulated node that serves Redis clients.

    Attributes:
        state: the state that the node's Redis sessions share.
        awake: the functions that pass on the replies of a session at the end of this turn.
        deaf_until_us: until then, the node gets commands from its peers, but no consensus messages.
    """

    store_type = ObservedStore

    def __init__(self, computer: Computer, scripts: PythonScripts) -> None:
        super().__init__(computer)
        cluster: Any = self  # the commands of the clients ask only for its name and level
        self.level = self.router.relay.level
        self.state: ServerState[RedisSession] = ServerState(
            self.router, cluster, TABLE, clock_s=lambda: self.wall_ms() / 1000
        )
        self._scripts = scripts
        self.state.scripts.sandbox = cast("Sandbox", self._scripts)
        self.awake: dict[Callable[[], None], None] = {}
        self.deaf_until_us = 0
        self._starting = 0
        self.router.requests.wake = lambda: None  # a turn follows every event
        #: The bytes that clients had sent when the first of the deferred commits was deferred.
        self._deferred_at_bytes = 0
        self._commits_due_us = 0
        self.state.transactions.sender.on_deferred = self._await_command

    def _await_command(self) -> None:
        """Have the deferred commits sent when any client sends something, or after a short time."""
        self.checker.coverage["commits deferred"] += 1
        delay_us = round(COORDINATOR_DEFER_S * 1e6)
        self._deferred_at_bytes = self.state.bytes_in
        self._commits_due_us = self.site.clock.now_us + delay_us
        self.computer.later(delay_us, self._send_due_commits)

    def _send_due_commits(self) -> None:
        """Send the deferred commits, if a client has sent something or their time has come."""
        is_due = self.site.clock.now_us >= self._commits_due_us
        if is_due or self.state.bytes_in != self._deferred_at_bytes:
            self.state.transactions.sender.send_deferred()

    def use_map(self, map: ClusterMap) -> None:
        """Route by a new cluster map, and pipeline transactions only on its stable shards."""
        super().use_map(map)
        self.state.stable_shards = stable_shards(map, self.name)

    @property
    def is_busy(self) -> bool:
        """Return whether the node waits for the outcome of any command, even of a closed client."""
        is_proposing = any(
            it.settled < it.sequence or it.holds.count for it in self.shards.values()
        )
        is_waiting = self.state.blocking.unsettled_count or self.state.transactions.is_busy
        return bool(is_proposing or self.router.needs_ticks or is_waiting)

    def tick(self, count: int) -> None:
        """Do the node's periodic work, and end the waits of blocking pops that are over."""
        super().tick(count)
        self.state.blocking.tick()
        self.state.transactions.tick()

    def receive(self, frame: Frame) -> None:
        """Take a peer's frame, unless a fault loses it."""
        if self.site.clock.now_us >= self.deaf_until_us:
            super().receive(frame)

    def has_time(self) -> bool:
        """Return whether a script may go on in this turn. With the faults `pieces`, it may not."""
        return self.pacer.has_time()

    def start_replica(
        self,
        group: int,
        replica_id: int,
        initial_members: Sequence[str],
        machine: StateMachine | None,
    ) -> Driver:
        """Start a replica whose store is observed."""
        self._starting = group
        driver = super().start_replica(group, replica_id, initial_members, machine)
        if isinstance(store := driver.machine, Store) and store.trial is None:
            store.trial = Trial(store, self._scripts.run, clock_s=self.now_s)
        return driver

    def prepare_split(self, group: int) -> SplitLog:
        """Create the initial log of a new shard, whose store is observed."""
        self._starting = group
        return super().prepare_split(group)

    def _store(self) -> Store:
        """Return an empty store for the shard that is starting."""
        return self.store_type(self, self._starting)

    def turn(self) -> None:
        """End an event-loop turn, and then send the clients their replies."""
        requests = self.router.requests
        while True:
            self.state.blocking.flush()
            if self.state.transactions.sender.deferred:
                self._send_due_commits()
            requests.flush()
            super().turn()
            if not self.computer.up:
                return
            awake, self.awake = self.awake, {}
            for flush in awake:
                flush()
            is_due = requests.is_due or self.state.blocking.waits.changed
            if not (is_due or self.awake or self._dirty or self.wire.frames):
                break
        if requests.repeats:
            self.checker.coverage["requests repeated"] += requests.repeats
            requests.repeats = 0
