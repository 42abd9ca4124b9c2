"""A router on a store in memory: answers at once, or writes at the end of the loop turn."""

import time
from collections.abc import Callable, Mapping, Sequence
from types import SimpleNamespace
from typing import Any

from ringleader.runtime.base.replies import NULL_ARRAY, Reply, ReplyError
from ringleader.runtime.base.scheduler import Scheduler, finish
from ringleader.runtime.config.slots import shard_ranges, shard_table
from ringleader.runtime.datadir.level import NEWEST, Level
from ringleader.runtime.groups.attachments import ATTACHED
from ringleader.runtime.groups.leased_reads import LeasedReader
from ringleader.runtime.groups.machine import NO_BATCH
from ringleader.runtime.groups.routing import PENDING, Origin, ReplyWaiter
from ringleader.runtime.membership.planner.requests import AdminReply
from ringleader.services.store.lua.sandbox import Sandbox
from ringleader.services.store.machine.commands import DataCommand, find
from ringleader.services.store.machine.internal import exec_args
from ringleader.services.store.machine.store import Store, encode_batch
from ringleader.services.store.machine.supervisor import Supervisor
from ringleader.services.store.machine.trial import Trial
from ringleader.services.store.redis.cluster_info import NodeView, ShardView, Topology

NOW_MS = 1_700_000_000_000
SANDBOX = Sandbox()


class IdleChain:
    """The chain of a shard that has no batch in flight."""

    is_applying = False
    last_id = next_id = NO_BATCH

    def in_flight(self) -> list[tuple[int, bytes]]:
        return []


class FakeDatabases:
    """The cluster map, as a node that may lag behind it asks for it. `answer` ends the queries."""

    def __init__(self, router: FakeRouter) -> None:
        self.router = router
        self.may_exist = False
        #: The shards of the open databases, of which the router may know only some.
        self.newest: dict[int, int] = {}
        self.queries: list[tuple[int, Callable[[str], None]]] = []
        self.asked_count = 0
        self.failure = ""

    def open(self, database: int, done: Callable[[str], None]) -> None:
        self.queries.append((database, done))
        self.asked_count += 1
        self.router.make_dirty()

    def refresh(self, done: Callable[[str], None]) -> None:
        self.open(0, done)

    def answer(self) -> None:
        router = self.router
        queries, self.queries = self.queries, []
        for database, done in queries:
            if not self.failure:
                if database and database not in self.newest:
                    self.may_exist = True
                    self.newest[database] = len(router.stores)
                    router.stores.append(Store())
                    router.queues.append([])
                router.shard_of_database.update(self.newest)
            done(self.failure)


class FakeLeaderCalls:
    """Calls on a node that leads all shards."""

    def __init__(self, router: FakeRouter) -> None:
        self.router = router
        self.handlers: dict[bytes, Any] = {}

    def call(self, name: bytes, number: int, args: Any, timeout_s: float, answer: Any) -> None:
        replica = SimpleNamespace(
            number=number,
            machine=self.router.stores[number],
            has_wrong_generation=False,
            when_current=lambda call: call(),
        )
        self.handlers[name](replica, args, answer)


class FakeCoordinator:
    """Runs the parts of a transaction one after another, with nothing between them."""

    def __init__(self, router: FakeRouter) -> None:
        self.router = router

    def execute(self, origin: Origin, parts: Any, waiter: ReplyWaiter, shard_count: int) -> Reply:
        router = self.router
        for number, part in parts.items():
            if number in router.refusing:
                return router.refusing[number]
            if router._apply(number, [[b"EXEC", part[1], exec_args([], [])[2]]]) != [[]]:
                return NULL_ARRAY
        return [
            router._apply(number, [[b"SCRIPT.EXEC" if part[3:] else b"EXEC", *part[1:]]])[0]
            for number, part in parts.items()
        ]


class _CountedReplica:
    """What a `LeasedReader` needs after its check. Its reads count as the router's."""

    driver = core = clock = None

    def __init__(self, router: FakeRouter, machine: Store) -> None:
        self._router, self.machine = router, machine

    @property
    def reads(self) -> int:
        return self._router.reads

    @reads.setter
    def reads(self, count: int) -> None:
        self._router.reads = count


