"""The public types, as a user's type checker sees them.  Checked by mypy --strict, and run."""

from collections.abc import Sequence
from dataclasses import dataclass
from random import Random
from typing import TYPE_CHECKING, Any, assert_type

import numpy as np
from numpy.typing import NDArray

from ringleader import HashRing, Node, Replicas, locks, placement
from ringleader.compat import uhashring
from ringleader.consensus import (
    Block,
    ConfChange,
    Driver,
    Entries,
    Flexible,
    Joint,
    Log,
    Majority,
    Membership,
    Outcome,
    Raft,
    Ready,
)
from ringleader.consensus.driver import StateMachine, Storage, Transport
from ringleader.consensus.paxos import Acceptor, AcceptorState, Group, Learner, Proposer
from ringleader.consensus.raft import Config, Message, Status
from ringleader.consensus.ready import HardState, SnapshotSource
from ringleader.live import LiveRing
from ringleader.locks import aio
from ringleader.placement import (
    BoundedLoads,
    EnvoyRing,
    KetamaRing,
    KeyMovement,
    Locator,
    Movement,
    NginxRing,
    Plan,
    Ranges,
    RedisSlots,
    RingStats,
    TokenRing,
    load_locator,
    load_ring,
    moved,
)
from ringleader.replicated import AsyncLead, Lead, Member, command, query, replicate
from ringleader.sim.user import Findings, simulate
from ringleader.storage.memory import MemoryStorage

ring = HashRing(["a", Node("b", 2.0, dc="eu", tags={"disk": "nvme"})], vnodes=100, hash="siphash13")
assert_type(ring["key"], str)
assert_type(ring[b"key"], str)
assert_type(ring[42], str)
assert_type(ring[np.int64(42)], str)
assert_type(ring.get_node(memoryview(b"key")), str)
assert_type(ring.get_nodes("key", 2), list[str])
assert_type(ring.lookup(["a", b"b", 3]), NDArray[np.uint32])
assert_type(ring.lookup(np.arange(3), threads=2), NDArray[np.uint32])
assert_type(ring.lookup_replicas(iter(["a"]), 2), NDArray[np.uint32])
two = Replicas(2, spread="zone")
assert_type(ring.get_nodes("key", two), list[str])
assert_type(ring.handoffs("key", two, limit=1), list[str])
assert_type(ring.local_first(["a", "b"], "eu", zone="z"), list[str])
assert_type(ring.local_first(ring.lookup_replicas([1], two), "eu"), NDArray[np.uint32])
assert_type(ring.lookup_replicas(["a"], two, threads=2), NDArray[np.uint32])
assert_type(ring.ranges(two), Ranges)
assert_type(Replicas.parse("eu=2,us=1"), Replicas)
assert_type(ring.nodes, tuple[Node, ...])
assert_type(ring.names, tuple[str, ...])
assert_type(ring.stats(), RingStats)
assert_type(ring.copy(), HashRing)
assert_type(HashRing.from_bytes(ring.to_bytes()), HashRing)
assert_type("a" in ring, bool)
assert_type(list(ring), list[str])
assert_type(ring.nodes[0].weight, float)

movement = ring.diff(ring, 2)
assert_type(movement, Movement)
assert_type(movement.starts, NDArray[np.uint64])
assert_type(movement.pairs, dict[tuple[str, str], int])
assert_type(movement.of(["key"]), KeyMovement)
assert_type(movement.plan(bytes_per_share=10**9, max_bytes_per_s=1e6), Plan[Movement])
bare_plan: Plan = movement.plan(bytes_per_share=10**9, max_bytes_per_s=1e6)
assert_type(moved(ring, ring, [1, 2]).moved, NDArray[np.bool_])

weighted = HashRing({"a": 1, "b": 2.5})

