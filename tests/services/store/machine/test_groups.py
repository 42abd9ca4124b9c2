"""Consumer groups: their times, counters, stored form and steps. Redis checks the other replies."""

import pytest
from msgspec import Raw, msgpack
from services.store.machine.test_collections import framed, needs_speed, plain, read, written
from services.store.redis.conversation import Talk
from support.store_parts import Shard

from ringleader.errors import FormatError
from ringleader.node.backup.gather import store_of_slots
from ringleader.runtime.base.replies import NULL_ARRAY
from ringleader.services.store.machine.keys import SLOTS
from ringleader.services.store.machine.snapshots import StoreState
from ringleader.services.store.machine.store import Store, encode_batch

#: A snapshot with a consumer group, as docs/formats/log.md describes it. It must stay readable.
FIXTURE = bytes.fromhex(
    "524c53544f52450397ce000f4240060081c401789405c4100000000000000003000000000000000082c410000000"
    "0000000001000000000000000092c40166c40176c4100000000000000002000000000000000092c40166c4017685"
    "c4026767c41000000000000000010000000000000000c4086d00016763616e6ec40800000000000f4240c4156d00"
    "01677000000000000000010000000000000000c41300000000000f42400000000000000001616e6ec41a6d000167"
    "710003616e6e00000000000000010000000000000000c400c40172c4180000000000000001000000000000000300"
    "00000000000000808080de00001004ea59"
)
ID_1, ID_2, ID_3 = ((number << 64).to_bytes(16) for number in (1, 2, 3))


@pytest.fixture
def shard() -> Shard:
    """The entry 1-0 is pending for ann, 2-0 is new to the group, and 3-0 is deleted."""
    made = Shard()
    made.line("XGROUP CREATE x g $ MKSTREAM")
    for number in (1, 2, 3):
        made("XADD", "x", number, "f", "v")
    made.line("XDEL x 3")
    made.line("XREADGROUP GROUP g ann COUNT 1 STREAMS x >")
    return made


def test_the_fixture_is_written_and_read(shard: Shard) -> None:
    assert written(StoreState(1_000_000, 6, data=shard.store.data)) == FIXTURE
    moment, entry = (1_000_000).to_bytes(8), [b"f", b"v"]
    metadata = {
        b"gg": ID_1,
        b"m\0\1gcann": moment,
        b"m\0\1gp" + ID_1: moment + (1).to_bytes(8) + b"ann",
        b"m\0\1gq\0\3ann" + ID_1: b"",
        b"r": (1).to_bytes(8) + ID_3,
    }
    assert plain(read(FIXTURE).data)[0] == {b"x": [5, ID_3, {ID_1: entry, ID_2: entry}, metadata]}


@pytest.mark.parametrize("metadata", [b"\x90", b"\x81\xc4\x00\x01", b"\x82" + b"\xc4\x00" * 4])
def test_invalid_metadata_is_refused(metadata: bytes) -> None:
    body = [0, 0, 0, {b"x": [5, ID_1, {}, Raw(metadata)]}, {}, {}, {}]
    with pytest.raises(FormatError):
        read(framed(msgpack.encode(body) + b"\x80"))


def test_groups_follow_their_stream(shard: Shard) -> None:
    wanted, size = shard.line("XPENDING x g - + 9"), shard.store.size
    shard.line("RENAME x y")
    shard.store, old = store_of_slots(range(SLOTS), [read(shard.store.snapshot())]), shard.store
    assert (shard.line("XPENDING y g - + 9"), shard.store.size) == (wanted, size)
    assert shard.line("MEMORY USAGE y") == size
    assert shard.line("XACK y g 1") == 1
    assert old.read([b"XPENDING", b"y", b"g"])[0] == 1
    shard.line("DEL y")
    assert shard.store.size == 0


