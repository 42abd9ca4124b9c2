"""The stored form of changes stays readable, needs no class, and survives damage."""

import contextlib
import json
import zlib
from dataclasses import dataclass
from datetime import date
from pathlib import Path
from random import Random
from typing import Any

import pytest
from services.objects.test_codec import NEWER_VALUES, VALUES
from services.objects.test_live_copies import MODEL, Stored, fill, text
from support.object_shard import Item, Replaying, Shard, Shop, restored

from ringleader.consensus.ready import BytesSource
from ringleader.errors import FormatError
from ringleader.limits import SESSION_RESULTS_MAX
from ringleader.runtime.groups.sessions import Session
from ringleader.services.objects import entries, snapshots
from ringleader.services.objects.codec import codec_of
from ringleader.services.objects.copies import LiveCopy
from ringleader.services.objects.decorators import command
from ringleader.services.objects.entries import Batch
from ringleader.services.objects.guard import Guard
from ringleader.services.objects.hashes import stable_hash
from ringleader.services.objects.jobs import CommandJob, Draft, Run
from ringleader.services.objects.machine import ObjectMachine
from ringleader.services.objects.methods import KeyedMethod
from ringleader.services.objects.models import Catalog
from ringleader.services.objects.pages import decode
from ringleader.services.objects.rows import ALARMS, Alarm, Rows, Schedule
from ringleader.services.objects.snapshots import INDEXED_MAGIC
from ringleader.services.objects.values import encode

VECTORS = Path(__file__).parents[2] / "vectors" / "objects_changes.json"
INDEXED = VECTORS.with_name("objects_indexed.json")


@dataclass
class Stranger:
    weight: float = 0.0

    @command
    def clear(self) -> None:
        self.weight = 0.0


def batch_of(shard: Shard, *calls: tuple[str, Any, tuple[Any, ...]]) -> entries.Args:
    """Run calls as the leader does, and return the command that holds their changes."""
    machine = shard.leader
    assert machine.rows is not None
    id, _, _, _ = machine.sessions.rows()[0]
    session = restored(machine).sessions.peek(id)
    assert session is not None
    first = max(session.results, default=0) + 1
    packed = [
        (number, name, method.fingerprint, 0, method.pack(args, {}))
        for number, (name, method, args) in enumerate(calls, first)
    ]
    draft = Draft(1, machine.rows, machine.binding, machine.rows.last, {}, shard.time_ms)
    job = CommandJob(machine, draft, (1, first), [run := Run(id, first, packed, session)])
    job.run(Guard(float))
    sessions = [(id, first, run.new)]
    batch = Batch(draft.last, job.id, shard.time_ms, None, sessions, [*job.changes.values()])
    return [entries.BATCH.name, encode(batch)]


def switched() -> Shard:
    """Return a shard that has replayed some commands, has switched, and has made changes."""
    switches = [False]
    shard = Shard(Shop, has_switched=lambda: switches[-1])
    shard.call("offer", [Item("tea", 2.5)])
    shard.call("fill", 40, on="gone")
    switches.append(True)
    shard.commit()
    model = shard.leader.binding.models[""]
    add, fill, offer = (model.methods[name] for name in ("add", "fill", "offer"))
    shard.commit(batch_of(shard, ("", KeyedMethod(add, "key"), (5,)), ("é", fill, (40,))))
    shard.commit(batch_of(shard, ("gone", model.delete, ()), ("", offer, ([Item("milk")],))))
    return shard


def recorded() -> dict[str, Any]:
    shard = switched()
    return {
        "entries": [entry.hex() for entry in shard.log],
        "snapshot": shard.leader.snapshot().hex(),
        "values": [encode(codec_of(kind, "x").dump(value, {})).hex() for kind, value in VALUES],
    }


