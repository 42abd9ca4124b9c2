"""The store answers what a real Redis answers, byte for byte, to random commands.

Time stands still: no expiry of these commands comes near, so that what remains of one is compared
in whole seconds or not at all.
"""

import io
import random
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from redis.lock import Lock
from services.store.redis.conversation import Talk, replies_in
from support.random_commands import FAMILIES, random_sequence
from support.store_parts import Redis, Shard, redis_server

from ringleader.runtime.base.replies import (
    NULL_ARRAY,
    CommandError,
    Reply,
    ReplyStream,
    StreamHandle,
    encoded,
    pack,
    unpack,
)
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.base.streams import bytes_of, parts_of
from ringleader.runtime.datadir.level import NEWEST
from ringleader.services.store.lua.sandbox import script_sha
from ringleader.services.store.machine.commands import COMMANDS, as_logged, has_arity
from ringleader.services.store.machine.internal import exec_args
from ringleader.services.store.machine.store import Store, encode_batch
from ringleader.services.store.redis.commands.known_scripts import translate
from ringleader.services.store.redis.commands.table import TABLE

#: Where Redis 7.0 has nothing to compare with, or chance answers.
NOT_COMPARED = {b"DELIFEQ", b"RANDOMKEY", b"SCAN"}
NOT_COMPARED |= {b"PFADD", b"PFCOUNT", b"PFMERGE"}  # test_hyperloglog.py compares these
#: Milliseconds pass between the two: what they count is compared with some room.
IN_MILLISECONDS = {b"PTTL", b"PEXPIRETIME"}

NOW = int(time.time())

keys = st.sampled_from([b"a", b"b", b"c", b"{t}d", b""])
fields = st.sampled_from([b"f", b"g", b"h", b""])
numbers = st.one_of(
    st.integers(-3, 3),
    st.sampled_from([2**63 - 1, -(2**63), 2**63, 10**20, 2**31, 2**53 + 1, 127, 128, 65536]),
    st.integers(-(2**63), 2**63 - 1),
).map(lambda number: b"%d" % number)
floats = st.one_of(
    st.floats(allow_nan=False).map(lambda x: repr(x).encode()),
    st.decimals(allow_nan=False, allow_infinity=False, places=3).map(lambda x: str(x).encode()),
    st.sampled_from(
        b"0.1 0.2 1e3 -1e-5 .5 5. +1 -0 -0.0 1e4932 -1e4932 1e-4940 1e-4951 1e5000 1e-6000 inf "
        b"-INF "
        b"nan infinity 0x10 0x1.8p1 0x.8 0xp1 0x 1e 1e+ 3.0e3 1.17549435e-38 123456789.123456789 "
        b"9007199254740993 18446744073709551615 18446744073709551617 0.3 1e17 1e18 1e19 1e400 "
        b"99999999999999999999999999999999 5e-18 4.9e-18 1e99999999999999999999 0x1p16383 "
        b"0x1p16384 0x1p-16445 0x1p-16446 0x1p-20000 1,5 1e2.5 --1 1e-400".split()
    ),
)
odd = st.sampled_from(
    [b" 1", b"1 ", b"+1", b"01", b"-0", b"1.0", b"", b"x", b"1_0", b"\x00", b"0x1", b"-", b"0"]
)
values = st.one_of(numbers, floats, odd, st.binary(max_size=8), st.binary(min_size=60, max_size=80))
offsets = st.one_of(st.integers(-12, 90).map(lambda number: b"%d" % number), numbers, odd)
#: Far enough that no test sees them come.
spans = st.one_of(
    st.sampled_from([b"100000", b"200000000", b"0", b"-1", b"-5", b"5000000"]),
    numbers.filter(lambda number: not 0 < int(number) < 100_000),
    odd,
)
moments = st.one_of(
    st.sampled_from(
        [b"%d" % (NOW + 500_000), b"%d000" % (NOW + 400_000), b"%d" % (NOW - 9), b"1", b"0"]
    ),
    numbers,
    odd,
)


def any_case(word: str) -> st.SearchStrategy[bytes]:
    return st.sampled_from([word.encode(), word.lower().encode(), word.title().encode()])


