"""A short request that costs much is served in steps, and its replies are the same."""

from collections import deque
from functools import partial
from itertools import count, pairwise
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
from services.store.redis.conversation import Talk
from services.store.redis.test_long_requests import Client, cluster
from support import node_group

from ringleader.errors import FormatError
from ringleader.limits import REPLY_RECORD_ITEMS_MAX
from ringleader.runtime.base import replies, streams
from ringleader.runtime.base.replies import NULL_ARRAY, ReplyError
from ringleader.runtime.base.scheduler import Scheduler
from ringleader.runtime.groups import reads
from ringleader.runtime.groups.routing import PENDING
from ringleader.runtime.routing import relay
from ringleader.services.store.machine import stepwise
from ringleader.services.store.machine.internal import exec_args
from ringleader.services.store.machine.store import Store, encode_batch

PAIRS = [item for at in range(300) for item in (b"{t}%d" % at, b"value")]
SCAN = [b"SCAN", b"0", b"COUNT", b"300"]
COSTLY = [
    SCAN,
    [b"SCAN", b"0", b"MATCH", b"[a-z]*" * 100],
    [b"KEYS", b"*9"],
    [b"HSCAN", b"h", b"0", b"COUNT", b"300"],
    [b"HGETALL", b"h"],
    [b"STRLEN", b"large"],
    [b"APPEND", b"large", b"x"],
    [b"SETRANGE", b"large", b"9", b"x"],
    [b"INCRBYFLOAT", b"float", b"1e4000"],
    [b"DEL", b"large"],
    [b"GET", b"large"],
    [b"INCR", b"large"],
    [b"HSET", b"large", b"field", b"x"],
    [b"SET", b"large", b"x", b"NX"],
    [b"SETEX", b"new", b"9", bytes(2**15)],
]


def filled(**options: Any) -> Store:
    store = Store(**options)
    commands = [[b"MSET", *PAIRS], [b"HSET", b"h", *PAIRS], [b"SET", b"large", bytes(10**5)]]
    store.apply([(1, encode_batch(1, commands))])
    return store


def finished(steps: Any) -> tuple[int, Any]:
    """The number of steps of a generator, and its result."""
    number = 0
    while True:
        number += 1
        try:
            next(steps)
        except StopIteration as stop:
            return number, stop.value


