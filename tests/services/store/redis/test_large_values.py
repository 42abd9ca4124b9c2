"""A read copies a large value only as its client takes it, and waits for no other reader."""

import tracemalloc
from itertools import cycle
from random import Random

import pytest
from services.store.redis.conversation import Talk, replies_in
from services.store.redis.fake_router import FakeRouter
from services.store.redis.nodes import KEYS, Client, Cluster
from support.node_group import Respond
from support.resp import encoded

from ringleader import kernels, limits
from ringleader.runtime.base.replies import ReplyStream
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.base.streams import held_bytes
from ringleader.runtime.peers.codec import PeerResponse
from ringleader.services.store.machine.records import recording
from ringleader.services.store.machine.store import Store

LARGE = Random(1).randbytes(2 * limits.CLIENT_OUTPUT_TURN_BYTES + 5)
MEDIUM = LARGE[: limits.STORE_STEP_BYTES + 1]
SMALL = LARGE[:20_000]
READS = {
    "GET s": LARGE,
    "GET m": MEDIUM,
    "GETRANGE s 7 -3": LARGE[7:-2],
    "GETRANGE s 5 9": LARGE[5:10],
    "GETRANGE s 9 5": b"",
    "MGET s none m": [LARGE, None, MEDIUM],
    "MGET" + " v none" * 120: [SMALL, None] * 120,
    "MGET v m v": [SMALL, MEDIUM, SMALL],
    "HGET h b": LARGE,
    "HMGET h a b none": [b"1", LARGE, None],
    "HGETALL h": [b"a", b"1", b"b", LARGE, b"c", b"2"],
    "LINDEX l -1": LARGE,
}


def fill(store: Store, tag: bytes = b"") -> None:
    store.reply_bytes_max = 2**26
    store.data.set_all([tag + b"s", LARGE, tag + b"m", MEDIUM, tag + b"v", SMALL])
    store.data.set_fields(tag + b"h", [b"a", b"1", b"b", LARGE, b"c", b"2"])
    store.data.push(tag + b"l", [b"first", LARGE], False)


def node() -> Talk:
    """Return a client of a node that has large values."""
    talk = Talk(FakeRouter(1, deferred=True))
    fill(talk.router.stores[0])
    return talk


def reader(first: Talk, line: str = "GET s") -> Talk:
    """Return another client of that node, which has sent a command, and reads nothing yet."""
    talk = Talk(first.router, state=first.state)
    talk.send(*line.split())
    return talk


def short(line: str) -> str:
    return line[:20]


@pytest.mark.parametrize("line", READS, ids=short)
def test_a_reply_shows_the_value_at_the_time_of_its_command(line: str) -> None:
    slow = reader(first := node(), line)
    for write in (["SETRANGE", "s", 0, "x"], ["HSET", "h", "b", LARGE[::-1]], ["FLUSHDB"]):
        first.ask(*write)
    assert (slow.commit() or slow.read()) == [READS[line]]


@pytest.mark.skipif(kernels.PURE, reason="the reference shares its strings anyway")
@pytest.mark.parametrize("line", [it for it in READS if held_bytes(READS[it]) > 2**21], ids=short)
def test_a_read_copies_no_large_reply(line: str) -> None:
    fill(store := Store())
    tracemalloc.start()
    try:
        reply = store.read(line.encode().split())
        assert tracemalloc.get_traced_memory()[1] < limits.STORE_STEP_BYTES
    finally:
        tracemalloc.stop()
    assert isinstance(reply, list | ReplyStream)


def test_a_reply_of_up_to_a_mebibyte_is_no_stream() -> None:
    fill(store := Store())
    assert store.read([b"MGET", *[b"v"] * 50]) == [SMALL] * 50


def test_a_reader_that_stalls_holds_only_a_part_of_its_reply() -> None:
    stalled = reader(node(), "MGET" + " m" * 40)
    stalled.session.set_blocked_output(True)
    stalled.session.resume()
    assert 0 < stalled.session.waiting_bytes < 2 * limits.CLIENT_OUTPUT_TURN_BYTES


def test_scripts_and_transactions_get_the_whole_value() -> None:
    talk = node()
    script = "return {redis.call('GET', 's'), redis.call('MGET', 's', 's', 's', 's', 's')[5]}"
    assert talk.ask("EVAL", script, 1, "s") == [LARGE, LARGE]
    assert talk.ask("EVAL", "return redis.call('HVALS', 'h')", 1, "h") == [b"1", LARGE, b"2"]
    talk.session.receive(
        b"".join(encoded(*it.split()) for it in ("MULTI", "GET s", "DEL s", "EXEC"))
    )
    assert talk.commit()[-1] == [LARGE, 1]


@pytest.mark.parametrize("keys", [[b"v"] * 40, [b"v"] * 60, [b"m"], [b"m"] * 3, [b"m"] * 4, [b"s"]])
def test_a_record_is_that_of_a_release_which_copies_the_value(keys: list[bytes]) -> None:
    fill(store := Store())
    copies = [store.data[key] for key in keys]
    replies = [store.read([b"GET", key]) for key in keys]
    assert finish(recording(replies)) == finish(recording(copies))
    assert finish(recording([store.read([b"MGET", *keys])])) == finish(recording([copies]))


def through_a_follower(lines: list[str]) -> tuple[Cluster, Client]:
    """Send reads of the first shard, each with the key of a hash tag there, to a follower."""
    cluster, tag = Cluster(), b"{%s}" % KEYS["X"]
    for each in cluster.nodes.values():
        fill(each.shards[0].machine, tag)
    follower = next(name for name, it in cluster.nodes.items() if not it.shards[0].leads)
    client = Client(cluster, follower)
    for name, *args in map(bytes.split, map(str.encode, lines)):
        keys_count = len(args) if name == b"MGET" else 1
        keys = [tag + it for it in args[:keys_count]]
        client.session.receive(encoded(name, *keys, *args[keys_count:]))
    return cluster, client


@pytest.mark.ci
def test_a_pipeline_of_large_reads_through_a_follower() -> None:
    cluster, client = through_a_follower(["SET other 1", *READS, "DEL s"])
    assert replies_in(client.take()) == [b"OK", *READS.values(), 1]
    assert not any(it.router.relay.exported for it in cluster.nodes.values())


def test_a_piece_stays_at_its_leader_while_the_link_would_drop_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    is_full, dropped, send = cycle([True, True, False]), [], Respond.__call__

    def ask(respond: Respond) -> bool:
        dropped[:] = [next(is_full)]
        return dropped[0]

    def respond(self: Respond, response: PeerResponse, client: object = 0) -> None:
        assert not (dropped == [True] and len(response.reply) > limits.PEER_LONG_REPLY_BYTES)
        send(self, response)

    monkeypatch.setattr(Respond, "is_full", property(ask))
    monkeypatch.setattr(Respond, "__call__", respond)
    cluster, client = through_a_follower(["MGET s v m"])
    assert replies_in(client.take()) == [[LARGE, SMALL, MEDIUM]]
    assert dropped
    assert not any(it.router.relay.exported for it in cluster.nodes.values())


@pytest.mark.parametrize("is_backed_up", [False, True])
def test_a_medium_value_stays_at_its_leader_only_while_the_link_is_backed_up(
    monkeypatch: pytest.MonkeyPatch, is_backed_up: bool
) -> None:
    monkeypatch.setattr(Respond, "is_backed_up", is_backed_up)
    cluster, client = through_a_follower(["GET m"])
    assert client.replies() == [MEDIUM]
    assert any(it.router.relay.asked for it in cluster.nodes.values()) == is_backed_up
