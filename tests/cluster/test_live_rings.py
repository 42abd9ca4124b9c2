"""`ringleader.live` on three real nodes."""

import itertools
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from queue import Queue
from typing import Any

import pytest
import redis
from cluster.cell_servers import Relay, ready
from cluster.cells import LONG_S, CellCluster
from cluster.processes import inside, wait_until

from ringleader import HashRing, Node, errors, live, locks

pytestmark = pytest.mark.soak

Keep = Callable[[Any], Any]
_numbers = itertools.count()


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CellCluster]:
    with CellCluster(tmp_path_factory.mktemp("live"), settings={"locks": {}}) as made:
        made.start()
        yield made


@pytest.fixture(scope="module")
def hosts(nodes: CellCluster) -> str:
    return ready(",".join(f"{node.host}:{node.locks_port}" for node in nodes.nodes.values()))


@pytest.fixture
def path() -> str:
    return f"/live/{next(_numbers)}"


@pytest.fixture
def keep(hosts: str) -> Iterator[Keep]:
    """Closes things after the test.  Then no thread of theirs may be left."""
    before = set(threading.enumerate())
    with ExitStack() as stack:
        yield stack.enter_context
    wait_until(lambda: set(threading.enumerate()) <= before, "the threads have ended")


def agree(rings: list[live.LiveRing], *members: str | Node) -> None:
    plain = HashRing(members)

    def settled() -> bool:
        states = [(ring.snapshot(), ring.stale) for ring in rings]
        return all(state == ((plain, rings[0].version), False) for state in states)

    wait_until(settled, f"all have {members}", step=0.005)


def store_at(nodes: CellCluster, name: str, **options: Any) -> redis.Redis:
    return redis.Redis(nodes.nodes[name].host, nodes.nodes[name].port, **options)


def test_members_come_change_and_go(hosts: str, path: str, keep: Keep) -> None:
    ring = keep(live.from_cell(hosts, path))
    with pytest.raises(errors.EmptyRingError, match=f"{path} has no member"):
        ring["key"]
    a = keep(live.announce(hosts, path, "a"))
    assert a.announced
    agree([ring], "a")
    moves: Queue[Any] = Queue()
    ring.on_change(lambda old, new: moves.put(old.diff(new).share))
    b = Node("b/1", 2, "eu", "eu-a", "b:80", {"disk": "nvme"})
    first = keep(live.announce(hosts, path, b))
    assert moves.get(timeout=LONG_S) == pytest.approx(HashRing(["a", b]).stats().share[1])
    rings = [ring, keep(live.from_cell(hosts, path))]
    assert rings[1] == HashRing(["a", b])

    keep(live.announce(hosts, path, b.with_weight(3)))  # a restart, before the session expires
    agree(rings, "a", b.with_weight(3))
    first.close()
    a.update(Node("a", 0))
    agree(rings, Node("a", 0), b.with_weight(3))
    a.close()
    agree(rings, b.with_weight(3))
    assert not a.announced
    with pytest.raises(errors.MisuseError):
        a.update("a")


def test_followers_agree_after_changes_at_once(hosts: str, path: str, keep: Keep) -> None:
    cell = keep(locks.connect(hosts, timeout=LONG_S))
    rings = [keep(live.from_cell(host, path)) for host in hosts.split(",")]

    def churn(number: int) -> None:
        for weight in (3, 2, 1):
            cell.set(f"{path}/n{number}", b'{"weight": %d}' % weight)
        if number % 3 == 0:
            cell.delete(f"{path}/n{number}")

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(churn, range(60)))
    rings.append(keep(live.from_cell(hosts, path)))
    agree(rings, *(f"n{number}" for number in range(60) if number % 3))


def test_foreign_writes(hosts: str, path: str, keep: Keep) -> None:
    cell, early = keep(locks.connect(hosts, timeout=LONG_S)), keep(live.from_cell(hosts, path))
    keep(live.announce(hosts, path, "a", timeout=LONG_S))
    (own,) = (f"{path}/{label}" for label in cell.children(path))
    entry = cell.get(own)
    cell.delete(own)
    wait_until(lambda: cell.exists(own), "the member is back")
    cell.set(own, b"?")
    wait_until(lambda: cell.get(own) == entry, "its entry is back")

    cell.set(f"{path}/huge", b"{}" + b" " * 1_000_000)
    cell.set(f"{path}/heavy", b'{"weight": 400000}')
    cell.set(f"{path}/folder/below", b"{}")
    cell.set(f"{path}/b", b"{}")
    rings = [early, keep(live.from_cell(hosts, path))]
    agree(rings, "a", "b")
    assert early.ignored == rings[1].ignored
    assert sorted(early.ignored) == ["folder", "heavy", "huge"]