def test_the_recorded_bytes_of_level_6_are_read() -> None:
    vectors = json.loads(VECTORS.read_text("utf-8"))
    assert recorded()["values"] == vectors["values"]
    follower = ObjectMachine(Catalog(Shop))
    follower.apply([*enumerate(map(bytes.fromhex, vectors["entries"]), 1)])
    # The vector has version 2 of the snapshot, whose frames version 3 keeps.
    frames = bytes.fromhex(vectors["snapshot"])[len(INDEXED_MAGIC) :]
    assert follower.snapshot() == INDEXED_MAGIC + frames
    machine = restored(ObjectMachine(Catalog(Shop)), bytes.fromhex(vectors["snapshot"]))
    assert machine.rows is not None
    shop = LiveCopy(machine.binding.models[""], "", machine.rows.view("", "")).instance()
    assert (shop, machine.count) == (Shop(5, {}, [Item("tea", 2.5), Item("milk")]), 2)
    for (kind, value), data in zip(VALUES, vectors["values"], strict=True):
        assert repr(codec_of(kind, "x").load(decode(bytes.fromhex(data)))) == repr(value)


def indexed() -> dict[str, Any]:
    """Return an object with directories, indexes and nested tables, and what else level 7 adds."""
    stored = Stored()
    stored.do(lambda it: fill(it, 65) or (it.jobs.clear(), it.groups.clear(), it.used.clear()))
    stored.do(lambda it: it.line.appendleft(it.line.pop()))
    return {
        "rows": zlib.compress(encode([*(stored.rows or {}).items()])).hex(),
        "alarm": encode(Alarm(1_000_000, "add(number: int)", encode([5]))).hex(),
        "hashes": [stable_hash(key) for key in ("é", b"a", -17, 0.5, (1, None), date(2027, 1, 2))],
        "values": [encode(codec_of(kind, "x").dump(it, {})).hex() for kind, it in NEWER_VALUES],
    }


def test_the_recorded_rows_of_level_7_are_written_and_read() -> None:
    vectors, written = json.loads(INDEXED.read_text("utf-8")), indexed()
    rows, own = (zlib.decompress(bytes.fromhex(it.pop("rows"))) for it in (vectors, written))
    assert written == vectors
    differing = [old[0] for old, new in zip(decode(rows), decode(own), strict=True) if old != new]
    assert differing == [["places#", -1]]  # objects_schemes.json has today's schemes of records
    stored = Stored()
    stored.rows = {tuple(row): data for row, data in decode(rows)}
    found = stored.do(lambda it: (it.line[0].rank, it.nested[1][1].counts[64], it.tally[9]), "look")
    assert found == "(64, 0, 1)"


@pytest.mark.parametrize("count", [3, 5000])
def test_a_query_sees_its_object_as_it_was_at_the_start(count: int) -> None:
    stored, rows = Stored(), Rows({})
    stored.do(lambda it: it.counts.update(dict.fromkeys(range(count), 0)))
    rows.apply([("", "", True, stored.edits and dict(stored.rows or {}))])
    before, view = text(stored.loaded()), rows.view("", "")
    for step in (lambda it: it.counts.update({1: 1, -1: 1}), lambda it: it.counts.clear()):
        stored.do(step)
        rows.apply([("", "", False, stored.edits)])
        assert text(LiveCopy(MODEL, "", view).instance()) == before
    del view
    assert not rows._views


def test_the_schedule_keeps_its_order(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Schedule, "_RUN_MAX", 4)
    random, rows, times = Random(1), Rows({}), dict[str, int]()
    for _ in range(500):
        key, due_ms = str(random.randrange(60)), random.randrange(-20, 50)
        data = None if due_ms < 0 else encode(Alarm(due_ms, "", b""))
        rows.apply([(ALARMS, "owner", False, {(key, -1): data})])
        times[key] = due_ms
        expected = sorted((at, "owner", key) for key, at in times.items() if 0 <= at <= 30)
        assert rows.schedule.due(30, 99) == expected
    with pytest.raises(FormatError, match="alarm is invalid"):
        Rows({}).apply([(ALARMS, "owner", False, {("bad", -1): b"\xc1"})])
    rows.apply([(ALARMS, "owner", True, None)])
    assert (rows.schedule.first_ms, rows.size) == (None, 0)


