"""Replicas of objects that share a log without consensus, and the classes that tests give them."""

from dataclasses import dataclass, field
from itertools import count
from typing import Any, Self

from ringleader.consensus.ready import BytesSource
from ringleader.services.objects import entries
from ringleader.services.objects.caller import Call, ClientSession
from ringleader.services.objects.context import now, random
from ringleader.services.objects.decorators import command, query
from ringleader.services.objects.entries import Args
from ringleader.services.objects.machine import ObjectMachine
from ringleader.services.objects.models import Catalog


@dataclass
class Item:
    name: str
    price: float = 0.0


class SoldOut(Exception):
    def __init__(self, name: str, missing: int) -> None:
        super().__init__(f"{missing} of {name} are missing")
        self.missing = missing


@dataclass
class Shop:
    total: int = 0
    stock: dict[str, int] = field(default_factory=dict)
    items: list[Item] = field(default_factory=list)

    @command
    def add(self, number: int = 1, *, times: int = 1) -> int:
        self.total += number * times
        return self.total

    @command
    def offer(self, items: list[Item]) -> list[Item]:
        self.items += items
        return self.items[-2:]

    @command
    def fill(self, count: int) -> None:
        self.stock = {f"key {number}": number for number in range(count, 0, -1)}

    @command
    def sell(self, name: str) -> None:
        self.total += 1
        raise SoldOut(name, 3)

    @command
    def draw(self) -> tuple[float, int, int]:
        return now(), random().getrandbits(60), random().getrandbits(60)

    @command
    def halve(self) -> None:
        self.total /= 2  # type: ignore[assignment]

    @command
    def reset(self) -> None:
        self.total = 0

    @query
    def value(self) -> int:
        return self.total


@dataclass
class Shop2(Shop):
    limit: int = 100

    @classmethod
    def upgrade(cls, old: Shop) -> Self:
        old.stock["converted"] = 1
        return cls(old.total, old.stock, old.items, 1000 // old.total)

    @command
    def reset(self, total: int) -> None:  # type: ignore[override]
        self.total = total

    @query
    def room(self) -> int:
        return self.limit - self.total


class Replaying(ObjectMachine):
    """Replays until `has_switched`, as a shard does whose log has stored calls."""

    def __init__(self, catalog, has_switched=lambda: False, **settings):
        super().__init__(catalog, **settings)
        self.has_switched = has_switched

    @property
    def _wants_rows(self) -> bool:
        return self.has_switched() and super()._wants_rows


class Shard:
    """Replays each entry on all machines at once. The first machine leads."""

    def __init__(self, *classes: type, **settings: Any) -> None:
        self.machines = [Replaying(Catalog(cls), **settings) for cls in classes]
        self.leader = self.machines[0]
        self.leader.answering = True
        self.session = ClientSession(count(7).__next__, retry_s=0)
        self.log: list[bytes] = []
        self.time_ms = 1_000_000

    def commit(self, *commands: Args) -> list[bytes]:
        """Apply one entry, and return the leader's replies."""
        self.log.append(self.leader.encode(self.time_ms, list(commands)))
        entry: Any = [(len(self.log), self.log[-1])]
        replies = [machine.apply(entry)[0] for machine in self.machines]
        return replies[0]

    def control(self, args: Args) -> Any:
        """Apply a command that needs no session, and return its outcome."""
        return entries.outcome(self.commit(args)[0])

    def submit(self, method: str, *args: Any, on: str = "", claim: int = 0, **kwargs: Any) -> Call:
        """Give a call of the leader's newest class to the session."""
        found = self.leader.catalog.schema.newest.methods[method]
        call = Call(found, on, found.pack(args, kwargs), 10.0, lambda _: None, claim)
        self.session.submit(call)
        return call

    def settle(self) -> None:
        """Execute the session's requests until it has no more."""
        while requests := self.session.take(0.0):
            replies = self.commit(*(request.args for request in requests))
            for request, reply in zip(requests, replies, strict=True):
                self.session.answered(request, reply, 0.0)

    def call(self, method: str, *args: Any, **kwargs: Any) -> Any:
        """Make a call, and return its result."""
        call = self.submit(method, *args, **kwargs)
        self.settle()
        return call.result()


def restored(machine: ObjectMachine, data: bytes | None = None) -> ObjectMachine:
    """Return a new machine with this one's schema, restored from `data` or from its snapshot."""
    other = Replaying(machine.catalog)
    other.restore(BytesSource(machine.snapshot() if data is None else data))
    return other


def every_verb() -> Shard:
    """Return a shard whose log has every verb, and whose snapshot has every kind of frame."""
    shard = Shard(Shop2)
    old, new = shard.leader.catalog.schema.versions
    shard.log.append(entries.encode_entry(shard.time_ms, old.description, []))
    first: Any = [(1, shard.log[0])]
    shard.leader.apply(first)
    generation = shard.control(entries.claim_args("a"))
    shard.call("add", 5, times=2, claim=generation)
    shard.call("offer", [Item("tea", 2.5)])
    shard.call("draw")
    shard.submit("sell", "tea", on="é")
    shard.call("value")
    shard.control(entries.checkpoint_args())
    checkpoint = shard.leader.checkpoint
    assert checkpoint is not None
    shard.control(entries.verdict_args(checkpoint.index, None))
    shard.control(entries.accept_args(checkpoint))
    shard.control(entries.upgrade_args(old.fingerprint, new.fingerprint))
    goodbye = shard.session.close("the test has ended")
    assert goodbye is not None
    shard.commit(goodbye.args)
    shard.call("fill", 513)
    return shard