def test_lost_replies(hosts: str, path: str, keep: Keep) -> None:
    relays = [keep(closing(Relay(hosts))) for _ in range(2)]
    ring = keep(live.from_cell(relays[0].host, path, timeout=LONG_S))
    relays[0].lose_reply, relays[1].lose_reply = b'"name":"a"', b"/member-"
    keep(live.announce(relays[1].host, path, "a", timeout=LONG_S))
    agree([ring], "a")
    assert (relays[0].lose_reply, relays[1].lose_reply, ring.ignored) == (b"", b"", {})
    keep(live.announce(hosts, path, "b"))  # the watch is back too
    agree([ring], "a", "b")


def test_expired_sessions(hosts: str, path: str, keep: Keep) -> None:
    cell = keep(locks.connect(hosts, timeout=LONG_S))
    relays = [keep(closing(Relay(hosts))) for _ in range(2)]
    cut_off = keep(live.from_cell(relays[0].host, path, timeout=3))
    member = keep(live.announce(relays[1].host, path, "a", timeout=3))
    witness = keep(live.from_cell(hosts, path))
    agree([witness, cut_off], "a")
    session = cut_off._source._watch.session.id

    def has_expired() -> bool:
        return f"{session:#x} " not in "".join(cell.children("/ringleader/sessions"))

    for relay in relays:
        relay.is_down = True
    wait_until(lambda: cut_off.stale and not member.announced, "both know that they are cut off")
    member.update(Node("a", 2))
    cell.set(f"{path}/b", b"{}")
    agree([witness], "b")
    wait_until(has_expired, "the follower's session has expired too")
    assert (cut_off["key"], cut_off.names, cut_off.stale) == ("a", ("a",), True)
    for relay in relays:
        relay.is_down = False
    agree([witness, cut_off], Node("a", 2), "b")
    wait_until(lambda: member.announced, "the member knows")
    assert cut_off._source._watch.session.id != session


@pytest.mark.ci
def test_a_follower_waits_for_members_after_a_gap(hosts: str, path: str, keep: Keep) -> None:
    cell = keep(locks.connect(hosts, timeout=LONG_S))
    relay = keep(closing(Relay(hosts)))
    members = {name: keep(live.announce(hosts, path, name)) for name in ("back", "gone", "kept")}
    ring = keep(live.from_cell(relay.host, path, timeout=6))
    session = ring._source._watch.session
    relay.is_down = True
    members["back"].close()
    members["gone"].close()
    wait_until(lambda: session.state != "safe", "the follower is out of touch")
    cell.set(f"{path}/new", b"{}")
    began_s, relay.is_down = time.monotonic(), False
    wait_until(lambda: "new" in ring, "it takes a new member at once")
    assert (ring.names, ring.stale) == (("back", "gone", "kept", "new"), True)

    back = keep(live.announce(hosts, path, Node("back", 2)))
    wait_until(lambda: ring.node("back").weight == 2, "a member has returned")
    back.close()
    wait_until(lambda: "back" not in ring, "that member leaves at once")
    assert (ring.ignored, "gone" in ring or time.monotonic() > began_s + 6) == ({}, True)
    agree([ring], "kept", "new")
    assert time.monotonic() >= began_s + 6


@pytest.mark.ci
def test_a_replaced_member_stays_replaced(hosts: str, path: str, keep: Keep) -> None:
    def expire(member: live.Member, relay: Relay) -> None:
        relay.is_down, label = True, member._presence.announcement.label.decode()
        wait_until(lambda: label not in cell.children(path), "its session has expired")

    cell, ring = keep(locks.connect(hosts, timeout=LONG_S)), keep(live.from_cell(hosts, path))
    relays, nodes = [keep(closing(Relay(hosts))) for _ in range(2)], [Node("a", 1), Node("a", 2)]
    old = keep(live.announce(relays[0].host, path, nodes[0], timeout=3))
    expire(old, relays[0])
    new = keep(live.announce(relays[1].host, path, nodes[1], timeout=3))
    relays[0].is_down = False
    wait_until(lambda: old.replaced and new.announced, "the old member sees its successor")
    assert (old.announced, new.replaced, len(cell.children(path))) == (False, False, 1)
    agree([ring], nodes[1])

    expire(new, relays[1])
    wait_until(lambda: old.announced, "the old member stands in")
    relays[1].is_down = False
    wait_until(lambda: old.replaced and new.announced, "the successor is still the newer one")
    agree([ring], nodes[1])


