"""PFADD, PFCOUNT and PFMERGE give the replies of a real Redis, and store the same registers."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from random import Random

import pytest
from support.store_parts import Redis, Shard, redis_server

from ringleader.runtime.base.replies import encoded
from ringleader.runtime.base.streams import ValueStream
from ringleader.runtime.datadir.level import NEWEST
from ringleader.services.store.machine.commands import COMMANDS, as_logged, may_share

HEADER = b"HYLL".ljust(15, b"\0") + b"\x80"


@pytest.fixture
def redis(tmp_path: Path) -> Iterator[Redis]:
    with redis_server(tmp_path) as path, closing(Redis(path)) as connection:
        connection(b"CONFIG", b"SET", b"hll-sparse-max-bytes", b"0")
        yield connection


def check(redis: Redis, shard: Shard, *args: bytes) -> None:
    reply = shard(*as_logged(COMMANDS[args[0]], [*args], 6)[1])
    reply = reply.whole() if isinstance(reply, ValueStream) else reply
    assert encoded(reply, 2) == redis(*args), args[:3]


@pytest.mark.ci
def test_random_commands(redis: Redis) -> None:
    shard, random = Shard(), Random(1)
    check(redis, shard, b"SET", b"string", b"HYLL")
    check(redis, shard, b"HSET", b"hash", b"f", b"v")
    for _ in range(150):
        keys = random.choices([b"a", b"b", b"c", b"string", b"hash"], [5, 5, 5, 1, 1], k=3)
        name = random.choice([b"PFADD", b"PFADD", b"PFCOUNT", b"PFCOUNT", b"PFMERGE", b"DEL"])
        if name == b"PFADD":
            count = random.choice([0, 1, 1, 400])
            elements = [random.randbytes(random.randrange(20)) for _ in range(count)]
            check(redis, shard, name, keys[0], *elements)
        elif name == b"DEL":
            check(redis, shard, name, random.choice([b"a", b"b", b"c"]))
        else:
            check(redis, shard, name, *keys[: random.randint(1, 3)])
    check(redis, shard, b"PFADD", b"a", random.randbytes(20_001))
    check(redis, shard, b"GETRANGE", b"a", b"16", b"-1")


@pytest.mark.parametrize("ranks", [range(1, 12), range(20, 30), (0, 40, 51), (0, 1, 63)])
def test_large_counts_and_forged_registers(redis: Redis, ranks: range) -> None:
    digits = "".join(f"{rank:06b}" for rank in Random(1).choices(ranks, k=2**14))
    shard = Shard()
    check(redis, shard, b"SET", b"k", HEADER + int(digits, 2).to_bytes(12_288, "little"))
    check(redis, shard, b"PFCOUNT", b"k")


def sparse(redis: Redis, key: bytes, count: int) -> bytes:
    """Let Redis make a sparse HyperLogLog of so many elements, and return it."""
    redis(b"CONFIG", b"SET", b"hll-sparse-max-bytes", b"16000")
    redis(b"PFADD", key, *(b"%b%d" % (key, number) for number in range(count)))
    value = redis(b"GET", key).partition(b"\r\n")[2][:-2]
    assert value.startswith(b"HYLL\1")
    return value


@pytest.mark.ci("6000")
@pytest.mark.parametrize("count", [0, 3, 200, 6000])
def test_sparse_values_of_redis(redis: Redis, count: int) -> None:
    shard = Shard()
    for key in (b"a", b"b", b"c"):
        shard("SET", key, sparse(redis, key, count))
    for line in (
        *("PFCOUNT a", "PFCOUNT a b", "PFADD a", "PFADD a a0", "PFADD a new", "PFCOUNT a"),
        *("PFMERGE b a c", "PFCOUNT b", "PFMERGE d c", "PFCOUNT d"),
    ):
        check(redis, shard, *line.encode().split())


def test_damaged_sparse_values(redis: Redis) -> None:
    shard, random, whole = Shard(), Random(1), sparse(redis, b"k", 20)
    for _ in range(200):
        value = bytearray(whole[: random.choice([len(whole), random.randrange(len(whole))])])
        if len(value) > 16:
            value[random.randrange(16, len(value))] ^= 1 << random.randrange(8)
        check(redis, shard, b"SET", b"k", bytes(value) + random.choice([b"", b"", b"\x80"]))
        check(redis, shard, b"PFCOUNT", b"k", b"k")
    value = whole + b"\x7f" * 2**20
    shard("SET", "k", value)
    for name in ("HLL.ADD", "HLL.MERGE"):
        assert encoded(shard(name, "k", "x"), 2).startswith(b"-INVALIDOBJ")
    assert shard("STRLEN", "k") == len(value)


@pytest.mark.parametrize("name", [b"PFADD", b"PFCOUNT", b"PFMERGE"])
def test_level_5_still_refuses_a_sparse_value(name: bytes) -> None:
    shard = Shard()
    shard("SET", "k", bytes.fromhex("48594c4c01000000000000000000008060f38050b1844bfb80425a"))
    old = COMMANDS[name], [name, b"k"]
    new = as_logged(*old, NEWEST)
    assert encoded(shard(*old[1]), 2).startswith(b"-WRONGTYPE")
    assert shard(*new[1]) == {b"PFADD": 0, b"PFCOUNT": 3, b"PFMERGE": "OK"}[name]
    assert may_share(*new) == may_share(*old)


def test_registers_that_no_elements_can_give() -> None:
    shard = Shard()
    shard("SET", "k", HEADER + b"\xff" * 12_288)
    assert shard("PFCOUNT", "k") == 2**63 - 1
