"""Stored bytes open.  Damaged ones raise `FormatError`, or do no harm later."""

import json
from contextlib import suppress
from pathlib import Path
from random import Random

import msgspec
import pytest
from services.locks import frames as f
from services.locks.lone import Client, Lone, apply, restored
from support.scale import seeds

from ringleader.consensus.ready import BytesSource
from ringleader.errors import FormatError
from ringleader.locks import jute
from ringleader.locks.jute import Code, Op
from ringleader.services.locks import commands as c
from ringleader.services.locks.machine import CellStateMachine

VECTORS = json.loads((Path(__file__).parents[2] / "vectors/cell.json").read_text("utf-8"))
SNAPSHOT = bytes.fromhex(VECTORS["snapshot"])
BATCHES = [bytes.fromhex(each) for each in VECTORS["batches"]]
MESSAGES = [bytes.fromhex(each) for each in VECTORS["messages"]]
LEVEL_5 = json.loads((Path(__file__).parents[2] / "vectors/cell_5.json").read_text("utf-8"))
SNAPSHOT_5 = bytes.fromhex(LEVEL_5["snapshot"])
BATCHES_5 = [bytes.fromhex(each) for each in LEVEL_5["batches"]]
SEEDS = seeds(range(2), soak=10)
ODD = [None, True, -1, 0, 1, 2, 4, 5, 2**31 - 1, 2**40, 2**56 + 1, 2**64 - 1, "", (), (b"ip:\xff",)]
ODD_BYTES = [b"", b"/", b"a", b"//a", b"/a/", b"/a", b"/c", b"/\xff", b"/zookeeper", b"/lock/a"]


def fresh() -> Lone:
    # The stored sessions have the passwords of seed 1.
    return Lone(seed=2, all_words=True)


def opened(snapshot: bytes = SNAPSHOT) -> Lone:
    lone = fresh()
    lone.machine.restore(BytesSource(snapshot))
    return lone


@pytest.mark.parametrize("source", ["log", "snapshot"])
def test_what_the_first_release_stored(source: str) -> None:
    apply(replica := CellStateMachine(), *BATCHES)
    assert replica.snapshot() == restored(SNAPSHOT).snapshot()
    lone = opened(replica.snapshot() if source == "log" else SNAPSHOT)
    assert lone.machine.writes.bounds == c.Bounds(
        znodes_max=1001, bytes_max=100_002, sessions_max=103, ephemerals_max=104, cache_ms=105
    )
    assert list(lone.machine.cached) == [b"/c", b"/d"]
    lone.cell.receive("a", c.decode(c.MESSAGE, MESSAGES[0]))
    ann = lone.connect(VECTORS["session"], bytes.fromhex(VECTORS["password"]))
    assert [ann.data(path) for path in ("/", "/a")] == [b"sent", b"two"]
    assert ann.stat("/a")[4:10] == (2, 3, 1, 0, 3, 1)
    assert ann.code(f.create("/a/c")) == Code.QUOTA_EXCEEDED
    assert ann.code(f.set_acl("/a", jute.OPEN_ACL)) == Code.NO_AUTH
    assert ann.names("/lock") == ["delayed__lock__0000000000", "me__lock__0000000001"]
    lone.wait(10)
    assert (ann.names("/a"), ann.names("/lock")) == ([], ["me__lock__0000000001"])


def test_what_the_first_release_sends() -> None:
    assert [c.decode(c.MESSAGE, each) for each in MESSAGES[1:]] == [
        c.SessionHeartbeat(round=1, attachments=[2]),
        c.HeartbeatAck(round=1, zxid=2, refused=[3]),
        c.InvalidationAck(sessions={1: 2}),
    ]


def test_what_level_5_stores_and_sends() -> None:
    apply(replica := CellStateMachine(), *BATCHES_5)
    assert replica.snapshot() == restored(SNAPSHOT_5).snapshot()
    assert c.decode(c.MESSAGE, bytes.fromhex(LEVEL_5["news"])) == c.SessionHeartbeat(
        1, [2], True, [3]
    )
    (lone := Lone(seed=2)).machine.restore(BytesSource(SNAPSHOT_5))
    lone.restart()
    machine = lone.machine
    assert b"/empty" not in machine.tree.nodes
    left = []
    for seconds in (5, 2, 10, 2):  # of 10 s and of 20 s, about 4 s and 2 s had passed
        lone.wait(seconds)
        left.append((len(machine.sessions), len(machine.tree.placeholders)))
    assert left == [(1, 1), (0, 1), (0, 1), (0, 0)]


def test_what_level_7_stores() -> None:
    stored = b"\x93\x0a\xc4\x02/q\x09"
    assert c.encode(c.Advance(b"/q", 9)) == stored
    assert msgspec.msgpack.decode(stored, type=c.Operation) == c.Advance(b"/q", 9)


