"""A `NodeGroup` with three shards, whose nodes coordinate and recover transactions."""

from collections.abc import Callable, Iterable, Iterator
from functools import cache
from itertools import count
from typing import Any

from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.config.slots import slot_of
from ringleader.runtime.groups.routing import PENDING, Origin
from ringleader.services.store.machine.store import Store
from ringleader.services.store.machine.two_phase import encoding_part
from ringleader.services.store.transactions.coordinator import Coordinator
from support.node_group import NAMES, Answer, NodeGroup


def _shard_of(key: bytes) -> int:
    return min(slot_of(key) // (16384 // 3), 2)


@cache
def key(shard: int, number: int = 0) -> bytes:
    """Return one of the keys of a shard."""
    keys = (b"k%d:%d" % (number, it) for it in count())
    return next(it for it in keys if _shard_of(it) == shard)


class TransactionGroup(NodeGroup):
    """Node "a" leads shard 0, "b" shard 1 and "c" shard 2, unless `leaders` says otherwise."""

    def __init__(
        self, consensus: str = "raft", hosts: Any = (NAMES,) * 3, leaders: str = "abc"
    ) -> None:
        self.coordinators: dict[str, Coordinator] = {}
        super().__init__(hosts, consensus)
        for number, name in enumerate(leaders):
            self.lead(name, number)
        for name, node in self.nodes.items():
            node.router.requests.wake = lambda: None
            self.coordinators[name] = Coordinator(node.router)

    def shard_of(self, key: bytes) -> int:
        return _shard_of(key)

    def tick(self, count: int = 1) -> None:
        for _ in range(count):
            for name, coordinator in self.coordinators.items():
                if self[name].up:
                    coordinator.tick()
            for replica in self.replicas():
                replica.time_out_commands(1.0)
            super().tick()

    def until(self, is_done: Callable[[], Any], ticks: int = 500) -> None:
        """Let time pass until something is true, which must happen within `ticks`."""
        self.settle()
        for _ in range(ticks):
            if is_done():
                return
            self.tick()
        assert is_done()

    def skip(self, seconds: float) -> None:
        """Advance the time of the logs, without the cost of ticks."""
        for node in self.nodes.values():
            node.time.wall += round(seconds * 1000)

    def kill(self, name: str) -> None:
        self[name].up = False
        self.cut(name)

    def begin(
        self,
        name: str,
        *commands: list[bytes],
        watches: Iterable[tuple[bytes, int]] = (),
        origin: Origin | None = None,
        answer: Any = None,
    ) -> list[Any]:
        """Begin a transaction on a node, and return the list in which its reply will stand."""
        shards: dict[int, tuple[list[Any], list[Any]]] = {}
        for args in commands:
            shards.setdefault(_shard_of(args[1]), ([], []))[1].append(args)
        for watch in watches:
            shards.setdefault(_shard_of(watch[0]), ([], []))[0].append(watch)
        parts = {shard: finish(encoding_part(*part)) for shard, part in shards.items()}
        answer = answer or Answer()
        reply = self.coordinators[name].execute(origin or Origin(0.0), parts, answer)
        if reply is not PENDING:
            answer.resolve(reply)
        got: list[Any] = answer.got
        return got

    def count(self, name: str, *shards: int, number: int = 0) -> list[Any]:
        """Begin a transaction that increments one key of each of these shards."""
        return self.begin(name, *([b"INCR", key(it, number)] for it in shards))

    def replicas(self) -> Iterator[Any]:
        return (it for node in self.nodes.values() if node.up for it in node.shards)

    def store(self, shard: int) -> Store:
        """Return the store of a shard's leader."""
        replica: Any = self[self.leader(shard) or ""].router.local_replicas[shard]
        store: Store = replica.machine
        return store

    def values(self, *shards: int, number: int = 0) -> list[int]:
        return [int(self.store(it).data.get(key(it, number)) or 0) for it in shards]

    def is_unlocked(self) -> bool:
        has_leaders = all(map(self.leader, range(3)))
        return has_leaders and not any(it.machine.locked for it in self.replicas())

    def is_clean(self) -> bool:
        """Return whether no shard and no running node keeps anything of any transaction."""
        running = [it for name, it in self.coordinators.items() if self[name].up]
        return (
            self.is_unlocked()
            and not any(it.machine.transactions.committed for it in self.replicas())
            and not any(it.is_busy or it.claims or it.held_bytes for it in running)
        )