def option(word: str, *rest: Any) -> st.SearchStrategy[list[bytes]]:
    return st.tuples(any_case(word), *rest).map(list)


def options(*some: Any, max_size: int = 3) -> st.SearchStrategy[list[bytes]]:
    return st.lists(st.one_of(*some), max_size=max_size).map(
        lambda lists: [arg for some in lists for arg in some]
    )


times = [
    option("EX", spans), option("PX", spans), option("EXAT", moments), option("PXAT", moments),
    option("EX"), option("PXAT"),
]  # fmt: skip
set_options = options(*times, option("NX"), option("XX"), option("GET"), option("KEEPTTL"))
getex_options = options(*times, option("PERSIST"), option("NX"), max_size=2)
expire_options = options(option("NX"), option("XX"), option("GT"), option("LT"), option("ZZ"))
patterns = st.one_of(
    st.text("abct{}[]^-*?\\d", max_size=6).map(str.encode), st.binary(max_size=5), st.just(b"*")
)

#: What stands after the name.
ARGUMENTS: dict[str, list[Any]] = {
    "APPEND": [keys, values],
    "DBSIZE": [],
    "DECR": [keys],
    "DECRBY": [keys, numbers | odd],
    "DEL": [st.lists(keys, min_size=1, max_size=3)],
    "EXISTS": [st.lists(keys, min_size=1, max_size=3)],
    "EXPIRE": [keys, spans, expire_options],
    "EXPIREAT": [keys, moments, expire_options],
    "EXPIRETIME": [keys],
    "GET": [keys],
    "GETDEL": [keys],
    "GETEX": [keys, getex_options],
    "GETRANGE": [keys, offsets, offsets],
    "GETSET": [keys, values],
    "HDEL": [keys, st.lists(fields, min_size=1, max_size=3)],
    "HEXISTS": [keys, fields],
    "HGET": [keys, fields],
    "HGETALL": [keys],
    "HINCRBY": [keys, fields, numbers | odd],
    "HINCRBYFLOAT": [keys, fields, floats | odd],
    "HKEYS": [keys],
    "HLEN": [keys],
    "HMGET": [keys, st.lists(fields, min_size=1, max_size=3)],
    "HMSET": [keys, st.lists(fields | values, min_size=1, max_size=6)],
    "HSET": [keys, st.lists(fields | values, min_size=1, max_size=6)],
    "HSETNX": [keys, fields, values],
    "HSTRLEN": [keys, fields],
    "HVALS": [keys],
    "INCR": [keys],
    "INCRBY": [keys, numbers | odd],
    "INCRBYFLOAT": [keys, floats | odd],
    "KEYS": [patterns],
    "MGET": [st.lists(keys, min_size=1, max_size=3)],
    "MSET": [st.lists(keys | values, min_size=1, max_size=5)],
    "MSETNX": [st.lists(keys | values, min_size=1, max_size=5)],
    "PERSIST": [keys],
    "PEXPIRE": [keys, spans,
                expire_options],
    "PEXPIREAT": [keys, moments, expire_options],
    "PEXPIRETIME": [keys],
    "PSETEX": [keys, spans, values],
    "PTTL": [keys],
    "SET": [keys, values, set_options],
    "SETEX": [keys, spans, values],
    "SETNX": [keys, values],
    "SETRANGE": [keys, st.one_of(st.integers(-2, 40).map(lambda n: b"%d" % n), odd), values],
    "STRLEN": [keys],
    "SUBSTR": [keys, offsets, offsets],
    "TOUCH": [st.lists(keys, min_size=1, max_size=3)],
    "TTL": [keys],
    "TYPE": [keys],
    "UNLINK": [st.lists(keys, min_size=1, max_size=3)],
}  # fmt: skip


def flat(parts: tuple[Any, ...]) -> list[bytes]:
    return [arg for part in parts for arg in (part if isinstance(part, list) else [part])]


commands = st.one_of(
    st.tuples(any_case(name), *arguments).map(flat) for name, arguments in ARGUMENTS.items()
)
#: With an argument too many or too few.
any_arity = st.one_of(
    commands,
    commands,
    commands.map(lambda args: args[:-1] if len(args) > 1 else args),
    st.tuples(commands, values).map(flat),
)


