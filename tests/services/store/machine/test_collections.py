"""Lists, sets, sorted sets and streams in snapshots, splits and backups, and when they are long."""

import math
import tracemalloc
from random import Random
from typing import Any

import pytest
from msgspec import msgpack
from support.store_parts import Shard

from ringleader import kernels, limits
from ringleader.consensus.ready import BytesSource
from ringleader.errors import FormatError
from ringleader.node.backup.gather import store_of_slots
from ringleader.runtime.base.replies import NULL_ARRAY, ReplyError, encoded
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.base.streams import ValueStream
from ringleader.services.store.machine import snapshot_reader, snapshots, split_entries
from ringleader.services.store.machine.keys import SLOTS, sweeping
from ringleader.services.store.machine.snapshots import LayeredSnapshot, StoreState
from ringleader.services.store.machine.store import Store, encode_batch

ID_1, ID_2 = (5 << 64 | 1).to_bytes(16), (6 << 64).to_bytes(16)
#: A snapshot of version 3, as docs/formats/log.md describes it. These bytes must stay readable.
FIXTURE = bytes.fromhex(
    "524c53544f52450397ce000f4240080085c4017a920483c40163cbfff0000000000000c40161cb3fe00000000000"
    "00c40162cb3fe0000000000000c4016881c40166c40176c4016c920293c40162c40161c40162c40173920391c401"
    "78c401789305c4100000000000000006000000000000000081c4100000000000000005000000000000000192c401"
    "66c4017681c4016cce001e84808080de000066463b92"
)
FIXTURE_COMMANDS = (
    "RPUSH l b a b",
    "SADD s x",
    "ZADD z 0.5 b -inf c 0.5 a",
    "XADD x 5-1 f v",
    "XADD x 6-0 f w",
    "XDEL x 6-0",
    "HSET h f v",
    "PEXPIREAT l 2000000",
)
needs_speed = pytest.mark.skipif(kernels.PURE, reason="the reference copies a value to change it")


def written(state: StoreState) -> bytes:
    return b"".join(snapshots.writing(state))


def read(snapshot: bytes) -> StoreState:
    state = StoreState()
    list(snapshots.reading(BytesSource(snapshot), state))
    return state


def framed(body: bytes) -> bytes:
    return b"RLSTORE\x03" + body + snapshots._trailer(kernels.hashing.crc32c(body))


def plain(data: Any) -> Any:
    """The values and expiries of a keyspace, as an independent decoder reads them."""
    return msgpack.decode(b"\x92" + b"".join(data.pieces(999)))


def filled(keys: int, items: int) -> Store:
    store, names = Store(), [b"%d" % number for number in range(items)]
    for key in (b"%d" % number for number in range(keys)):
        store.keys.push(b"l" + key, names, False)
        store.keys.add_members(b"s" + key, names)
        for number, name in enumerate(names, 1):
            store.keys.set_score(b"z" + key, name, number % 5)
            store.keys.append(b"x" + key, number.to_bytes(16), msgpack.encode([b"f", name]))
    return store


def test_the_fixture_is_written_and_read() -> None:
    shard = Shard()
    for line in FIXTURE_COMMANDS:
        shard.line(line)
    state = StoreState(1_000_000, 8, data=shard.store.data)
    assert written(state) == FIXTURE
    assert plain(read(FIXTURE).data) == [
        {
            b"l": [2, [b"b", b"a", b"b"]],
            b"s": [3, [b"x"]],
            b"z": [4, {b"c": -math.inf, b"a": 0.5, b"b": 0.5}],
            b"x": [5, ID_2, {ID_1: [b"f", b"v"]}],
            b"h": {b"f": b"v"},
        },
        {b"l": 2_000_000},
    ]


def test_parts_are_copied_and_checked(monkeypatch: pytest.MonkeyPatch) -> None:
    part = filled(1, 3).data
    state, wanted = StoreState(parts={b"test": part}).copy(), plain(part)
    part.clear()
    with pytest.raises(FormatError, match="part is unknown"):
        read(written(state))
    monkeypatch.setitem(snapshots.PART_READERS, b"test", snapshot_reader.read_keyspace)
    assert plain(read(written(state)).parts[b"test"]) == wanted