def test_a_run_stops_at_a_gap_and_at_the_end_of_the_window() -> None:
    machine, last = switched().leader, SESSION_RESULTS_MAX
    assert machine.rows is not None
    add = machine.binding.models[""].methods["add"]
    for numbers in ([last - 1, last, last + 1], [1, 2, 4]):
        calls = [(number, "", add.fingerprint, 0, add.pack((), {})) for number in numbers]
        run = Run((1, 1), 1, calls, Session(True, 0, 1, {last - 2: b"\0"}))
        draft = Draft(1, machine.rows, machine.binding, machine.rows.last, {})
        CommandJob(machine, draft, (1, 1), [run]).run(Guard(float))
        assert run.replies == [*map(add.encode_result, (6, 7)), entries.AGAIN]


def test_a_replica_needs_no_class_to_follow_the_log() -> None:
    shard = switched()
    follower = restored(ObjectMachine(Catalog(Stranger)), shard.leader.snapshot())
    shard.machines.append(follower)
    shard.commit(batch_of(shard, ("", shard.leader.binding.models[""].methods["add"], (1,))))
    assert follower.snapshot() == shard.leader.snapshot()
    assert "Stranger.items is stored" in follower.binding.problem


@pytest.mark.parametrize("has_rows", [False, True])
def test_the_first_entry_decides_how_each_replica_begins(has_rows: bool) -> None:
    shard = Shard(Shop, has_switched=lambda: has_rows)
    late = restored(Replaying(Catalog(Shop), lambda: not has_rows))
    shard.machines += [late, Replaying(Catalog(Shop), lambda: not has_rows)]
    shard.commit(entries.open_args(1))
    for machine in shard.machines:
        assert (machine.rows is not None, machine.replay is None) == (has_rows, has_rows)
        assert (machine.snapshot(), machine.converted_index) == (shard.leader.snapshot(), 0)


def test_a_batch_takes_effect_only_on_the_state_that_it_was_made_for() -> None:
    shard = switched()
    add = shard.leader.binding.models[""].methods["add"]
    first, rival = batch_of(shard, ("", add, (1,))), batch_of(shard, ("", add, (2,)))
    assert shard.commit(first, rival, first) == [len(shard.log), None, None]
    late = batch_of(shard, ("", add, (1,)))
    closing = entries.close_args(shard.leader.sessions.rows()[0][0])
    assert shard.commit(closing, late)[1] is None


def test_a_snapshot_shows_no_later_batch() -> None:
    shard = switched()
    before, cut = shard.leader.snapshot(), shard.leader.cut()
    model = shard.leader.binding.models[""]
    shard.commit(batch_of(shard, ("", model.methods["add"], (1,)), ("é", model.delete, ())))
    assert b"".join(iter(cut.read, b"")) == before != shard.leader.snapshot()
    assert snapshots.count_objects(BytesSource(before)) == 2


@pytest.mark.ci
def test_damaged_bytes_raise_only_format_errors() -> None:
    random, shard = Random(1), switched()
    snapshot = shard.leader.snapshot()

    def damaged(data: bytes) -> bytes:
        at = random.randrange(len(data))
        return data[:at] + random.randbytes(random.choice((0, 1, 1, 1))) + data[at + 1 :]

    for _ in range(400):
        with contextlib.suppress(FormatError):
            machine = restored(shard.leader, damaged(snapshot))
            machine.binding  # noqa: B018
        with contextlib.suppress(FormatError):
            log: Any = [*enumerate(shard.log[:-2], 1), (9, damaged(shard.log[-2]))]
            ObjectMachine(shard.leader.catalog).apply(log)


def test_a_lost_or_repeated_frame_is_found() -> None:
    *first, rows, end = iter(switched().leader.cut().read, b"")
    for frames in ([*first, end], [*first, rows, rows, end]):
        with pytest.raises(FormatError, match="other rows than it announces"):
            snapshots.count_objects(BytesSource(b"".join(frames)))