def test_idleness_goes_by_the_time_of_the_log(shard: Shard) -> None:
    shard.now += 499
    assert shard.line("XAUTOCLAIM x g bob 500 0") == [b"0-0", [], []]
    assert shard.line("XPENDING x g IDLE 499 - + 9") == [[b"1-0", b"ann", 499, 1]]
    assert shard.line("XINFO CONSUMERS x g") == [{b"name": b"ann", b"pending": 1, b"idle": 499}]
    shard.now += 1
    assert shard.line("XAUTOCLAIM x g bob 500 0") == [b"0-0", [[b"1-0", [b"f", b"v"]]], []]
    assert shard.line("XCLAIM x g ann 1 1-0") == []
    assert shard.line("XCLAIM x g ann 0 1-0 IDLE 7 JUSTID") == [b"1-0"]
    assert shard.line("XPENDING x g - + 9") == [[b"1-0", b"ann", 7, 2]]
    follower = Store()
    follower.answering = False
    follower.apply(shard.entries)
    assert follower.snapshot() == shard.store.snapshot()


def test_the_counters_are_exact(shard: Shard) -> None:
    shard.line("XADD x MAXLEN 2 4 f v")
    (group,), stream = shard.line("XINFO GROUPS x"), shard.line("XINFO STREAM x")
    assert (group[b"lag"], group[b"entries-read"], stream[b"entries-added"]) == (2, 2, 4)
    assert stream[b"max-deleted-entry-id"] == b"3-0"
    assert shard.line("XREADGROUP GROUP g ann STREAMS x 0") == [b"x", [[b"1-0", NULL_ARRAY]]]


def test_a_refused_command_changes_nothing(shard: Shard) -> None:
    before, long = plain(shard.store.data), "n" * 1025
    for line in (
        f"XGROUP CREATE new {long} 0 MKSTREAM",
        f"XREADGROUP GROUP g {long} STREAMS x >",
        "XREADGROUP GROUP g ann STREAMS x missing > >",
        "XACK x g" + " 1" * 200 + " bad",
        "XCLAIM x g bob 0 1 LASTID 9 bad",
    ):
        assert shard.line(line).text.startswith(("ERR", "NOGROUP"))
    assert plain(shard.store.data) == before


@needs_speed
@pytest.mark.parametrize(
    "line",
    [
        "XREADGROUP GROUP new bob STREAMS x >",
        "XREADGROUP GROUP g ann STREAMS x 0",
        "XAUTOCLAIM x g bob 0 0 COUNT 5000",
        "XGROUP DELCONSUMER x g ann",
        "XGROUP DESTROY x g",
    ],
)
def test_long_commands_take_steps(shard: Shard, line: str) -> None:
    shard.batch([("XADD", "x", "*", "f", "v")] * 1000)
    shard.line("XGROUP CREATE x new 0")
    shard.line("XREADGROUP GROUP g ann STREAMS x >")
    entry = encode_batch(shard.now, [line.encode().split()])
    assert len(list(shard.store.applying(99, entry))) > 10


def test_scripts_and_transactions_get_long_replies() -> None:
    talk = Talk()
    talk.line("XGROUP CREATE x g 0 MKSTREAM")
    talk.ask("EVAL", "for i = 1, 300 do redis.call('xadd', 'x', i, 'f', i) end", 1, "x")
    assert len(talk.line("XREADGROUP GROUP g ann STREAMS x >")[0][1]) == 300
    claim = "return #redis.call('xautoclaim', 'x', 'g', 'bob', 0, 0, 'count', 200)[2]"
    assert talk.ask("EVAL", claim, 1, "x") == 200
    for line in ("MULTI", "XAUTOCLAIM x g ann 0 0 COUNT 200", "XPENDING x g", "XINFO HELP"):
        talk.line(line)
    claimed, summary, lines = talk.line("EXEC")
    assert (len(claimed[1]), summary[3]) == (200, [[b"ann", b"300"]])
    assert talk.line("XINFO HELP") == lines
    assert "wrong number" in talk.line("XGROUP CREATE")