def test_a_hash_in_the_store(nodes: CellCluster, path: str, keep: Keep) -> None:
    kinds = [{"protocol": 2}, {"protocol": 2, "decode_responses": True}]
    kinds += [{"protocol": 3, "decode_responses": True}]
    clients = [keep(store_at(nodes, n, **kind)) for n, kind in zip(nodes.nodes, kinds, strict=True)]
    rings = [keep(live.from_store(client, path, every=0.02)) for client in clients]
    agree(rings)
    writer = clients[0]
    writer.hset(path, mapping={"a": '{"weight": 2}', "ä": "{}", b"\xff": b"\xff", "x": " " * 10**5})
    agree(rings, Node("a", 2), "ä")
    assert all(sorted(ring.ignored) == ["\\xff", "x"] for ring in rings)
    writer.set(path, "no hash")
    wait_until(lambda: all(ring.stale for ring in rings), "all are stale")
    assert all(ring.names == ("a", "ä") for ring in rings)
    with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
        live.from_store(writer, path)
    writer.pipeline().delete(path).hset(path, "b", "{}").execute()
    agree(rings, "b")


FORKER = """
import os, queue, sys, redis
from ringleader import live
hosts, path, port = sys.argv[1:]
client = redis.Redis("127.0.0.1", int(port))
member = live.announce(hosts, path, "parent", timeout=60)
rings = [live.from_cell(hosts, path), live.from_store(client, path, every=0.02)]
changes = queue.SimpleQueue()
for ring in rings:
    ring.on_change(lambda old, new: "child" in new and "child" not in old and changes.put(new))
if child := os.fork():
    assert os.wait() == (child, 0)
else:
    member.close()
    live.announce(hosts, path, "child", timeout=60)
    client.hset(path, "child", "{}")
    print(sorted(changes.get(timeout=60).names for _ in rings))
print(member.announced, flush=True)
"""


def test_fork_and_exit(nodes: CellCluster, hosts: str, path: str, keep: Keep) -> None:
    port = str(nodes.nodes["eu-1"].port)
    command = [*inside(), sys.executable, "-c", FORKER, hosts, path, port]
    done = subprocess.run(
        command, capture_output=True, encoding="utf-8", timeout=3 * LONG_S, check=False
    )
    assert done.stdout == "[('child',), ('child', 'parent')]\nFalse\nTrue\n", done.stderr
    assert keep(live.from_cell(hosts, path)).names == ()


def test_a_killed_leader_moves_no_key(
    nodes: CellCluster, hosts: str, path: str, keep: Keep
) -> None:
    """Last, as it leaves a node down."""
    leader, other, _ = nodes.whole()
    at_leader = f"127.0.0.1:{nodes.nodes[leader].locks_port}"
    for name in "abc":
        keep(live.announce(hosts, path, name, timeout=LONG_S))
    client = keep(store_at(nodes, other))
    client.hset(path, mapping=dict.fromkeys("abc", "{}"))
    rings = [keep(live.from_cell(hosts, path, timeout=LONG_S)) for _ in range(3)]
    rings.append(keep(live.from_store(client, path, every=0.02)))
    alone = keep(live.from_cell(at_leader, path))
    changes: Queue[Any] = Queue()
    for ring in rings:
        ring.on_change(lambda old, new: changes.put((old.names, new.names)))

    nodes.kill(leader)
    wait_until(lambda: alone.stale, "the follower of the dead node is stale")
    assert alone == HashRing(["a", "b", "c"])
    keep(live.announce(hosts, path, "d", timeout=LONG_S))

    def written() -> bool:
        try:
            return client.hset(path, "d", "{}") in (0, 1)
        except redis.RedisError:
            return False

    wait_until(written, "the store has a leader")
    agree(rings, *"abcd")
    assert {changes.get(timeout=LONG_S) for _ in rings} == {(tuple("abc"), tuple("abcd"))}