def test_nothing_is_left_out() -> None:
    names = chain(ARGUMENTS, *FAMILIES.values())
    assert {name.encode() for name in names} | NOT_COMPARED == set(COMMANDS)


def comparable(args: list[bytes], reply: bytes) -> Any:
    """What must be the same of a reply."""
    name = args[0].upper()
    if name in IN_MILLISECONDS and reply[:1] == b":":
        number = int(reply[1:])
        return number if number < 0 else "some time"
    if name in (b"TTL", b"EXPIRETIME") and reply[:1] == b":":
        number = int(reply[1:])
        return number if number < 0 else "some time"
    if name == b"DBSIZE":
        return None  # Redis counts keys whose time has come until it finds them
    if name == b"KEYS":
        return sorted(reply.split(b"\r\n"))
    return reply


def near(args: list[bytes], one: bytes, other: bytes) -> bool:
    """Whether two replies that count time are as near as the two clocks."""
    if one == other or args[0].upper() not in {*IN_MILLISECONDS, b"TTL", b"EXPIRETIME"}:
        return True
    room = 10_000 if args[0].upper() in IN_MILLISECONDS else 10
    return one[:1] != b":" or abs(int(one[1:]) - int(other[1:])) <= room


@pytest.fixture(scope="module")
def redis_path(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    with redis_server(tmp_path_factory.mktemp("redis")) as path:
        yield path


@pytest.fixture
def redis(redis_path: Path) -> Iterator[Redis]:
    made = Redis(redis_path)
    made(b"FLUSHALL")
    yield made
    made.close()


@pytest.fixture(params=[2, 3])
def protocol(request: pytest.FixtureRequest, redis: Redis) -> int:
    protocol: int = request.param
    redis(b"HELLO", b"%d" % protocol)
    return protocol


def compare(redis: Redis, protocol: int, sequence: list[list[bytes]]) -> None:
    redis(b"FLUSHALL")
    shard = Shard(int(time.time() * 1000))
    theirs = redis.pipeline(sequence)
    ours = shard.batch([tuple(args) for args in sequence])
    for at, (args, reply, value) in enumerate(zip(sequence, theirs, ours, strict=True)):
        own = encoded(value, protocol)
        assert comparable(args, own) == comparable(args, reply), (at, sequence[: at + 1])
        assert near(args, own, reply), (at, sequence[: at + 1], own, reply)
    present = redis(b"KEYS", b"*")
    assert sorted(encoded(shard("KEYS", "*"), 2).split()) == sorted(present.split())
    for key in list(shard.store.data):
        kind = shard.store.data[key]
        read = b"GET" if isinstance(kind, bytes) else b"HGETALL"
        assert encoded(shard(read, key), protocol) == redis(read, key)


CHECKS = [HealthCheck.function_scoped_fixture, HealthCheck.too_slow]


@pytest.mark.ci
@settings(max_examples=250, deadline=None, suppress_health_check=CHECKS)
@given(sequence=st.lists(any_arity, min_size=1, max_size=25))
@example(sequence=[[b"SET", b"a", b"x", b"NX", b"GET"], [b"SET", b"a", b"y", b"NX", b"GET"]])
def test_random_commands(redis: Redis, protocol: int, sequence: list[list[bytes]]) -> None:
    compare(redis, protocol, sequence)


@settings(max_examples=120, deadline=None, suppress_health_check=CHECKS)
@given(pairs=st.lists(st.tuples(floats, floats), min_size=1, max_size=20))
def test_floats(redis: Redis, protocol: int, pairs: list[tuple[bytes, bytes]]) -> None:
    sequence: list[list[bytes]] = []
    for one, other in pairs:
        sequence += [[b"SET", b"a", one], [b"INCRBYFLOAT", b"a", other]]
        sequence += [[b"HSET", b"h", b"f", one], [b"HINCRBYFLOAT", b"h", b"f", other]]
    compare(redis, protocol, sequence)


@pytest.mark.ci
@settings(max_examples=250, deadline=None, suppress_health_check=CHECKS)
@given(
    names=st.lists(st.text("ab[]^-\\", max_size=4).map(str.encode), max_size=8),
    some=st.lists(st.text("ab[]^-*?\\", max_size=8).map(str.encode), min_size=1, max_size=8),
)
def test_patterns(redis: Redis, protocol: int, names: list[bytes], some: list[bytes]) -> None:
    sequence = [[b"SET", name, b""] for name in names]
    compare(redis, protocol, sequence + [[b"KEYS", pattern] for pattern in some])


lock_spans = st.sampled_from([b"100000", b"200000", b"0", b"-1", b"-200000", b"x", b"1.5"])
lock_steps = st.one_of(
    st.tuples(st.just(b"SET"), keys, st.sampled_from([b"t", b"u"])).map(list),
    st.tuples(
        st.just(b"SET"), keys, st.sampled_from([b"t", b"u"]), st.just(b"PX"), st.just(b"100000")
    ).map(list),
    st.tuples(st.just(b"HSET"), keys, st.just(b"t"), st.just(b"t")).map(list),
    st.tuples(st.just(b"LOCK.RELEASE"), keys, st.just(b"t")).map(list),
    st.tuples(
        st.just(b"LOCK.EXTEND"), keys, st.just(b"t"), lock_spans, st.sampled_from([b"0", b"1"])
    ).map(list),
    st.tuples(st.just(b"LOCK.REACQUIRE"), keys, st.just(b"t"), lock_spans).map(list),
    st.tuples(st.just(b"PTTL"), keys).map(list),
)


@settings(max_examples=120, deadline=None, suppress_health_check=CHECKS)
@example(sequence=[[b"SET", b"a", b"t"], [b"LOCK.REACQUIRE", b"a", b"t", b"0"]])
@example(sequence=[b"SET a t PX 100000".split(), b"LOCK.EXTEND a t -200000 0".split()])
@given(sequence=st.lists(lock_steps, min_size=1, max_size=15))
def test_locks_are_the_scripts(redis: Redis, sequence: list[list[bytes]]) -> None:
    """The three commands do what the Lua of redis-py does."""
    scripts = {
        b"LOCK.RELEASE": Lock.LUA_RELEASE_SCRIPT,
        b"LOCK.EXTEND": Lock.LUA_EXTEND_SCRIPT,
        b"LOCK.REACQUIRE": Lock.LUA_REACQUIRE_SCRIPT,
    }
    redis(b"FLUSHALL")
    shard = Shard(int(time.time() * 1000))
    for args in sequence:
        sent = run = args
        if args[0] in scripts:
            sent = [b"EVAL", scripts[args[0]].encode(), b"1", *args[1:]]
            try:
                run = translate([b"EVALSHA", script_sha(sent[1]), *sent[2:]], NEWEST)[1]
            except CommandError:  # refused before anything changed
                assert not args[3].lstrip(b"-").isdigit()
                continue
        own, their = encoded(shard(*run), 2), redis(*sent)
        if own[:1] == b"-":
            assert their[:1] == b"-", (sequence, their)
        elif args[0] == b"PTTL":
            assert comparable(args, own) == comparable(args, their), sequence
            assert near(args, own, their), (sequence, own, their)
        else:
            assert own == their, sequence
    assert sorted(shard.store.data) == sorted(redis(b"KEYS", b"*").split(b"\r\n")[2::2])


def scan_all(redis: Redis, *rest: bytes) -> set[bytes]:
    """All that a real SCAN finds."""
    found: set[bytes] = set()
    cursor = b"0"
    while True:
        lines = redis(b"SCAN", cursor, *rest).split(b"\r\n")
        cursor = lines[2]
        found.update(lines[5::2])
        if cursor == b"0":
            return found


def test_scan(redis: Redis) -> None:
    shard = Shard()
    for number in range(300):
        args = (
            (b"SET", b"k%d" % number, b"") if number % 3 else (b"HSET", b"k%d" % number, b"f", b"1")
        )
        redis(*args)
        shard(*args)
    for rest in (
        (),
        (b"MATCH", b"k1*"),
        (b"COUNT", b"100"),
        (b"TYPE", b"hash", b"COUNT", b"7"),
        (b"TYPE", b"STRING"),
        (b"TYPE", b"list"),
    ):
        found: set[bytes] = set()
        cursor = b"0"
        while True:
            cursor, some = shard("SCAN", cursor, *rest)
            found.update(some)
            if cursor == b"0":
                break
        assert found == scan_all(redis, *rest) - {b""}
    for wrong in (
        b"SCAN", b"SCAN x", b"SCAN 0 COUNT", b"SCAN 0 COUNT 0", b"SCAN 0 COUNT x",
        b"SCAN 0 MATCH", b"SCAN 0 FOO 1", b"SCAN 99999999999999999999999", b"SCAN 0 COUNT -1",
    ):  # fmt: skip
        assert encoded(shard(*wrong.split()), 2) == redis(*wrong.split()), wrong


# --- lists, sets, sorted sets, streams and bits ------------------------------------------------

#: For each type, the command that returns all of a value.
WHOLE = {
    "string": "GET %s",
    "hash": "HGETALL %s",
    "list": "LRANGE %s 0 -1",
    "set": "SMEMBERS %s",
    "zset": "ZRANGE %s 0 -1 WITHSCORES",
    "stream": "XRANGE %s - +",
}
UNORDERED = {b"SDIFF", b"SINTER", b"SMEMBERS", b"SUNION"}
#: The fields of XINFO that depend on the clock or on Redis's structures, or are counted otherwise.
ESTIMATED = {b"idle", b"radix-tree-keys", b"radix-tree-nodes", b"entries-read", b"lag"}
ESTIMATED |= {b"entries-added", b"max-deleted-entry-id"}


class Forwarded(ReplyStream):
    """A stream as another node sees it: only its pieces."""

    def __init__(self, stream: ReplyStream) -> None:
        super().__init__(None, stream.kind)
        self.count = finish(stream.counted())
        self.counted, self.pieces = stream.counted, stream.pieces  # type: ignore[method-assign]


def sent(reply: Reply, protocol: int, is_forwarded: bool) -> bytes:
    """The bytes that a client gets for a reply."""
    if is_forwarded:
        streams: list[ReplyStream] = []

        def export(stream: ReplyStream) -> Reply:
            streams.append(Forwarded(stream))
            return StreamHandle(b"%d" % (len(streams) - 1))

        reply = unpack(pack(reply, export), lambda handle: streams[int(handle)])
    pieces = (
        part if isinstance(part, list) else bytes_of(part, protocol)
        for part in parts_of(reply, protocol)
    )
    return b"".join(piece for piece in chain.from_iterable(pieces) if isinstance(piece, bytes))


def parsed(source: io.BytesIO, has_scores: bool) -> tuple[bytes, Any]:
    """One reply as its type and content. Redis 7.0 prints scores with 17 digits, and we with as few
    as Redis 7.2, so scores are compared as numbers."""
    line = source.readline()
    kind, text = line[:1], line[1:-2]
    if kind in b"*%~" and text != b"-1":
        return kind, [parsed(source, has_scores) for _ in range(int(text) * (1 + (kind == b"%")))]
    if kind == b"$" and text != b"-1":
        text = source.read(int(text) + 2)[:-2]
    if has_scores and kind in b"$,":
        with suppress(ValueError):
            return kind, float(text)
    return kind, text


def normal(name: bytes, reply: bytes) -> Any:
    """A reply without the order that Redis does not promise."""
    source = io.BytesIO(reply)
    kind, content = parsed(source, b"Z" in name[:2])
    assert not source.read()
    if name in UNORDERED and kind != b"-":
        content.sort()
    elif name in (b"SSCAN", b"ZSCAN") and kind != b"-":
        found, width = content[1][1], 1 + (name == b"ZSCAN")
        content[1] = sorted(repr(found[at : at + width]) for at in range(0, len(found), width))
    elif name == b"XPENDING" and kind == b"*" and content and content[0][0] == b"*":
        for _, row in content:
            row[2] = "some time"
    elif name == b"XINFO" and kind != b"-":
        for _, fields in content if content and content[0][0] != b"$" else [(kind, content)]:
            for at in range(0, len(fields), 2):
                if fields[at][1] in ESTIMATED:
                    fields[at + 1] = None
    return kind, content


def compare_chosen(redis: Redis, args: list[bytes], own: Any) -> None:
    """Check the members that SPOP or SRANDMEMBER has chosen, and let Redis pop the same ones."""
    is_pop = args[0].upper() == b"SPOP"
    redis(b"COPY", args[1], b"copy", b"REPLACE")
    theirs = normal(b"", redis(args[0], b"copy", *args[2:]))
    redis(b"DEL", b"copy")
    is_list = isinstance(own[1], list)
    if theirs[0] in b"-_" or theirs == (b"$", b"-1") or theirs[1] == []:
        assert own == theirs
        return
    assert own[0] == theirs[0]
    assert not is_list or len(own[1]) == len(theirs[1])
    members = [member for _, member in own[1]] if is_list else [own[1]]
    assert len(set(members)) == len(members) or int(args[2]) < 0
    for member in members:
        assert redis(b"SREM" if is_pop else b"SISMEMBER", args[1], member) == b":1\r\n"


def has_several_scores(store: Store, key: bytes) -> bool:
    return store.data.type_of(key) == "zset" and len({*store.keys.sorted_set_at(key).values()}) > 1  # type: ignore[union-attr]


def compare_types(redis: Redis, seed: int) -> None:
    """Compare the replies to a random sequence, its effect on watches, and the keys at its end."""
    source = random.Random(seed)
    protocol, is_forwarded = source.choice((2, 3)), source.random() < 0.5
    redis.pipeline([[b"HELLO", b"%d" % protocol], [b"FLUSHALL"]])
    store = Store(reply_bytes_max=source.choice((0, 2**30)))

    def ours(*args: bytes) -> Reply:
        if (
            (command := COMMANDS.get(args[0].upper()))
            and not command.is_write
            and source.random() < 0.5
        ):
            return store.read(list(args))  # as a leader does, without the log
        entry = encode_batch(int(time.time() * 1000), [args])
        return finish(store.applying(store.applied + 1, entry))[0]

    def check(args: list[bytes]) -> None:
        name = args[0].upper()
        command = COMMANDS[name]
        is_by_member = b"LEX" in name or b"BYLEX" in args
        if is_by_member and b"LIMIT" in args and has_several_scores(store, args[1]):
            return  # Redis leaves the result undefined, and its offset may skip out of the range
        logged = as_logged(command, args, 6)[1] if has_arity(command, args) else args
        own = normal(name, sent(ours(*logged), protocol, is_forwarded))
        if len(logged) > len(args):
            compare_chosen(redis, args, own)
        elif name in (b"SSCAN", b"ZSCAN") and len(args) > 2:
            if args[2] == b"0":  # other cursors mean something else, and a small value is one call
                more = [] if own[0] == b"-" else [b"COUNT", b"1000"]
                assert own == normal(name, redis(*args, *more))
        elif "blocking" in command.flags and has_arity(command, args):  # so that it does not wait
            theirs = redis.pipeline([[b"MULTI"], args, [b"EXEC"]])[2].removeprefix(b"*1\r\n")
            if args[-1] == b"%d" % 2**63:  # Redis 7.0 overflows, and 7.2 has our error
                theirs = theirs.replace(b"timeout is negative", b"timeout is out of range")
            assert own == normal(name, theirs)
        else:
            assert own == normal(name, redis(*args))

    def value(key: bytes) -> bytes:
        kind = ours(b"TYPE", key)
        if kind == "none":
            return b""
        return sent(ours(*(WHOLE[kind].encode() % key).split()), 2, False)

    sequence = random_sequence(seed)
    for at, args in enumerate(sequence):
        key = source.choice((b"k", b"l", b"m"))
        version, before = ours(b"WATCH", key), value(key)
        try:
            check(args)
            is_watch_broken = ours(*exec_args([(key, version)], [])) is NULL_ARRAY
            assert is_watch_broken or value(key) == before, f"WATCH missed a change of {key!r}"
            assert not is_watch_broken or COMMANDS[args[0].upper()].is_write
            has_expiry = redis(b"TTL", key)[1:2] != b"-"
            assert (ours(b"TTL", key) >= 0) == has_expiry, f"the expiry of {key!r} differs"
        except AssertionError as error:
            error.add_note(f"seed {seed}, RESP{protocol}: {sequence[max(at - 3, 0) : at + 1]}")
            raise
    assert redis(b"DBSIZE") == b":%d\r\n" % len(store.data)
    for key in list(store.data):
        check([b"TYPE", key])
        check([part.replace(b"%s", key) for part in WHOLE[ours(b"TYPE", key)].encode().split()])
    assert not store.faults


@pytest.fixture(params=["whole", "in steps"])
def steps(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make steps so short that a few elements need several of them, and a stream for the reply."""
    if request.param == "in steps":
        for name, module in list(sys.modules.items()):
            if name.startswith("ringleader.services.store.machine.") and name[-8:] != "stepwise":
                for limit, size in (("STORE_STEP_ITEMS", 2), ("STORE_STEP_BYTES", 3)):
                    if hasattr(module, limit) and not name.endswith(("batches", "store", "scan")):
                        monkeypatch.setattr(module, limit, size)


@pytest.mark.soak
@pytest.mark.ci("whole-30", "in steps-30")
@pytest.mark.usefixtures("steps")
@pytest.mark.parametrize("count", [30, 3000])
def test_random_commands_on_every_type(redis: Redis, count: int) -> None:
    first = 0 if count < 100 else random.randrange(2**32)
    for seed in range(first, first + count):
        compare_types(redis, seed)


@pytest.mark.ci
def test_the_table_agrees_with_redis(redis: Redis) -> None:
    """No command of Redis is called unknown, and ours have the arity and keys that Redis has."""
    talk = Talk()
    for name in replies_in(redis(b"COMMAND", b"LIST"))[0]:
        words = name.split(b"|")
        if words[0].upper() not in TABLE:
            assert "is not supported: " in talk.ask(*words), name
        elif len(words) == 2:
            if words[1] != b"help":
                assert "unknown subcommand '" not in str(Talk().ask(*words, *[b"x"] * 7)), name
        elif name.upper() in COMMANDS and name not in (b"xgroup", b"xinfo"):  # keys of subcommands
            (ours,), (theirs,) = (
                talk.ask("COMMAND", "INFO", name),
                *replies_in(redis(b"COMMAND", b"INFO", name)),
            )
            assert (ours[1], *ours[3:6]) == (theirs[1], *theirs[3:6]), name
            for flag in (b"readonly", b"movablekeys"):
                assert (flag in ours[2]) == (flag in theirs[2]), name


@pytest.mark.soak("100000")
@pytest.mark.parametrize("size", [10, 1000, 100_000])
def test_sorted_sets_are_combined_in_steps(redis: Redis, size: int) -> None:
    store = Store()

    def run(*args: bytes) -> int:
        """Compare one command, and return its number of pauses."""
        steps, pauses = store.applying(store.applied + 1, encode_batch(1, [[*args]])), 0
        try:
            while True:
                next(steps)
                pauses += 1
        except StopIteration as end:
            (reply,) = end.value
        assert sent(reply, 2, True) == redis(*args), args[:9]
        return pauses

    for key, step in ((b"a", 1), (b"b", 2)):
        run(b"ZADD", key, *(b"%d" % it for n in range(size) for it in (n % 97, n * step)))
    run(b"SADD", b"c", *(b"%d" % (3 * n) for n in range(size)))
    for line in (
        b"ZUNIONSTORE d 3 a b c WEIGHTS 2 1 0.5",
        b"ZINTERSTORE d 2 d b AGGREGATE MAX",
        b"ZDIFFSTORE d 3 a b c",
        b"ZRANGESTORE d a (90 3 BYSCORE REV LIMIT 1 -1",
    ):
        assert run(*line.split()) >= size // 1024
        run(*b"ZRANGE d 0 -1 WITHSCORES".split())
    for line in (b"ZUNION 2 a c WITHSCORES", b"ZINTER 2 a b", b"ZDIFF 2 c a", b"ZINTERCARD 2 a b"):
        run(*line.split())