servers: list[Locator] = [
    KetamaRing({"10.0.0.1:11211": 2}, flavor="libmemcached"),
    NginxRing(["10.0.0.1:80"]),
    EnvoyRing([Node("10.0.0.1:80")], minimum_ring_size=12, hash_function="murmur_hash_2"),
    TokenRing(tokens={"a": [-5, 7]}),
    RedisSlots(slots={"a": [(0, 16382), 16383]}),
]
assert_type(KetamaRing.from_bytes(servers[0].to_bytes()), KetamaRing)
assert_type(TokenRing.token(b"key"), int)
assert_type(TokenRing.token_column(["a", b"b"]), NDArray[np.int64])
assert_type(TokenRing.partition_key("a", b"b"), bytes)
assert_type(RedisSlots.slot("{a}b"), int)
assert_type(RedisSlots.slots(["a", "b"]), NDArray[np.uint16])
assert_type(RedisSlots(["a"]).slot_ranges(), dict[str, list[tuple[int, int]]])
assert_type(RedisSlots(["a"]).rebalance(), int)
locator: Locator = weighted
assert_type(locator.lookup(["x"]), NDArray[np.uint32])
loader = load_ring

numbers = np.arange(3, dtype=np.int64)
Numbers = np.ndarray[tuple[int], np.dtype[np.int64]]
assert_type(ring.group_keys(["a", "b"]), dict[str, list[str]])
assert_type(ring.group_keys({1, 2}, exclude={"a"}), dict[str, list[int]])
assert_type(ring.group_keys(key.encode() for key in "ab"), dict[str, list[bytes]])
assert_type(ring.group_keys(["a"], rows=True), dict[str, NDArray[np.intp]])
assert_type(ring.group_keys(numbers), dict[str, Numbers])
assert_type(ring.group_keys(numbers, rows=True), dict[str, NDArray[np.intp]])
assert_type(locator.group_keys(["a"]), dict[str, list[str]])
assert_type(ring.snapshot().group_keys(tuple("ab")), dict[str, list[str]])
assert_type(ring.lookup_names(["a"]), NDArray[np.object_])
assert_type(ring.lookup_names(numbers, exclude=["a"]), NDArray[np.object_])
assert_type(locator.lookup_names(range(3), to="numpy"), NDArray[np.object_])
assert_type(ring.snapshot().lookup_names(["a"]), NDArray[np.object_])


def batches_of(keys: NDArray[np.uint64]) -> None:
    assert_type(ring.group_keys(keys), dict[str, NDArray[np.uint64]])
    assert_type(ring.lookup_names(keys), NDArray[np.object_])


drop_in = uhashring.HashRing({"a": {"hostname": "a.example", "port": 11211}, "b": 2})
assert_type(drop_in.get_node("key"), str | None)
assert_type(drop_in.get_node_port("key"), int | None)
assert_type(drop_in.get_server("key"), tuple[int, str] | None)
assert_type([settings["nodename"] for settings in drop_in.range("key", 2)], list[str])
assert_type(drop_in.nodes["a"]["weight"], int)
assert_type(list(drop_in.get_nodes()), list[str])
assert_type(uhashring.HashRing().get_node("key"), str | None)
assert_type(uhashring.HashRing("a").get_node("key"), str | None)
assert_type(uhashring.HashRing([1, 2]).get_node("key"), int | None)
assert_type(uhashring.HashRing[int]().get_node("key"), int | None)


class Special(HashRing):
    pass


assert_type(Special(["a"]).copy(), Special)

ring.add_node("c")
ring.add_node("d", weight=0.5)
ring.add_node(Node("e"))
ring.set_weight("c", 2)
ring.remove_node("d")


# --- consensus ---------------------------------------------------------------------------------

log = Log()
assert_type(log.append(1, [b"a", b"b"]), int)
assert_type(log.last, int)
assert_type(log.block(1, 3, 2**20), Block)
assert_type(log.entries(1, 3, 2**20), Entries)
assert_type(log[1], memoryview)
assert_type(log.terms, NDArray[np.uint64])
for index, payload in log.entries(1, 3, 2**20):
    assert_type(index, int)
    assert_type(payload, bytes)

numbers = np.arange(1, 3)
assert_type(log.term(numbers[0]), int)
assert_type(log[np.int64(1)], memoryview)
assert_type(log.entries(np.int64(1), np.uint64(3)).ragged()[np.int64(0)], bytes)
assert_type(log.append(np.int64(1), [numbers, b"c"]), int)
assert_type(Block.pack(np.int64(1), numbers, numbers), Block)

