"""Watches and cached subtrees count against `limits.clients_bytes_max`."""

import tracemalloc
from types import SimpleNamespace

import pytest
from services.locks import frames as f
from services.locks.lone import Lone, restored

from ringleader.locks import jute
from ringleader.locks.jute import Code, Event, Op
from ringleader.services.locks.hosting.port import LockListener


def names(prefix: object, count: int) -> list[str]:
    return [f"/{prefix}/{number:030}" for number in range(count)]


@pytest.mark.ci
def test_watches_stay_within_the_memory_for_clients() -> None:
    lone = Lone(clients_bytes_max=2**21)
    clients = [lone.connect() for _ in range(8)]
    tracemalloc.start()
    codes = []
    for number, client in enumerate(clients):
        codes.append(client.code(f.set_watches(0, [], names(number, 700), [])))
        assert len(client.events()) == (700 if codes[-1] else 0)
    used, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert codes == [Code.OK] * 4 + [Code.BAD_ARGUMENTS] * 4
    assert used / 2 < lone.cell.watches.memory_bytes / 1.5 < used < 2**21
    assert lone.cell.shared.refused == {"limits.clients_bytes_max": 4}
    for client in clients:
        client.close()
    lone.settle()
    assert lone.cell.watches.memory_bytes == 0


def test_a_full_node_still_serves_locks_and_clients_that_reconnect() -> None:
    lone = Lone(clients_bytes_max=2**18)
    greedy = lone.connect()
    greedy.send(*(f.exists(name, True) for name in names("a", 400)))
    assert {code for code, _ in greedy.replies()} == {Code.NO_NODE, Code.BAD_ARGUMENTS}
    assert greedy.code(f.pack(Op.ADD_WATCH, "/", 1)) == Code.BAD_ARGUMENTS
    lone.connect().do(f.get("/", True), f.ls("/zookeeper", True))
    lone.connect().do(f.set_watches(0, [], names("b", 100), []))


def test_watches_that_do_not_fit_after_a_reconnect_are_never_lost_silently() -> None:
    """Clients ignore the reply to `setWatches`."""
    lone = Lone(clients_bytes_max=2**18)
    ann, missing = lone.connect(), names("a", 2500)
    request = f.set_watches(0, ["/gone"], missing, ["/"])
    assert ann.code(request) == Code.BAD_ARGUMENTS
    changed = [(Event.CHANGED, path) for path in missing]
    assert ann.events() == [(Event.DELETED, "/gone"), *changed, (Event.CHILDREN, "/")]
    assert ann.code(f.set_watches(0, [], missing, [], ["/persistent"], [])) is None
    assert lone.cell.watches.memory_bytes == 0


def test_requests_that_are_under_way_together_share_the_room() -> None:
    lone = Lone(clients_bytes_max=2**21)
    clients = [lone.connect() for _ in range(4)]
    for number, client in enumerate(clients):
        body = f.set_watches(0, [], names(number, 2500), [])
        client.connection.feed(jute.buffer(f.pack(1) + body))
    lone.settle()
    assert lone.cell.watches.count == 2500


def test_above_the_limit_the_client_with_most_watches_is_closed() -> None:
    lone = Lone()
    few, many = lone.connect(), lone.connect()
    few.do(f.get("/", True))
    many.do(f.set_watches(0, [], names("a", 300), []))
    port = LockListener(SimpleNamespace(limits=SimpleNamespace(clients_bytes_max=2**17)), 10)
    port.cell = lone.cell
    for _ in range(2):
        port.bound_memory()
    assert (few.is_closed, many.is_closed) == (False, True)


def test_unread_answers_and_incomplete_requests_count_as_memory() -> None:
    lone = Lone()
    deaf, slow, shared = lone.connect(), lone.connect(), lone.cell.shared
    slow.is_silent = True
    assert shared.buffered_bytes() == 0
    slow.feed(bytes(3))
    for _ in range(3):
        lone.wait(1 / 4)
        assert shared.buffered_bytes() == 3 + len(deaf.received) > 3
    deaf.xids()
    slow.close()
    assert (shared.buffered_bytes(), shared.buffering) == (0, {})


def test_cached_subtrees_stay_within_the_memory_for_clients() -> None:
    lone = Lone(clients_bytes_max=2**18)
    ann, bob = lone.connect(), lone.connect()
    codes = [ann.code(f.pack(Op.CACHE, f"/{number:04000}")) for number in range(20)]
    assert codes == [Code.OK] * 16 + [Code.BAD_ARGUMENTS] * 4
    assert bob.code(f.pack(Op.CACHE, "/b")) == Code.BAD_ARGUMENTS
    assert restored(lone.machine.snapshot()).cached_bytes == lone.machine.cached_bytes
    ann.do(f.pack(Op.CACHE, f"/{0:04000}"))  # as after it reconnects
    lone.expire(ann)
    assert lone.machine.cached_bytes == 0
    bob.do(f.pack(Op.CACHE, "/b"))