@pytest.fixture(params=[1, 23, 2**14])
def step_bytes(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """With short steps, the reader in Python gets the items that the one in C does not."""
    monkeypatch.setattr(snapshot_reader, "STORE_RESTORE_BYTES", request.param)


@pytest.mark.usefixtures("step_bytes")
def test_invalid_values_are_refused() -> None:
    entry = [b"f", b"v"]
    for value in (
        [], [2], [2, []], [3, []], [4, {}], [1, {b"f": b"v"}], [6, [b"a"]], [2, [b"a"], 0],
        [2, {b"a": b"b"}], [2, [1]], [3, [b"a", b"a"]], [4, {b"a": 1}], [4, {b"a": math.nan}],
        [5, {}], [5, b"short", {}], [5, ID_1, {ID_2: entry}], [5, ID_2, {ID_2: entry, ID_1: entry}],
        [5, ID_1, {bytes(16): entry}], [5, ID_1, {b"short": entry}], [5, ID_1, {ID_1: []}],
        [5, ID_1, {ID_1: [b"f"]}], [5, ID_1, {ID_1: [b"f", 1]}], [5, ID_1, {ID_1: b"f"}],
    ):  # fmt: skip
        with pytest.raises(FormatError, match="not a snapshot"):
            read(framed(msgpack.encode([0, 0, 0, {b"k": value}, {}, {}, {}]) + b"\x80"))
    empty_stream = {b"k": [5, bytes(16), {}]}
    state = read(framed(msgpack.encode([0, 0, 0, empty_stream, {}, {}, {}]) + b"\x80"))
    assert plain(state.data)[0] == empty_stream


@pytest.mark.usefixtures("step_bytes")
def test_damage_behind_a_right_checksum() -> None:
    """What is accepted is what an independent decoder reads."""
    good, random, accepted = FIXTURE[8:-7], Random(1), 0
    for _ in range(800):
        at = random.randrange(len(good))
        other = random.choices(good + random.randbytes(40), k=random.randrange(3))
        body = good[:at] + bytes(other) + good[at + random.randrange(3) :]
        try:
            state = read(framed(body + b"\x80"))
        except FormatError:
            assert body != good
        else:
            accepted += body != good
            assert plain(state.data) == msgpack.decode(body)[3:5]
    assert accepted > 50


@needs_speed
def test_long_values_are_restored_in_steps() -> None:
    store, state = filled(1, 9000), StoreState()
    snapshot = written(StoreState(data=store.data))
    steps = snapshots.reading(BytesSource(snapshot), state)
    counts = [0, *(state.data.element_count + state.data.score_count for _ in steps)]
    assert max(map(int.__sub__, counts[1:], counts)) <= limits.STORE_RESTORE_BYTES // 3
    assert written(state) == snapshot


def test_layers_a_split_and_a_backup_keep_every_type() -> None:
    store, layers = filled(12, 4), LayeredSnapshot()

    def layer(data: Any, state: StoreState | None = None) -> bytes:
        return b"".join(iter(finish(layers.next_layer(data, state)).read, b""))

    snapshot = layer(store.data)
    for key in list(store.data):
        store.keys.remove_range(key, 0, key[-1] % 6)
    store.keys.rename(b"x1", b"renamed")
    wanted = plain(store.data)
    snapshot += layer(store.data, StoreState(generation=1, slots=range(SLOTS)))
    assert plain(read(snapshot).data) == wanted
    store.apply([(1, split_entries.split_entry(store.keys, 0, range(8000), range(8000, SLOTS)))])
    lower = read(store.snapshot())
    assert lower.child_state is not None
    assert min(len(lower.data), len(lower.child_state.data)) > 10
    assert plain(store_of_slots(range(SLOTS), [lower, lower.child_state]).data) == wanted


@pytest.mark.skipif(kernels.PURE, reason="needs the pool")
@pytest.mark.parametrize(("keys", "items"), [(1, 20_000), (2000, 2)])
def test_the_size_is_near_the_memory(keys: int, items: int) -> None:
    list(sweeping())
    before, shard = kernels.keyspace.held_bytes(), Shard()
    store = shard.store = filled(keys, items)
    assert 0.75 < (kernels.keyspace.held_bytes() - before) / store.size < 1.25
    assert 0.7 < len(store.snapshot()) / store.snapshot_size < 1.4
    assert sum(shard.batch([("MEMORY", "USAGE", key) for key in store.data])) == store.size


@pytest.mark.parametrize(
    ("line", "left"),
    [
        ("ZREMRANGEBYSCORE z0 (0 +inf", 1000),
        ("ZREMRANGEBYRANK z0 1 -2", 2),
        ("ZPOPMAX z0 4999", 1),
        ("XTRIM x0 MAXLEN ~ 7", 7),
        ("XTRIM x0 MAXLEN ~ 7 LIMIT 3000", 2000),
        ("XADD x0 MINID 1 * f v", 1),
    ],
)
@needs_speed
def test_long_ranges_are_removed_in_steps(
    line: str, left: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    # As in a far larger sorted set. `test_removals.py` counts the steps of a pass over all members.
    monkeypatch.setattr("ringleader.services.store.machine.ranges._SEARCH_COST", 1)
    store, args = filled(1, 5000), line.encode().split()
    steps = store.applying(1, encode_batch(9, [args]))
    counts = [5000, *(len(store.data[args[1]]) for _ in steps), len(store.data[args[1]])]
    assert counts[-1] == left
    assert max(map(int.__sub__, counts, counts[1:])) <= limits.STORE_STEP_ITEMS


def test_a_long_reply_shows_the_state_at_its_start() -> None:
    store = filled(1, 1200)
    for line in (b"ZRANGE z0 0 -1 WITHSCORES", b"XREVRANGE x0 + -"):
        wanted, reply = store.read(line.split()).whole(), store.read(line.split())
        store.keys.remove_range(line.split()[1], 0, 1199)
        assert isinstance(reply, ValueStream)
        assert reply.whole() == wanted


def test_a_long_zadd_with_a_bad_score_changes_nothing() -> None:
    shard, pairs = Shard(), [part for number in range(2000) for part in (1, number)]
    assert shard("ZADD", "z", *pairs, "nan", "m") == ReplyError("ERR value is not a valid float")
    assert shard("EXISTS", "z") == 0


def test_scores_are_printed_with_few_digits() -> None:
    shard = Shard()
    for given, printed in (
        ("0.1", "0.1"), ("-0.0", "0"), ("3.0", "3"), ("-Infinity", "-inf"), ("1e30", "1e+30"),
        ("1798293600000000000", "1798293600000000000"),
    ):  # fmt: skip
        shard("ZADD", "z", given, "m")
        assert encoded(shard("ZSCORE", "z", "m"), 3) == f",{printed}\r\n".encode()


def test_ids_follow_the_time_of_the_log_and_never_go_back() -> None:
    shard = Shard(5000)
    assert [shard.line("XADD x * f v") for _ in range(2)] == [b"5000-0", b"5000-1"]
    shard.now = 4000
    assert shard.line("XADD x MAXLEN 0 * f v") == b"5000-2"
    shard.store.restore(BytesSource(shard.store.snapshot()))
    assert shard.line("XADD x * f v") == b"5000-3"
    shard.line(f"XADD x 7000-{2**64 - 1} f v")
    assert shard.line("XADD x * f v") == b"7001-0"


def test_xread_hides_an_expired_stream() -> None:
    shard = Shard(5000)
    shard.batch([("XADD", "x", "1", "f", "v"), ("PEXPIRE", "x", 10)])
    args = b"XREAD BLOCK 5 STREAMS other x 0 0".split()
    assert shard.store.read(args, hide_due_ms=5009) == [b"x", [[b"1-0", [b"f", b"v"]]]]
    assert shard.store.read(args, hide_due_ms=5010) is NULL_ARRAY


@pytest.mark.parametrize(
    "line", ["SUNION *", "SINTERSTORE d *", "PFCOUNT *", "PFMERGE *", "XREAD STREAMS * *"]
)
def test_a_command_reads_a_limited_number_of_keys(line: str) -> None:
    def reply(count: int) -> Any:
        return shard.line(line.replace("*", " ".join(["0"] * count)))

    shard = Shard()
    assert "at most 4096 keys" in reply(limits.STORE_COMBINED_KEYS_MAX + 1).text
    assert not shard.store.count
    assert not isinstance(reply(limits.STORE_COMBINED_KEYS_MAX), ReplyError)


def test_an_entry_has_a_limited_number_of_fields() -> None:
    shard, fields = Shard(), ["f", "v"] * limits.STORE_ENTRY_FIELDS_MAX
    assert "at most 4096 fields" in shard("XADD", "x", "1", *fields, "f", "v").text
    assert shard("XADD", "x", "1", *fields) == b"1-0"


@pytest.mark.ci
@pytest.mark.daily("BITCOUNT bits")
@pytest.mark.parametrize("line", ["BITCOUNT bits", "PFCOUNT " + " ".join(map(str, range(50)))])
def test_a_count_that_waits_for_its_reader_holds_no_copies(line: str) -> None:
    shard = Shard()
    shard("SETBIT", "bits", 2**23, 1)
    shard.batch([("PFADD", number, "a") for number in range(50)])
    tracemalloc.start()
    try:
        replies = [shard.store.read(line.encode().split()) for _ in range(10)]
        held = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert held < 2**20
    shard.store.data.clear()
    assert replies[0].whole() == 1


def test_bitfield_saturates_the_lowest_values_to_the_minimum() -> None:
    line = f"BITFIELD k OVERFLOW SAT SET i8 0 {1 - 2**63} GET i8 0"
    assert Shard().line(line) == [0, -128]