class FakeRouter:
    """Shards that are stores of this process.

    Args:
        beside: another router of the cluster, with which it shares the shards.
        defers_reads: reads are, too, as a node does that has to ask another.
        deferred: writes are answered by `commit()`, in one batch for each shard, as a node does.
    """

    def __init__(
        self,
        shard_count: int = 4,
        *,
        deferred: bool = False,
        defers_reads: bool = False,
        host: str = "127.0.0.1",
        beside: FakeRouter | None = None,
    ) -> None:
        self.supervisor = Supervisor()
        self.receivers: Callable[[bytes], int] = lambda channel: 0
        self.routers = [self] if beside is None else beside.routers
        if beside is not None:
            self.routers.append(self)
        self.name = f"eu-{len(self.routers)}"
        self.dc = "eu"
        self.level = Level(NEWEST)
        self.host = host
        self.port = 0
        self.scheduler = Scheduler()
        self.clock = SimpleNamespace(now_s=time.monotonic, wall_ms=lambda: self.now_ms)
        self.timeout_s, self.is_reserved, self.nearly_full = 5.0, False, set()
        self.leader_calls = FakeLeaderCalls(self)
        self.shard_count = shard_count
        self.shard_of_slot = tuple(shard_table(shard_count))
        self.nodes_of_shard = [(self.name,)] * (shard_count + 15)  # with those of databases
        self.local_replicas = [None] * len(self.nodes_of_shard)
        self.slot_shards = list(range(shard_count))
        self.shard_of_database: dict[int, int] = {}
        self.databases = FakeDatabases(self)
        self.deferred = deferred
        self.defers_reads = defers_reads
        self.reads = 0
        #: Commands that were queued, and how many of them at most at a time.
        self.begun_count = 0
        self.widest_count = 0
        self.stores = [Store() for _ in range(shard_count)] if beside is None else beside.stores
        self.now_ms = NOW_MS
        self.queues: list[list[tuple[list[bytes], ReplyWaiter]]] = [[] for _ in range(shard_count)]
        self.is_dirty = False
        self.on_dirty: Any = None
        self.refusing: dict[int, ReplyError] = {}
        self._index = 0
        self.cluster_name, self.election_s = "demo", 0.5
        #: The databases from which this node is cut off.
        self.cut_off: set[int] = set()
        self.unpolled_s = 0.0
        #: The shards that `commit` leaves out, as if a script held them.
        self.held: set[int] = set()
        #: The shards whose commands would wait on this node, as behind a full link.
        self.backed_up: set[int] = set()

    def reaches_at_once(self, number: int) -> bool:
        return number not in self.backed_up

    def known_leader(self, number: int) -> str | None:
        return self.name

    def abandon(self, origin: Origin) -> None:
        origin.has_given_up = True

    def execute(
        self,
        origin: Origin,
        command: DataCommand,
        args: list[bytes],
        number: int,
        waiter: ReplyWaiter,
        is_alone: bool = False,
    ) -> Reply:
        if self.refusing and number in self.refusing:
            return self.refusing[number]
        if self.deferred and (command.is_write or self.defers_reads or origin.pending.get(number)):
            origin.pending[number] = 1
            self.queues[number].append((args, waiter))
            self.begun_count += 1
            self.widest_count = max(self.widest_count, sum(map(len, self.queues)))
            self.make_dirty()
            return PENDING
        if command.is_write:
            return self._apply(number, [args])[0]
        return self.stores[number].read(args)

    def is_overdue(self, deadline_s: float) -> bool:
        return deadline_s <= self.clock.now_s()

    def execute_until_known(self, *arguments: Any) -> Reply:
        return self.execute(*arguments[:-1])

    def no_space_error(
        self, command: DataCommand, args: list[bytes], has_reserve: bool
    ) -> ReplyError | None:
        return None

    def make_dirty(self) -> None:
        if not self.is_dirty:
            self.is_dirty = True
            if self.on_dirty is not None:
                self.on_dirty()

    def leased_reader(self, number: int, is_first: bool) -> Any:
        if self.defers_reads or number in self.refusing or self.stores[number].expires:
            return None
        return LeasedReader(_CountedReplica(self, self.stores[number]), None)

    def begin_writes(
        self,
        origin: Origin,
        commands: list[list[bytes]],
        number: int,
        waiters: Sequence[ReplyWaiter],
    ) -> bool:
        if not self.deferred or number in self.refusing:
            return False
        for args, waiter in zip(commands, waiters, strict=True):
            command = find(args[0])
            assert command is not None
            assert self.execute(origin, command, args, number, waiter) is PENDING
        return True

    def _apply(self, number: int, commands: list[list[bytes]]) -> list[Reply]:
        self._index += 1
        if any(args[-1] is ATTACHED for args in commands):
            store = self.stores[number]
            store.level = lambda: self.level.active
            trial = Trial(
                store,
                SANDBOX.run,
                self.no_space_error,
                supervisor=self.supervisor,
                receivers=self.receivers,
            )
            commands = finish(trial.rewriting(IdleChain(), self.now_ms, commands))
        [replies] = self.stores[number].apply([(self._index, encode_batch(self.now_ms, commands))])
        assert replies is not None
        return replies

    def commit(self) -> None:
        """Execute what is queued, and answer it."""
        self.is_dirty = False
        self.databases.answer()
        for number, queue in enumerate(self.queues):
            if queue and number not in self.held:
                self.queues[number] = []
                replies = self._apply(number, [args for args, _ in queue])
                for (_, waiter), reply in zip(queue, replies, strict=True):
                    waiter.resolve(reply)

    def change_map(self, request: Any, by: str, done: Callable[[AdminReply], None]) -> None:
        done(AdminReply("refused", "this router has no cluster map"))

    leader_dcs: tuple[str, ...] = ()

    def is_hidden(self, name: str) -> bool:
        return False

    def why_unready(self, database: int) -> list[str]:
        return ["it reaches no shard's leader"] if database in self.cut_off else []

    def nodes(self) -> tuple[NodeView, ...]:
        return self.topology().nodes

    def topology(self) -> Topology:
        nodes = tuple(
            NodeView(node.name, "abc"[at] * 40, node.host, node.port, node.dc, "a")
            for at, node in enumerate(self.routers)
        )
        names = tuple(node.name for node in nodes)
        shards = tuple(
            ShardView(number, (ends,), names[number % len(names)], names, term=number + 1)
            for number, ends in enumerate(shard_ranges(self.shard_count))
        )
        return Topology(nodes, shards)

    def info(self) -> Mapping[str, Mapping[str, Any]]:
        return {"keyspace": {"db0": f"keys={sum(len(store.data) for store in self.stores)}"}}
