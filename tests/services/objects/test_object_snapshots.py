"""Snapshots show one index, formats keep their bytes, and decoders withstand any input."""

import json
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any, Self
from uuid import UUID, uuid4

import pytest
from support.object_shard import Item, Replaying, Shard, Shop, Shop2, every_verb, restored

from ringleader.consensus.ready import BytesSource
from ringleader.errors import (
    ArgumentError,
    FormatError,
    LeadershipLost,
    SnapshotRefused,
    VersionError,
)
from ringleader.limits import OBJECT_SLICE_BYTES
from ringleader.services.objects import entries, snapshots
from ringleader.services.objects.decorators import command
from ringleader.services.objects.models import Catalog
from ringleader.services.objects.values import encode

VECTORS = Path(__file__).parents[2] / "vectors" / "objects.json"


class Queue:
    def __init__(self) -> None:
        self.jobs: deque[str] = deque()

    @command
    def put(self, jobs: list[str]) -> None:
        self.jobs += jobs

    def snapshot(self) -> list[str]:
        return [*self.jobs]

    def restore(self, jobs: list[str]) -> None:
        self.jobs += jobs


class QueueFromClass(Queue):
    @classmethod
    def restore(cls, jobs: list[str]) -> Self:  # type: ignore[override]
        queue = cls()
        queue.jobs += [job for job in jobs if job[0]]
        return queue


@dataclass
class Ticket:
    id: UUID = field(default_factory=uuid4)


@dataclass
class Tickets(Shop):
    @command
    def echo(self, ticket: Ticket) -> Ticket:
        return ticket


@pytest.mark.parametrize("reads", range(5))
def test_a_cut_shows_its_own_index_whenever_commands_follow(reads: int) -> None:
    shard = Shard(Shop)
    for name in "abc":
        shard.call("fill", 4000, on=name)
        shard.call("offer", [Item("tea")] * 600, on=name)
    expected, cut = shard.leader.snapshot(), shard.leader.cut()
    pieces = [cut.read() for _ in range(reads)]
    for name in "cbad":
        shard.call("offer", [Item("late")], on=name)
        shard.call("add", on=name)
    pieces += iter(cut.read, b"")
    assert b"".join(pieces) == expected
    assert max(map(len, pieces)) < 2 * OBJECT_SLICE_BYTES


def test_large_fields_are_restored_and_summed_in_steps_and_keep_their_order() -> None:
    shard = Shard(Shop)
    shard.call("fill", 20_000)
    other = Replaying(shard.leader.catalog)
    steps = [other.count for _ in other.restoring(BytesSource(shard.leader.snapshot()))]
    assert steps[:5] == [0] * 5
    assert [*other.replay.objects[""].stock.items()] == [
        *shard.leader.replay.objects[""].stock.items()
    ]
    entry = other.encode(0, [entries.checkpoint_args()])
    assert len([*other.applying(9, entry)]) >= 5


@pytest.mark.parametrize("cls", [Queue, QueueFromClass])
def test_a_class_can_save_its_own_state(cls: type) -> None:
    shard = Shard(cls)
    shard.call("put", [*map(str, range(600))])
    assert restored(shard.leader).replay.objects[""].jobs == deque(map(str, range(600)))


def test_a_snapshot_that_the_class_cannot_restore_is_refused() -> None:
    shard = Shard(QueueFromClass)
    shard.call("put", [""])
    with pytest.raises(SnapshotRefused, match="restore raised IndexError"):
        shard.leader.snapshot()


@pytest.mark.parametrize("is_float", [True, False])
def test_a_field_that_cannot_be_restored_is_named_and_the_log_stays(is_float: bool) -> None:
    shard = Shard(Shop)
    machine = shard.leader
    shard.submit("halve", on="a") if is_float else shard.submit("add", 2**62, times=4, on="a")
    shard.settle()
    cut = machine.cut()
    shard.call("draw", on="a")
    with pytest.raises(SnapshotRefused):
        cut.read()
    assert "'a', Shop.total cannot be saved" in f"{machine.replay.snapshot_problem}"
    assert not machine.takes_snapshots
    shard.control(entries.checkpoint_args())
    assert machine.takes_snapshots
    shard.call("reset", on="a")
    assert (len(machine.snapshot()), machine.replay.snapshot_problem) == (machine.size, None)


