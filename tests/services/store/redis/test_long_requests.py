"""Large requests and replies on three nodes in one process: whole, in order, and in pieces."""

import itertools
from collections.abc import Callable, Iterator
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
from services.store.redis.conversation import Talk, replies_in
from services.store.redis.fake_loop import FakeLoop, FakeTransport
from services.store.redis.fake_router import FakeRouter
from support.node_group import NAMES, NodeGroup
from support.resp import encoded

from ringleader.errors import FormatError
from ringleader.limits import STREAM_IDLE_SECONDS, STREAM_PULLS_AHEAD
from ringleader.runtime.base import replies
from ringleader.runtime.base.scheduler import Scheduler
from ringleader.runtime.base.streams import ListingStream, bytes_of
from ringleader.runtime.datadir.level import Level
from ringleader.runtime.groups.expiry import KeyExpiry
from ringleader.services.store.redis.commands.table import TABLE
from ringleader.services.store.redis.server import ClientSettings, RedisConnection, RedisServer
from ringleader.services.store.redis.session import RedisSession
from ringleader.services.store.redis.state import ServerState
from ringleader.services.store.redis.turn import TurnBudget

FIELDS = {b"%d" % at: b"%01000d" % at for at in range(6000)}
PAIRS = [item for pair in FIELDS.items() for item in pair]


def cluster() -> NodeGroup:
    group = NodeGroup(hosts=(NAMES, NAMES))
    for node in group.nodes.values():
        for shard in node.shards:
            shard.machine.reply_bytes_max = 2**20
    group.lead("a", 0)
    group.lead("a", 1)
    return group


class Client:
    def __init__(self, group: NodeGroup, name: str, **settings: Any) -> None:
        self.group = group
        node = SimpleNamespace(name=name, level=Level(), is_hidden=lambda name: False)
        state = ServerState(group[name].router, node, TABLE, **settings)
        self.session = RedisSession(state, lambda session: None)
        self.writes: list[bytes] = []

    def send(self, *commands: Any) -> None:
        self.session.receive(b"".join(encoded(*command) for command in commands))
        self.turn()

    def turn(self) -> None:
        self.writes.append(self.session.output.take())
        self.group.tick()
        self.session.drain()
        self.writes.append(self.session.output.take())

    def rest(self) -> bytes:
        for _ in range(500):
            if not self.session.unanswered_count:
                writes, self.writes = self.writes, []
                assert max(map(len, writes)) < 3 * 2**20
                return b"".join(writes)
            self.turn()
        raise AssertionError("no end")

    def ask(self, *commands: Any) -> list[Any]:
        self.send(*commands)
        return replies_in(self.rest())


def as_map(reply: Any) -> Any:
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


@pytest.mark.ci
@pytest.mark.parametrize(("name", "protocol"), [("a", 3), ("b", 2)])
def test_a_hash_is_read_at_its_place_in_a_pipeline(name: str, protocol: int) -> None:
    group = cluster()
    client = Client(group, name, output_bytes_max=2**20)
    client.session.options.protocol = protocol
    lines = ("HGETALL h", "MULTI", "HKEYS h", "DEL h", "EXEC", "HLEN h")
    got = client.ask(["HSET", "h", *PAIRS], *map(str.split, lines))
    assert isinstance(got[1], dict) == (protocol == 3)
    assert as_map(got[1]) == FIELDS
    assert (sorted(got[5][0]), got[5][1], got[6]) == (sorted(FIELDS), 1, 0)
    assert not group["a"].router.relay.exported
    assert bool(group[name].router.relay.asked) == (name == "b")


@pytest.mark.ci
@pytest.mark.parametrize("name", "ab")
def test_many_keys(name: str) -> None:
    client = Client(cluster(), name)
    keys = list(FIELDS.values())
    pairs = [item for key in keys for item in (key, key[-4:])]
    got = client.ask(
        ["SET", keys[0], "before"],
        ["MSET", *pairs],
        ["SET", keys[1], "after"],
        ["MGET", "none", *keys],
        *(["KEYS", pattern] for pattern in ("*", "0*", "*5999")),
        ["EXISTS", keys[0], *keys],
        ["DEL", *keys],
        ["DBSIZE"],
    )
    assert got[3] == [None, b"0000", b"after", *pairs[5::2]]
    assert sorted(got[4]) == sorted(got[5]) == keys
    assert got[6:] == [keys[-1:], 6001, 6000, 0]


