"""A shard's records are the same on every replica, bounded, and part of its snapshots."""

import contextlib
import random
from typing import Any

import pytest

from ringleader.consensus.ready import BytesSource
from ringleader.errors import FormatError
from ringleader.limits import REPLY_RECORD_BYTES_MAX, REPLY_RECORD_ITEMS_MAX, STORE_SESSIONS_MAX
from ringleader.runtime.base.replies import ReplyError, ReplyStream
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.groups import request_ids as ids
from ringleader.services.store.machine.batches import encode_batch
from ringleader.services.store.machine.internal import exec_args
from ringleader.services.store.machine.records import read_records
from ringleader.services.store.machine.snapshot_reader import Reader
from ringleader.services.store.machine.store import Store

OPEN = [ids.OPEN, ids.NONCE.pack(7)]
BIG = b"x" * (REPLY_RECORD_BYTES_MAX + 1)


def id_of(number: int, watermark: int = 1, session: int = 1, generation: int = 0) -> bytes:
    return ids.REQUEST_ID.pack(session, 7, number, watermark, generation, False)


def run(store: Store, *commands: list[bytes]) -> Any:
    replies = finish(store.applying(1, store.encode(1, list(commands))))
    return replies and replies[-1]


def test_a_request_runs_once_and_only_within_its_session_watermark_and_generation() -> None:
    store, incr = Store(), [b"INCR", b"n"]
    assert run(store, [ids.ONCE, id_of(1), *incr]) == ids.NO_SESSION
    assert run(store, OPEN) == 1
    assert [run(store, [ids.ONCE, id_of(n), *incr]) for n in (2, 1, 2)] == [[1], [2], [1]]
    assert run(store, [ids.ONCE, id_of(3, 2, generation=1), *incr]) == ids.SPLIT
    assert run(store, [ids.ONCE, id_of(1), *incr]) == ids.GIVEN_UP
    assert run(store, [ids.ONCE, id_of(2, generation=1), *incr]) == [1]
    sets = [ids.ONCE_ALL, id_of(4), encode_batch(0, [[b"SET", b"n", b"5"]] * 2)]
    assert [run(store, sets), run(store, incr), run(store, sets)] == [["OK"] * 2, 6, ["OK"] * 2]
    assert store.read([b"GET", b"n"]) == b"6"


def test_the_bytes_of_a_linked_request_and_of_its_record_stay_the_same() -> None:
    id = bytes.fromhex("01" + "00" * 7 + "07" + "00" * 7 + "02" + "00" * 7 + "01" + "00" * 10)
    entry = b"\xc1C\x00" + bytes(16) + b"i" * 16 + b"\x92\x09\x92\x92\xc4\x09ONCE.OPEN\xc4\x08\x07"
    entry += bytes(7) + b"\x94\xc4\x04ONCE\xc4\x23" + id + b"\xc4\x04INCR\xc4\x01n"
    store = Store()
    commands = [OPEN, [ids.ONCE, id_of(2), b"INCR", b"n"]]
    assert store.encode_linked(bytes(16) + b"i" * 16, 9, commands) == entry
    assert store.apply([(1, entry)]) == [[1, [1]]]
    records = bytes.fromhex("01 dd00000001 01070901 df00000001 02 c600000002 9101")
    assert store.snapshot()[:-4].endswith(
        b"\xc4\x05chain" + b"i" * 16 + b"\xc4\x07records" + records
    )


def without_streams(reply: object) -> object:
    if type(reply) is list:
        return [*map(without_streams, reply)]
    return reply.whole() if isinstance(reply, ReplyStream) else reply


def many(count: int) -> list[bytes]:
    return [b"%d" % n for n in range(count)]


@pytest.mark.parametrize(
    ("fill", "command", "is_recorded"),
    [
        ([b"HSET", b"k", *many(3000)], [b"HGETALL", b"k"], True),
        ([b"SADD", b"k", *many(3000)], [b"SMEMBERS", b"k"], True),
        ([b"RPUSH", b"k", *many(REPLY_RECORD_ITEMS_MAX)], [b"LRANGE", b"k", b"0", b"-1"], False),
        ([b"SET", b"k", b"limits.client_output_bytes_max"], [b"GET", b"k"], True),
        ([b"SET", b"k", bytes(2**15)], [b"MGET", *[b"k"] * 64], False),
        ([b"RPUSH", b"k", BIG], [b"LPOP", b"k"], False),
    ],
    ids=["hash", "set", "list", "text", "values", "pop"],
)
def test_no_local_setting_affects_a_record(
    fill: list[bytes], command: list[bytes], is_recorded: bool
) -> None:
    request = [ids.ONCE, id_of(1), *exec_args([], [command])]
    stores = [Store(), Store(reply_bytes_max=2**16), Store(reply_bytes_max=2**30)]
    stores[1].answering = False
    first, _, streamed = (run(store, OPEN, fill, request) for store in stores)
    assert len({store.snapshot() for store in stores}) == 1
    first, streamed = map(without_streams, (first, streamed))
    assert streamed == first
    restored = Store()
    restored.restore(BytesSource(stores[1].snapshot()))
    assert run(restored, request) == (first if is_recorded else ids.EXECUTED)


def test_one_popped_element_is_recorded_whole_but_fills_no_memory_limit() -> None:
    store, pop = Store(), [ids.ONCE, id_of(1), b"LPOP", b"k"]
    assert run(store, OPEN, [b"RPUSH", b"k", BIG], pop) == [BIG]
    copy = store.records.copy()
    assert run(store, pop) == [BIG]
    assert store.size == 0 < len(BIG) < len(store.snapshot())
    run(store, [ids.ONCE, id_of(2, 2), b"DEL", b"k"])
    assert len(store.snapshot()) < 1000
    assert copy.begin(id_of(1), 1, 0) == [BIG]


def test_the_least_recently_used_session_makes_room() -> None:
    store = Store()
    run(store, *[OPEN] * (STORE_SESSIONS_MAX + 1))
    got = [run(store, [ids.ONCE, id_of(1, session=n), b"INCR", b"n"]) for n in (1, 2)]
    assert got == [ids.NO_SESSION, [1]]


def test_invalid_requests_change_no_key() -> None:
    store, incr = Store(), [b"INCR", b"n"]
    run(store, OPEN)
    for args in ([ids.OPEN, b""], [ids.ONCE, b"", *incr], [ids.ONCE_ALL, id_of(1), b"\x92"]):
        assert type(run(store, args)) is ReplyError
    inner = [ids.ONCE, id_of(3), *incr]
    for args in ([ids.ONCE, id_of(2), *inner], exec_args([], [inner])):
        assert type(run(store, args)[0]) is ReplyError
    assert (store.count, store.faults) == (0, 0)


def test_damaged_records_are_refused_or_readable() -> None:
    store, rng = Store(), random.Random(1)
    run(store, OPEN, OPEN, *([ids.ONCE, id_of(n), b"INCR", b"n"] for n in (1, 2)))
    whole = b"".join(store.records.pieces(2))
    for _ in range(500):
        data = bytearray(whole)
        data[rng.randrange(len(data))] = rng.randrange(256)
        with contextlib.suppress(FormatError):
            steps = read_records(Reader(BytesSource(bytes(data)), 0, len(data)))
            assert len(b"".join(finish(steps).pieces(2))) <= len(whole) + 16