def torn(random: Random, data: bytes) -> bytes:
    at = random.randrange(len(data))
    new = random.choice([random.randbytes(1), b"/", b"\0", f.pack(-1), f.pack(2**31 - 1)])
    return data[:at] + new + data[at + random.choice([len(new)] * 4 + [0, len(data)]) :]


def damaged(random: Random, data: bytes) -> bytes:
    """Mostly valid msgpack with one odd value, since torn bytes seldom get far."""
    if random.random() < 0.25:
        return torn(random, data)
    whole = msgspec.msgpack.decode(data)
    places, ahead = [], [whole]
    for box in ahead:
        for key in box if isinstance(box, dict) else range(len(box)):
            places.append((box, key))
            ahead += [box[key]] if isinstance(box[key], list | dict) else []
    box, key = random.choice(places)
    if isinstance(box, dict):
        box[random.choice(ODD_BYTES)] = box.pop(key) if random.random() < 0.5 else box[key]
    elif isinstance(box[key], list):
        box[key] *= random.choice([0, 2])
    else:
        box[key] = random.choice(ODD_BYTES if isinstance(box[key], bytes) else ODD)
    return c.encode(whole)


def use_up(lone: Lone) -> None:
    """Read, change and delete all that there is, and end all sessions."""
    machine = lone.machine
    assert vars(restored(machine.snapshot()).tree) == vars(machine.tree)
    lone.word(b"dump")
    lone.wait(1 / 4)
    client, names = lone.connect(), sorted(machine.tree.nodes, reverse=True)
    client.send(*(each for path in names for each in (f.pack(Op.GET_ACL, path), f.put(path))))
    client.send(f.ls("/ringleader/sessions"))
    lone.propose([c.Expire(each, machine.term) for each in machine.attached])
    lone.connect().send(*map(f.delete, names))
    restored(machine.snapshot())


@pytest.mark.ci
@pytest.mark.parametrize("seed", SEEDS)
def test_damaged_snapshots(seed: int) -> None:
    random = Random(seed)
    for pick in [SNAPSHOT] * 200 + [SNAPSHOT_5] * 60:
        lone = fresh()
        before = lone.machine.snapshot()
        try:
            lone.machine.restore(BytesSource(damaged(random, pick)))
        except FormatError:
            assert lone.machine.snapshot() == before
        else:
            use_up(lone)


@pytest.mark.ci
@pytest.mark.parametrize("seed", SEEDS)
def test_damaged_batches(seed: int) -> None:
    random = Random(seed)
    for batches in [BATCHES] * 150 + [BATCHES_5] * 40:
        lone = fresh()
        for batch in batches:
            with suppress(FormatError):  # only from decoding: half a batch must never run
                if random.random() < 0.2 and c.decode(c.BATCH, odd := damaged(random, batch)):
                    batch = odd
            apply(lone.machine, batch)
        use_up(lone)


@pytest.mark.parametrize("seed", SEEDS)
def test_damaged_messages(seed: int) -> None:
    random = Random(seed)
    for _ in range(30):
        lone = opened()
        other = lone.connect()
        for data in MESSAGES * 5:
            try:
                message = c.decode(c.MESSAGE, damaged(random, data))
            except FormatError:
                continue
            lone.cell.receive("b", message)
        other.do(f.put("/zookeeper"))
        use_up(lone)


@pytest.mark.parametrize("seed", SEEDS)
def test_damaged_frames(seed: int) -> None:
    random, lone = Random(seed), opened()
    names = ["/a", "/a/b", "/c", "/lock/lock-", "/zookeeper/quota/a/zookeeper_limits"]
    names += [f"/ringleader/{each}" for each in ("held/x-14/lock", "delay/lock", "sessions")]
    ops = (Op.CACHE, Op.UNCACHE, Op.CONFIRM, Op.ADD_WATCH, Op.PING, Op.CLOSE, Op.ADVANCE)
    rare = [f.auth("ann:secret"), *(f.pack(op, "/a", 1) for op in ops)]
    lone.machine.writes.bounds = c.Bounds()
    other = lone.connect()
    for _ in range(300):
        requests = [f.random_request(random, names) for _ in range(6)]
        requests.insert(random.randrange(6), random.choice(rare))
        bodies = [f.connect()[4:], *(f.pack(1) + each for each in requests)]
        data = b"".join(
            jute.buffer(torn(random, each) if random.random() < 0.2 else each) for each in bodies
        )
        data = torn(random, data) if random.random() < 0.2 else data
        client, cut = Client(lone), random.randrange(len(data))
        client.feed(data[:cut])
        client.feed(data[cut:])
        client.close()
    other.do(f.put("/zookeeper"))
    assert list(lone.cell.shared.connections) == [other.connection]
    assert not lone.cell.watches.by_path
    use_up(lone)


def test_a_write_that_its_connection_never_sent(lone: Lone, ann: Client, bob: Client) -> None:
    lone.cell.receive(
        "b", c.Forward([c.Write(ann.connection.attachment, 1, (), c.Check(b"/", -1))])
    )
    bob.do(f.put("/"))
    assert ann.is_closed