if TYPE_CHECKING:  # with --strict, an ignore that is not needed is an error
    from ringleader.consensus import Misspelled as _A  # type: ignore[attr-defined]  # noqa: F401
    from ringleader.placement import Misspelled as _B  # type: ignore[attr-defined]  # noqa: F401
    from ringleader.storage import Misspelled as _C  # type: ignore[attr-defined]  # noqa: F401

majority = Majority([1, 2, 3])
assert_type(majority.committed({1: 5, 2: 4}), int)
assert majority.vote({1: True, 2: True}) == "won"
assert_type(Joint(majority, [2, 3, 4]).voters, tuple[Any, ...])
assert_type(Flexible([1, 2, 3, 4], replication=2, election=3).elections_intersect, bool)


class Register:
    """A user's state machine: no base class, the right methods."""

    value = b""

    def apply(self, entries: Entries) -> Sequence[int]:
        for _, self.value in entries:
            pass
        return [len(self.value)] * len(list(entries))

    def snapshot(self) -> bytes:
        return self.value

    def restore(self, source: SnapshotSource) -> None:
        self.value = source.read(0, source.total_bytes)


class Sums:
    """A state machine that answers with an array."""

    def apply(self, entries: Entries) -> NDArray[np.float32]:
        sums: NDArray[np.float32] = entries.rows((np.float32, 4)).sum(axis=1)
        return sums

    def snapshot(self) -> bytes:
        return b""

    def restore(self, source: SnapshotSource) -> None:
        pass


class Wire:
    def __init__(self) -> None:
        self.messages: list[Message] = []

    def send(self, messages: Sequence[Message]) -> None:
        self.messages += messages


summing = Driver(Raft(1, [1]), MemoryStorage(), Wire(), Sums())
summing.tick(100)
sums: list[Outcome] = []
summing.propose([np.ones(4, np.float32)], sums.append)
summing.propose(np.ones((2, 4), np.float32), sums.append)
assert [list(each.results) for each in sums] == [[4], [4, 4]]

storage = MemoryStorage()
kept: Storage = storage
wire: Transport = Wire()
register: StateMachine = Register()
found = kept.load()
core = Raft(
    "a",
    Membership(["a"]),
    log=found.log,
    config=Config(election_ticks=5, quorum=Majority, priorities={"a": 1}),
    seed=1,
    hard_state=found.hard_state,
    snapshot=found.snapshot,
    partial=found.partial,
)
outcomes: list[Outcome] = []
driver = Driver(core, storage, wire, register)
driver.tick(20)
driver.propose([b"x"], outcomes.append)
driver.read(outcomes.append)
assert [outcome.kind for outcome in outcomes] == ["applied", "applied"]
assert_type(outcomes[0].results, Sequence[Any])
assert_type(core.role, str)
assert_type(core.status(), Status)
assert_type(core.status().leader, int | str | None)
assert_type(core.propose([b"y"]), int)
ready = core.ready()
assert_type(ready, Ready)
assert_type(ready.hard_state, HardState | None)
assert_type(ready.block, Block | None)
assert_type(ready.committed, Entries | None)
assert_type(core.membership.changed(ConfChange(learners=["b"])), Membership)


group = Group(Flexible([1, 2, 3], replication=2, election=2), learners=["a"])
proposer = Proposer(1, group, seed=1)
acceptor = Acceptor(1, [1, 2, 3], state=AcceptorState())
step = proposer.propose(b"x")
saved = step.state.to_bytes() if step.state is not None else b""
answers = [acceptor.step(request).saved() for request in step.saved() if request.to == 1]
assert_type(len(answers[0]), int)
assert_type(proposer.chosen, bytes | None)
assert_type(Learner("a", group).chosen, bytes | None)
assert_type(acceptor.state, AcceptorState)


def command_of(random: Random) -> bytes:
    return random.randbytes(3)


def is_short(machine: Register) -> bool:
    return len(machine.value) <= 3


findings = simulate(Register, command_of, invariant=is_short, seeds=[1], duration_s=0.5)
assert_type(findings, Findings)
assert_type(findings.ok, bool)