@pytest.mark.ci
@pytest.mark.daily("a")
@pytest.mark.parametrize("name", "ab")
def test_a_large_value(name: str) -> None:
    group, value = cluster(), Random(1).randbytes(5 * 2**20)
    got = Client(group, name).ask(["SET", "k", value], ["GETDEL", "k"], ["GET", "k"])
    assert got == [b"OK", value, None]
    assert bool(group[name].router.relay.asked) == (name == "b")


@pytest.mark.parametrize("name", "ab")
def test_the_store_stops_copying_values_at_the_limit(name: str) -> None:
    client, value = Client(cluster(), name), bytes(10**5)
    client.ask(["SET", "k", value], ["HSET", "h", "k", value])
    got = client.ask(["MGET", *"k" * 99], ["HMGET", "h", *"k" * 99], ["HMGET", "h", *"x" * 40, "k"])
    error = "ERR the reply is too large: limits.client_output_bytes_max is 1048576"
    assert got == [error, error, [None] * 40 + [value]]


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_large_frame_delays_elections_but_extends_no_lease(consensus: str) -> None:
    group = NodeGroup(consensus=consensus)
    leader = group.lead("a")
    for node in group.nodes.values():
        node.shards[0].allow_for_large_frame("a", 60)
    group.cut("a")
    group.tick(50)
    assert [group[name].shards[0].leader for name in NAMES] == ["a"] * 3
    assert not leader.driver.reads_now()
    group.tick(100)
    assert group.leader() in ("b", "c")


@pytest.fixture
def paused() -> Client:
    """A client of a follower that has stopped reading within a reply."""
    client = Client(cluster(), "b")
    client.ask(["HSET", "h", *PAIRS])
    client.send(["HGETALL", "h"], ["PING"])
    client.session.set_blocked_output(True)
    return client


@pytest.mark.ci
def test_a_slow_client_gets_the_old_state_from_the_old_leader(paused: Client) -> None:
    group = paused.group
    assert Client(group, "c").ask(["HSET", "h", "5999", "new"], ["DEL", "h"]) == [0, 1]
    group.lead("c", 0)
    group.lead("c", 1)
    group.tick(STREAM_IDLE_SECONDS * 120)
    assert len(group["a"].router.relay.exported) == 1
    paused.session.set_blocked_output(False)
    fields, pong = replies_in(paused.rest())
    assert (as_map(fields), pong) == (FIELDS, b"PONG")


@pytest.mark.ci
def test_the_stream_of_a_client_that_left_ends(paused: Client) -> None:
    assert paused.group["a"].router.relay.exported
    paused.session.ending.close()
    paused.group.tick(STREAM_IDLE_SECONDS * 120)
    assert not paused.group["a"].router.relay.exported


def test_nothing_follows_half_a_reply(paused: Client) -> None:
    paused.group.cut("a")
    paused.session.set_blocked_output(False)
    assert b"PONG" not in paused.rest()
    assert paused.session.ending.is_finished


def test_a_full_queue_to_the_leader_only_delays_a_stream(paused: Client) -> None:
    paused.group.choked.add("a")
    paused.session.set_blocked_output(False)
    for _ in range(20):
        paused.turn()
    paused.group.choked.clear()
    fields, pong = replies_in(paused.rest())
    assert (as_map(fields), pong) == (FIELDS, b"PONG")


def test_the_streams_of_a_pipeline_share_round_trips_but_wait_for_their_reader() -> None:
    client = Client(group := cluster(), "b")
    client.ask(["HSET", "h", *range(2200)])
    client.ask(*[["HLEN", "h"]] * 100)  # each short reply lets one more read begin at once
    client.session.receive(encoded("HKEYS", "h") * 100)
    group.tick(3)
    assert len(group["a"].router.relay.exported) == 100 - STREAM_PULLS_AHEAD
    for _ in range(10):
        group.settle()
        while client.session.can_resume():
            client.session.drain()
            client.writes.append(client.session.output.take())
    assert [len(each) for each in replies_in(b"".join(client.writes))] == [1100] * 100


