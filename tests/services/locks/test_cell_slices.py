"""Long work of the cell comes in slices, with the same result."""

from random import Random

import pytest
from services.locks import frames as f
from services.locks.lone import Client, Lone, contents, restored

from ringleader import limits
from ringleader.consensus.ready import BytesSource
from ringleader.errors import FormatError
from ringleader.locks.jute import Event, Op
from ringleader.services.locks import commands as c
from ringleader.services.locks import pieces
from ringleader.services.locks.machine import CellStateMachine
from ringleader.services.locks.throttler import RequestThrottler


def fill(client: Client, count: int, mode: int = 0) -> None:
    client.do(f.create("/d"))
    for first in range(0, count, 500):
        client.do(f.multi(*(f.create(f"/d/{first + n}", mode=mode) for n in range(500))))


def test_cuts_keep_their_moment(lone: Lone, ann: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pieces, "CELL_PIECE_BYTES", 7)
    random, cuts = Random(1), []
    for _ in range(100):
        cuts.append((lone.machine.cut(), lone.machine.snapshot()))
        ann.send(*(f.random_request(random, ["/a", "/a/b", "/c"]) for _ in range(5)))
    for cut, whole in cuts:
        parts = list(iter(cut.read, b""))
        assert len(parts) >= 4
        assert b"".join(parts) == whole == restored(whole).snapshot()


@pytest.mark.parametrize("count", [0, 15, 16, 2**16 - 1, 2**16])
def test_headers(count: int) -> None:
    for kind, value in ((pieces.ARRAY, [0] * count), (pieces.MAP, dict.fromkeys(range(count)))):
        assert c.encode(value).startswith(pieces.header(kind, count))
        assert pieces.Scanner(BytesSource(c.encode(value))).count(kind) == count


def test_a_snapshot_of_any_other_length_is_refused(lone: Lone, ann: Client) -> None:
    whole = lone.machine.snapshot()
    for data in (whole + b"\0", *(whole[:end] for end in range(len(whole)))):
        with pytest.raises(FormatError):
            restored(data)


@pytest.mark.ci
def test_a_restore_shows_no_half_state(lone: Lone, ann: Client) -> None:
    fill(ann, 3000, f.EPHEMERAL)
    ann.do(f.put("/d", bytes(2**20)))
    machine = CellStateMachine()
    sizes = [
        len(machine.tree.nodes) for _ in machine.restoring(BytesSource(lone.machine.snapshot()))
    ]
    assert set(sizes) == {4}
    assert len(sizes) > 3000 // limits.CELL_PIECE_ITEMS
    assert contents(machine.tree) == lone.contents()


def test_heavy_commands_enter_the_log_one_by_one(lone: Lone, ann: Client) -> None:
    fill(ann, 1000, f.EPHEMERAL)
    log: list[c.Command] = []
    throttler = RequestThrottler(lone.machine, lambda command: log.append(command) or len(log))
    multis = [c.Write(90, n, (), c.Multi([c.Check(b"/", -1)] * 600)) for n in range(3)]
    small, expiry = c.Write(91, 1, (), c.Check(b"/", -1)), c.Expire(ann.connection.attachment, 1)
    throttler.add([*multis, small, expiry])
    done = 0
    for flight in ([multis[0]], [multis[1], small], [expiry], [multis[2]], []):
        assert log[done:] == flight
        throttler.release(done := len(log))


def test_a_copy_of_a_connect_is_dropped_while_the_first_is_in_flight(lone: Lone) -> None:
    log: list[c.Command] = []
    throttler = RequestThrottler(lone.machine, lambda command: log.append(command) or len(log))
    new, moved, moved_on = (
        c.Open(b"a", "n1", b"secret", 4000),
        c.Attach(b"b", "n1", b"secret", 7, 1),
        c.Attach(b"b", "n1", b"secret", 7, 2),
    )
    throttler.add([new, moved, new, moved, moved_on])
    assert log == [new, moved, moved_on]
    throttler.release(1)  # the outcome may be that it was lost
    throttler.add([new, moved])
    assert log[3:] == [new]


@pytest.mark.parametrize("first_waits", [False, True])
def test_a_copy_of_a_connect_does_not_wait_behind_heavy_commands(
    lone: Lone, first_waits: bool
) -> None:
    log: list[c.Command] = []
    throttler = RequestThrottler(lone.machine, lambda command: log.append(command) or len(log))
    connect = c.Open(b"a", "n1", b"secret", 4000)
    heavy = [c.Write(90, n, (), c.Multi([c.Check(b"/", -1)] * 1000)) for n in range(4)]
    throttler.add([*heavy, connect] if first_waits else [connect, *heavy])
    throttler.add([connect, connect])
    while throttler.waiting:
        throttler.release(len(log))
    assert (log.count(connect), len(log)) == (1, 5)


@pytest.mark.parametrize("loss", ["new leader", "throttler is full", "replica is full"])
def test_a_connect_that_was_dropped_can_be_sent_again(
    lone: Lone, loss: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    log: list[c.Command] = []
    is_full = loss == "replica is full"
    throttler = RequestThrottler(
        lone.machine, lambda command: 0 if is_full else log.append(command) or len(log)
    )
    connect = c.Open(b"a", "n1", b"secret", 4000)
    if not is_full:
        throttler.add([c.Write(90, 1, (), c.Multi([c.Check(b"/", -1)] * 1000))])
    if loss == "throttler is full":
        monkeypatch.setattr("ringleader.services.locks.throttler.SHARD_QUEUE_COMMANDS_MAX", 0)
    throttler.add([connect])
    if loss == "new leader":
        throttler.clear()
    is_full = False
    if log:
        throttler.release(len(log))
    throttler.add([connect])
    assert log.count(connect) == 1
    throttler.release(len(log) - 1)  # the second attempt is still in flight
    throttler.add([connect])
    assert log.count(connect) == 1


def test_long_listings(lone: Lone, ann: Client) -> None:
    fill(ann, 2500)
    assert ann.names("/d") == sorted(map(str, range(2500)))
    lone.is_stuck = True
    ann.send(f.put("/"), f.ls("/d"), f.ls("/d"))
    assert len(ann.connection._started) == 1
    lone.is_stuck = False
    lone.settle()
    assert len(ann.replies()) == 3


def test_many_events_for_many_clients(lone: Lone, ann: Client) -> None:
    clients = [lone.connect() for _ in range(limits.CELL_PIECE_ITEMS + 9)]
    for each in clients:
        each.do(f.pack(Op.ADD_WATCH, "/", 1))
    lone.cell.watches.fire([(Event.CREATED, b"/%d" % n, b"") for n in range(50)])
    assert len(clients[0].connection.stream._ready) == 1
    lone.cell.flush()
    assert sum(not each.received for each in clients) == 9
    lone.settle()
    assert clients[-1].events() == [(Event.CREATED, f"/{n}") for n in range(50)]


def test_many_watches_of_a_closed_connection(lone: Lone, ann: Client, bob: Client) -> None:
    ann.do(f.set_watches(0, [], [f"/{n}" for n in range(10_000)], []))
    ann.close()
    lone.cell.turn()
    assert lone.cell.watches.count == 10_000 - limits.CELL_SWEEP_WATCHES
    bob.do(f.create("/9999"))
    assert not lone.cell.watches.by_path