def with_a_cell(hosts: str) -> None:
    """Never run: it needs a server."""
    with locks.connect(hosts, timeout=10) as cell, cell.lock("/a", delay=30) as held:
        assert_type(held, locks.Held)
        assert_type(cell.check(held.sequencer, "/a"), int)
        assert_type(cell.read("/a"), tuple[bytes, locks.Stat])
        assert_type(cell.watch("/a", lambda change: change.path), locks.Watch)
        assert_type(cell.cache("/a")["/b"], bytes)
        assert_type(cell.cache("/a").get("/b", 0), bytes | int)
        cell.set("/a", "text")  # type: ignore[arg-type]
        cell.lock("/a", like="etcd")  # type: ignore[arg-type]


async def with_asyncio(hosts: str) -> None:
    """Never run: it needs a server."""
    async with aio.connect(hosts) as cell, cell.lock("/a") as held:
        assert_type(held, aio.Held)
        assert_type(await cell.lock("/b"), aio.Held)
        assert_type(await (await cell.cache("/a"))["/b"], bytes)
    async for term in aio.Election(hosts, "/a"):
        assert_type(await term.release(), bool)


@dataclass
class Tally:
    total: int = 0

    @command
    def add(self, number: int) -> int:
        self.total += number
        return self.total

    @query
    def value(self) -> int:
        return self.total


def replicated(members: dict[str, str], secret: str) -> None:
    """Never run: it needs other members."""

    def task(lead: Lead[Tally]) -> None:
        assert_type(lead.get().add(lead.generation), int)
        lead.lost.wait()

    with replicate(Tally, me="a", members=members, directory="data", secret=secret) as member:
        assert_type(member, Member[Tally])
        tally = member.get()
        assert_type(tally.add(5), int)
        assert_type(tally.value(), int)
        assert_type(tally.value.local(), int)
        assert_type(next(tally.value.watch()), int)
        member.while_leader(task)
        assert_type(member.wait(), bool)
        tally.add("5")  # type: ignore[arg-type]
        tally.add()  # type: ignore[call-arg]
        tally.add.local(5)  # type: ignore[attr-defined]
        tally.subtract(5)  # type: ignore[attr-defined]
        member.get(5)  # type: ignore[call-overload]
        member.remove(5)  # type: ignore[arg-type]


async def replicated_with_asyncio() -> None:
    """Never run: it serves until it is stopped."""

    async def task(lead: AsyncLead[Tally]) -> None:
        await lead.lost.wait()

    async with replicate(Tally) as member:
        assert_type(await member.get("name", timeout=1).add.aio(number=5), int)
        async for value in member.get().value.watch():
            assert_type(value, int)
        member.while_leader(task)
        assert_type(await member.wait.aio(timeout=1), bool)
        await member.get().add.aio("5")  # type: ignore[arg-type]


def refused() -> None:
    """What the checker must refuse; never run.  An ignore that is not needed is an error."""
    HashRing(5)  # type: ignore[arg-type]
    ring[1.5]  # type: ignore[index]
    ring.lookup(5)  # type: ignore[arg-type]
    Raft(1.5)  # type: ignore[arg-type]
    core.propose(["text"])  # type: ignore[list-item]
    Driver(core, storage, wire, object())  # type: ignore[arg-type]
    proposer.propose("text")  # type: ignore[arg-type]
    simulate(object, command_of)  # type: ignore[type-var]


def every_locator_has(path: str, live: LiveRing) -> list[Locator]:
    loaded = load_locator(path)
    assert_type(loaded.get_node("key", exclude={"a"}), str)
    assert_type(loaded.get_nodes("key", 3, exclude=["a"], allow_fewer=True), list[str])
    assert_type(loaded.group_keys(["key"], nulls="skip"), dict[str, list[str]])
    assert_type(loaded.snapshot()["key"], str)
    assert_type(BoundedLoads(loaded, margin=2).acquire("key", exclude={"a"}), str)
    loaded.copy().set_nodes(["a", Node("b")])
    return [
        *(
            live,
            HashRing(),
            KetamaRing(flavor="libketama"),
            NginxRing(),
            EnvoyRing(),
            TokenRing(),
            RedisSlots(),
        ),
        *(placement.JumpHash(), placement.Maglev(), placement.MultiProbe(), placement.Rendezvous()),
        *(placement.AnchorHash(), placement.MementoHash(), placement.Partitions(4)),
    ]