def test_a_busy_leader_answers_each_pull_before_its_reader_gives_up() -> None:
    group = cluster()
    time, exporter, reader = group["a"].time, group["a"].router.relay, group["b"].router.relay

    class Sparse:
        is_map, count = False, None

        def __iter__(self) -> Iterator[list[bytes]]:
            for _ in range(300):
                time.pass_s(0.1)  # the steps of a hundred other jobs
                yield [bytes(500)]

    stream = reader.open_remote("a", 0, [], exporter.export(ListingStream(Sparse(), Sparse)))
    pieces = []
    for piece in bytes_of(stream, 2):
        pieces += [piece] if isinstance(piece, bytes) else []
        while group.wire:
            asked_s = time.seconds
            group._carry(*group.wire.pop(0))
            assert time.seconds - asked_s < STREAM_IDLE_SECONDS / 2
    assert replies_in(b"".join(pieces)) == [[bytes(500)] * 300]


@pytest.mark.ci
def test_a_client_that_has_quit_may_read_for_long(paused: Client) -> None:
    server = RedisServer(ClientSettings(), paused.group["b"].router, FakeRouter())
    server.loop = loop = FakeLoop()
    # Each reading of this clock is a second later, so every slice is over at once.
    server.state.turn = TurnBudget(loop.call_soon, itertools.count().__next__)
    transport = FakeTransport(connection := RedisConnection(server))
    transport.HIGH = 2**30  # it reads faster than the leader sends
    connection.connection_made(transport)
    connection.data_received(encoded("HGETALL", "h") + encoded("QUIT"))
    while not transport.closing:
        paused.group.tick()
        loop.turn()
        connection.flush()
        if transport.unread:
            transport.flush()
            loop.now_s += 40
            connection.check(loop.now_s)
    assert transport.read[-5:] == b"+OK\r\n"


def test_handles_keep_their_format_and_bad_ones_are_refused() -> None:
    relay = NodeGroup()["a"].router.relay
    packed = b"\xc7\x19\x040123456789abcdef\x06\0\0\0\0\0\0\0%"
    stream = replies.unpack(packed, lambda handle: relay.open_remote("b", 0, [], handle))
    assert (stream.id, stream.count, stream.kind) == (b"0123456789abcdef", 6, b"%")
    for size in range(40):
        with pytest.raises(FormatError):
            relay.open_remote("b", 0, [], Random(size).randbytes(size) + b"+")


@pytest.fixture
def no_atomic_mset(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a long MSET too large for a transaction."""
    monkeypatch.setattr("ringleader.services.store.redis.commands.keyspace.MSET_ATOMIC_KEYS_MAX", 9)


@pytest.mark.usefixtures("no_atomic_mset")
def test_a_long_write_gives_a_shard_its_keys_at_once_and_outlives_its_client() -> None:
    router = FakeRouter(deferred=True)
    due: list[Callable[[], None]] = []
    router.scheduler = Scheduler(due.append)
    talk = Talk(router)
    talk.send("MSET", *range(40_000))
    talk.session.ending.close()
    while due:
        due.pop()()
        router.commit()
    assert (router.begun_count, router.widest_count) == (4, 1)
    assert sum(store.count for store in router.stores) == 20_000


@pytest.mark.usefixtures("no_atomic_mset")
def test_a_long_write_says_whether_anything_happened() -> None:
    talk = Talk()
    assert talk.ask("MSET", *range(10_000), "k" * 2**17, 1).startswith("ERR key exceeds")
    talk.router.refusing = dict.fromkeys(range(4), replies.ReplyError("OOM no"))
    assert talk.ask("MSET", *range(10_000)) == "OOM no"
    assert not any(store.count for store in talk.router.stores)
    talk.router.refusing = {2: replies.ReplyError("OOM no")}
    assert talk.ask("MSET", *range(10_000)).startswith("UNCERTAIN")


@pytest.mark.ci
def test_shards_expire_one_after_the_other() -> None:
    group = cluster()
    node = group["a"]
    Client(group, "a").ask(*(["SET", at, "v", "EX", 100] for at in range(12_000)))
    node.time.wall += 200_000
    expiry = KeyExpiry(node.router.scheduler)
    for _ in range(2):
        expiry.poll(node.shards)
    assert [shard.core.log.last - shard.core.commit for shard in node.shards] == [1, 0]
    group.settle()
    assert [shard.machine.count for name in NAMES for shard in group[name].shards] == [0] * 6