class Paced:
    """A group whose turns have no time left, once `is_busy` is set."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, consensus: str = "raft") -> None:
        self.calls: deque[Any] = deque()
        self.is_busy = False
        pacer = SimpleNamespace(costly=(), has_time=self.has_time, soon=self.calls.append)
        monkeypatch.setattr(node_group, "Driver", partial(node_group.Driver, pacer=pacer))
        monkeypatch.setattr(
            node_group, "Replica", partial(node_group.Replica, has_time=self.has_time)
        )
        monkeypatch.setattr(node_group, "Store", partial(Store, has_time=self.has_time))
        monkeypatch.setattr(reads, "SHARD_READS_TURN_S", 0.0)
        self.group = node_group.NodeGroup(consensus=consensus)
        self.shard = self.group.lead("a")
        self.group["a"].ask("MSET", *PAIRS)
        self.group.settle()
        self.shard.poll()

    def has_time(self) -> bool:
        return not self.is_busy


@pytest.mark.parametrize("command", COSTLY, ids=lambda args: args[0].decode())
@pytest.mark.parametrize("is_transaction", [False, True])
def test_a_step_ends_when_the_time_is_used_up(command: list[bytes], is_transaction: bool) -> None:
    commands = [exec_args([], [command] * 20)] if is_transaction else [command] * 20
    payload, sliced, whole = encode_batch(2, commands), filled(has_time=lambda: False), filled()
    steps, got = finished(sliced.applying(2, payload))
    assert steps >= 20
    assert [got] == whole.apply([(2, payload)])
    assert sliced.snapshot() == whole.snapshot()


@pytest.mark.parametrize("is_transaction", [False, True])
def test_quick_commands_are_counted_and_not_timed(is_transaction: bool) -> None:
    quick = [[b"INCR", b"n"], [b"HSET", b"h", b"field", b"x"], [b"GET", b"n"]] * 500
    payload = encode_batch(2, [exec_args([], quick)] if is_transaction else quick)
    looks = count()
    steps, got = finished(filled(has_time=lambda: next(looks) >= 0).applying(2, payload))
    assert [got] == filled().apply([(2, payload)])
    assert next(looks) <= 1
    assert steps >= 10


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_small_transaction_takes_many_turns_and_no_read_sees_half_of_it(
    consensus: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    paced = Paced(monkeypatch, consensus)
    group, store, paced.is_busy = paced.group, paced.shard.machine, True
    written = group["a"].ask(*exec_args([], [SCAN, [b"INCR", b"n"]] * 20))
    group.settle()
    seen, asked = [0], []
    while paced.calls:
        paced.calls.popleft()()
        seen.append(int(store.data.get(b"n", 0)))
        if 0 < seen[-1] < 20:
            asked.append(group["a"].ask("GET", "n"))
        group.settle()
    assert max(after - before for before, after in pairwise(seen)) == 1
    assert written[0][1::2] == list(range(1, 21))
    assert len(asked) >= 19
    assert all(read == [b"20"] for read in asked)


def test_costly_reads_wait_for_later_turns_but_see_no_later_write(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    paced = Paced(monkeypatch)
    node, paced.is_busy = paced.group["a"], True
    asked = [node.ask("EXISTS", PAIRS[0]) for _ in range(10)]
    for turn in range(1, 5):
        assert sum(map(len, asked)) == turn
        paced.shard.flush()
    node.ask("DEL", PAIRS[0])
    paced.is_busy = False
    paced.group.settle()
    assert asked == [[1]] * 10


def test_costly_stale_reads_wait_for_later_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    paced = Paced(monkeypatch)
    shard, answers, paced.is_busy = paced.shard, [node_group.Answer() for _ in range(5)], True
    first = shard.stale.read(SCAN, node_group.Answer(), 10.0)
    assert all(shard.stale.read(SCAN, answer, 10.0) is PENDING for answer in answers)
    for turn in range(1, 6):
        shard.flush()
        assert [answer.got for answer in answers] == [[first]] * turn + [[]] * (5 - turn)


@pytest.mark.parametrize("read", [["EXISTS", "k"], ["EXISTS", "k", "k"], ["DBSIZE"]], ids=" ".join)
def test_a_readonly_read_that_waits_for_time_sees_no_later_write_of_its_connection(
    read: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    paced = Paced(monkeypatch)
    group, node = paced.group, paced.group["b"]
    client = Client(group, "b")
    client.ask(["SET", "k", "1"], ["READONLY"])
    (before,) = client.ask(read)
    # Only the reads of b lack time.  It answers one in each turn, and the write is faster.
    monkeypatch.setattr(node.shards[0]._budget, "_has_time", lambda: False)
    assert client.ask(*[read] * 50, ["DEL", "k"]) == [before] * 50 + [1]


def test_packed_replies_leave_room_for_the_streams_of_long_reads(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(relay, "STREAMS_SERVED_MAX", 8)
    exporter = cluster()["a"].router.relay
    for _ in range(8):
        exporter.export(streams.PackedStream(PAIRS))
    assert isinstance(exporter.export(streams.JoinedStream([PAIRS])), replies.StreamHandle)


def test_a_transaction_with_too_large_a_reply_still_writes_but_stops_reading() -> None:
    commands = [[b"GET", b"large"]] * 1000 + [[b"SET", b"last", b"1"]]
    store = filled(reply_bytes_max=10**5)
    _, [reply] = finished(store.applying(2, encode_batch(2, [exec_args([], commands)])))
    assert reply == streams.too_large(12 * 10**5, 10**5)
    assert store.data[b"last"] == b"1"


@pytest.mark.ci
@pytest.mark.parametrize("name", ["a", "b"])
@pytest.mark.parametrize("protocol", [2, 3])
def test_long_replies_are_the_same_through_any_node(
    name: str, protocol: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    lines = ["HGETALL {t}h", "HSCAN {t}h 0 COUNT 300", "GET {t}none", "INCR {t}h", "KEYS {t}1*"]
    commands = [line.split() for line in [*lines, "SCAN 0 COUNT 200", "HKEYS {t}h"] * 3]

    def asked(name: str) -> tuple[Any, int]:
        group = cluster()
        for node in group.nodes.values():
            for shard in node.shards:
                shard.machine.apply = partial(in_steps, shard.machine)
        client = Client(group, name)
        client.session.options.protocol = protocol
        client.ask(["MSET", *PAIRS], ["HSET", "{t}h", *PAIRS])
        got = client.ask(["MULTI"], *commands, ["EXEC"], ["SET", "{t}x", "1"], *commands)
        assert not group["a"].router.relay.exported
        return got, len(group[name].router.relay.asked)

    def in_steps(store: Store, entries: Any) -> list[Any]:
        return [finished(store.applying(*entry))[1] for entry in entries]

    monkeypatch.setattr(node_group, "Store", type("Open", (Store,), {}))
    expected, _ = asked("a")
    monkeypatch.setattr(stepwise, "STORE_UNPACKED_ITEMS_MAX", 500)
    monkeypatch.setattr(relay, "STREAM_ARRAY_ITEMS", 500)
    assert asked(name) == (expected, name == "b")


def test_a_long_array_is_a_stream() -> None:
    exporter = cluster()["a"].router.relay
    packed = exporter.pack(["OK"] * 10_000)
    (id,) = exporter.exported
    assert packed == b"\xc7\x19\x04" + id + (10_000).to_bytes(8, "little") + b"a"


def collected(pieces: list[bytes], count: int) -> Any:
    reader = relay.StreamRelay(lambda *_: True, lambda _: True, lambda: 0.0, Scheduler(), bytes)
    stream = reader.open_remote("a", 0, [], bytes(16) + count.to_bytes(8, "little") + b"a")
    stream.pieces = lambda: iter(pieces)
    return finished(reader.collected(stream))[1]


def test_the_parts_of_a_long_array_keep_their_format_and_bad_ones_are_refused() -> None:
    items = ["OK", 1, None, [b"0", [b"k"]], ReplyError("ERR x"), NULL_ARRAY]
    data = bytes.fromhex("19000000 96 a24f4b 01 c0 92c4013091c4016b c70501 4552522078 c70002")
    assert b"".join(relay._Array(items, None).pieces()) == data
    assert collected([data[:2], data[2:] + data[:9], data[9:]], 12) == items * 2
    for pieces, length in (([data], 5), ([data], 7), ([data, b"\0"], 6), ([b"\1\0\0\0\1"], 1)):
        with pytest.raises(FormatError):
            collected(pieces, length)
    random = Random(1)
    for at in range(len(data)):
        try:
            got = collected([data[:at], random.randbytes(1), data[at + 1 :]], 6)
        except FormatError:
            continue
        assert len(got) == 6


def after_a_lost_reply(reads: int) -> Any:
    """Return the reply to a transaction, of which the leader loses the first long reply."""
    group = cluster()
    client = Client(group, "b")
    client.ask(["HSET", "h", *PAIRS])
    exporter = group["a"].router.relay
    pack = exporter.pack

    def lose(reply: Any) -> bytes:
        packed = pack(reply)
        if exporter.exported:
            exporter.exported.clear()
            del exporter.pack
        return packed

    exporter.pack = lose
    got = client.ask(["MULTI"], *[["HKEYS", "h"]] * reads, ["EXEC"])
    assert exporter.pack is not lose
    return got[-1]


def test_a_transaction_whose_long_reply_is_lost_is_answered_from_its_record() -> None:
    assert [len(fields) for fields in after_a_lost_reply(30)] == [len(PAIRS) // 2] * 30


def test_a_transaction_whose_lost_reply_was_too_long_to_record_is_uncertain() -> None:
    reads = REPLY_RECORD_ITEMS_MAX // (len(PAIRS) // 2) + 1
    assert after_a_lost_reply(reads).startswith("UNCERTAIN")


def test_many_commands_without_data_in_a_transaction_run_in_steps() -> None:
    talk, turns = Talk(), deque()
    talk.router.scheduler = Scheduler(turns.append, clock_s=count().__next__)
    for command in (["MULTI"], *[["ECHO", at] for at in range(50)], ["EXEC"]):
        talk.send(*command)
    assert talk.read()[-1] == b"QUEUED"
    taken = 0
    while turns:
        turns.popleft()()
        taken += 1
    talk.session.drain()
    assert taken >= 50
    assert talk.read() == [[b"%d" % at for at in range(50)]]


def test_a_long_reply_is_cut_by_items_at_all_depths_and_by_bytes() -> None:
    nested, large = [[b"0", [b"key"] * 500]] * 40, [bytes(2**19)] * 9
    for reply, most in ((nested, 4), (large, 2)):
        cut = list(streams.portions(reply))
        assert [item for items in cut for item in items] == reply
        assert max(map(len, cut)) <= most