def test_a_restore_from_a_backup_ends_sessions_and_keeps_claims_rising() -> None:
    shard = Shard(Shop)
    shard.call("add", 5)
    backup = BytesSource(shard.leader.snapshot())
    later = shard.control(entries.claim_args("a"))
    data = b"".join(snapshots.for_restore(backup, shard.time_ms + 1))
    shard.leader = restored(shard.leader, data)
    shard.machines, shard.log = [shard.leader], []
    assert (len(shard.leader.sessions), shard.leader.index) == (0, 0)
    with pytest.raises(LeadershipLost):
        shard.call("add", claim=later)
    assert shard.control(entries.claim_args("b")) > later
    assert shard.call("add") == 6


def test_entries_and_snapshots_keep_their_bytes() -> None:
    vectors, shard = json.loads(VECTORS.read_text("utf-8")), every_verb()
    assert [entry.hex() for entry in shard.log] == vectors["entries"]
    assert shard.leader.snapshot().hex() == vectors["snapshot"]
    assert restored(shard.leader).snapshot().hex() == vectors["snapshot"]


def test_newer_formats_are_refused() -> None:
    with pytest.raises(VersionError, match="format 3"):
        entries.decode_entry(encode((3, "anything")))
    with pytest.raises(VersionError, match="format 4"):
        snapshots.count_objects(BytesSource(b"RLOBJ\x04"))


# --- fuzzing -----------------------------------------------------------------------------------

HOSTILE = [b"\xdd\xff\xff\xff\xff", b"\xdf\xff\xff\xff\xff", b"\x91" * 2000, b"\xcf" + b"\xff" * 8]


def mutated(data: bytes, random: Random) -> bytes:
    at = random.randrange(len(data) + 1)
    new = random.choice([b"", random.choice(HOSTILE), *(random.randbytes(1) for _ in range(5))])
    return data[:at] + new + data[at + random.choice([0, 1, 1, 1, 1, 9, len(data)]) :]


@pytest.mark.ci
def test_no_bytes_from_a_caller_stop_or_split_the_replicas() -> None:
    random, shard = Random(1), Shard(Shop2, Shop2)
    samples = [args for entry in every_verb().log for args in entries.decode_entry(entry)[2]]
    session = entries.decode_session(shard.commit(entries.open_args(1))[0])
    offer = shard.leader.catalog.schema.newest.methods["offer"]
    arguments = offer.pack(([Item("tea", 2.5)],), {})
    for number in range(1, 1500):
        verb, body = random.choice(samples)
        call = number, "", offer.fingerprint, 0, mutated(arguments, random)
        odd = random.choice([[], [verb], [body, verb], [verb, body, body]])
        run = entries.call_args(session, number, [call])
        assert len(shard.commit([verb, mutated(body, random)], odd, run)) == 3
        assert isinstance(shard.leader.read([b"QUERY", mutated(body, random)]), bytes)
    first, second = shard.machines
    assert 100 < first.counters["offer"].errors < first.counters["offer"].calls - 100
    assert restored(first).snapshot() == second.snapshot()


@pytest.mark.parametrize("ticket", [{}, {"id": str(UUID(int=1)), "unknown": [[[]]]}])
def test_arguments_with_missing_or_unknown_fields_are_refused(ticket: Any) -> None:
    shard = Shard(Tickets)
    call = shard.submit("echo", Ticket())
    call.arguments = encode([ticket])
    shard.settle()
    with pytest.raises(ArgumentError):
        call.result()


def test_a_damaged_entry_is_applied_or_refused_as_a_format_error() -> None:
    random, log, catalog = Random(2), every_verb().log, Catalog(Shop2)
    refused = 0
    for _ in range(1000):
        damaged: Any = [(1, log[0]), (2, mutated(random.choice(log), random))]
        try:
            Replaying(catalog).apply(damaged)
        except FormatError:
            refused += 1
    assert 100 < refused < 900


@pytest.mark.ci
def test_a_damaged_snapshot_is_restored_or_refused_without_a_change() -> None:
    random, shard = Random(3), every_verb()
    large = shard.leader.snapshot()
    shard.call("fill", 1)
    small, machine = shard.leader.snapshot(), Replaying(shard.leader.catalog)
    refused = 0
    for _ in range(1500):
        source = BytesSource(mutated(random.choice([small, small, large]), random))
        before = machine.replay
        try:
            machine.restore(source)
        except FormatError:
            refused += 1
            assert machine.replay is before
        with suppress(FormatError):
            assert b"".join(snapshots.for_restore(source, 0)).startswith(snapshots.MAGIC)
    assert 500 < refused < 1490
