"""A store's keyspace events are those of a real Redis, and change nothing in the store."""

import random
from collections.abc import Iterator

import pytest
from cluster.processes import Connection
from cluster.redis_servers import connect, redis_on_port
from support.random_commands import FAMILIES, random_sequence

from ringleader.runtime.base.event_flags import normalized
from ringleader.runtime.base.scheduler import finish
from ringleader.services.store.machine.channels import EVENTS
from ringleader.services.store.machine.commands import KNOWN, as_logged, has_arity
from ringleader.services.store.machine.events import Events
from ringleader.services.store.machine.store import Store, encode_batch
from ringleader.services.store.redis.keyspace_events import may_match, messages_in, prefixes_of

CHANNEL = EVENTS + b"0"
Redis = tuple[Connection, Connection]
#: The commands that `random_sequence` lacks, or whose outcome it leaves to chance.
LINES = (
    "SETEX a 100 1; PSETEX a 99999 1; SET a 2 EX 100; SET a 3 NX GET; GETEX a EX 200; DECR a; "
    "INCRBYFLOAT a 1.5; GETEX a PXAT 1; MSET a 1 b 2 a 3; UNLINK a b c; HMSET h f 1; "
    "HINCRBYFLOAT h f 0.5; PEXPIREAT h 1; PFADD p x; PFADD p x; PFMERGE q p; SADD s 1 2 3 4; "
    "SPOP s 0; SPOP s 2; SPOP s; SPOP s; SADD s 1; SPOP s 5; FLUSHDB"
)


class Observed:
    """A store that collects events, beside one that does not."""

    def __init__(self, letters: str = "AKE") -> None:
        self.store, self.plain, self.batches, self.now = Store(), Store(), list[bytes](), 1000
        events = Events(letters, self.batches.append)
        self.store.next_events = lambda: events

    def run(self, *commands: list[bytes]) -> list[tuple[bytes, bytes]]:
        logged = [as_logged(KNOWN[args[0].upper()], args, 9)[1] for args in commands]
        self.batches.clear()
        for store in (self.store, self.plain):
            finish(store.applying(store.applied + 1, encode_batch(self.now, logged)))
        assert not self.store.faults
        return [it for batch in self.batches for it in messages_in(CHANNEL, batch)]


@pytest.fixture(scope="module")
def redis(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Redis]:
    folder = tmp_path_factory.mktemp("redis")
    with redis_on_port(folder) as port, connect(port) as writer, connect(port) as listener:
        listener.call("PSUBSCRIBE", "*")
        yield writer, listener


def compare(redis: Redis, commands: list[list[bytes]], letters: str = "KEA") -> None:
    writer, listener = redis
    writer.call("FLUSHALL")
    writer.call("CONFIG", "SET", "notify-keyspace-events", letters)
    assert writer.call("CONFIG", "GET", "notify-keyspace-events")[1].decode() == normalized(letters)
    ours = Observed(normalized(letters))
    for at, args in enumerate(commands):
        writer.send(["MULTI"], args, ["EXEC"], ["PUBLISH", "end", ""])  # so that it never blocks
        for _ in range(4):
            writer.reply()
        theirs = [*iter(lambda: tuple(listener.reply()[2:]), (b"end", b""))]
        assert ours.run(args) == theirs, [it[:12] for it in commands[at::-1]]
    assert ours.store.snapshot() == ours.plain.snapshot()


@pytest.mark.soak
@pytest.mark.ci("2")
@pytest.mark.parametrize("rounds", [2, 100])
def test_random_commands_have_the_events_of_redis(redis: Redis, rounds: int) -> None:
    for seed in range(rounds * len(FAMILIES)):
        valid = (it for it in random_sequence(seed) if has_arity(KNOWN[it[0].upper()], it))
        compare(redis, [it for it in valid if it[0].upper() != b"SPOP"])


@pytest.mark.parametrize("letters", ["KEA", "Egx", "K$h", "A", "KE", "", "Kg$lshzxetd"])
def test_letters_choose_the_events(redis: Redis, letters: str) -> None:
    compare(redis, [line.encode().split() for line in LINES.split(";")], letters)


@pytest.mark.soak("100000")
@pytest.mark.parametrize("size", [10, 1000, 100_000])
def test_a_long_command_has_the_events_of_a_short_one(redis: Redis, size: int) -> None:
    items = " ".join(map(str, range(size)))
    pairs = " ".join(f"{it} {it}" for it in range(size))
    lines = (
        f"MSET {pairs}; DEL {items}; HSET h {pairs}; HDEL h {items}; RPUSH l {items} {items}; "
        f"LPOP l {size}; LTRIM l 0 1; SADD s {items}; SREM s {items}; ZADD z {pairs}; "
        f"ZADD z {pairs}; ZUNIONSTORE y 1 z; ZREM z {items}; ZPOPMIN y {size // 2}; "
        "ZREMRANGEBYRANK y 0 -1"
    )
    compare(redis, [line.encode().split() for line in lines.split(";")])


def test_each_key_expires_once_even_if_it_is_hidden_and_overwritten() -> None:
    ours, keys = Observed("xE"), [b"%d" % it for it in range(5010)]
    assert not ours.run(*([b"PSETEX", key, b"1%b" % key.zfill(4), b""] for key in keys))
    ours.now += 10**6
    heard = ours.run([b"SET", keys[-1], b""], [b"INCR", keys[-2]]) + ours.run()
    assert sorted(heard) == sorted((b"__keyevent@0__:expired", key) for key in keys)


def test_a_batch_keeps_its_bytes_and_a_damaged_one_raises_nothing() -> None:
    ours, source = Observed("$K"), random.Random(1)
    ours.run([b"SET", b"k", b"v"])
    assert ours.batches == [b"\x93\xc3\xc2\x91\x92\xc4\x03set\xc4\x01k"]
    for _ in range(2000):
        batch = bytearray(ours.batches[0])
        batch[source.randrange(len(batch))] = source.randrange(256)
        assert len([*messages_in(CHANNEL, bytes(batch))]) <= 2


def test_a_loss_concerns_only_the_patterns_that_may_match() -> None:
    for pattern in (b"*", b"__key*__:*", b"__keyspace@?__:a", b"__keyevent@0__:expired"):
        assert may_match(pattern, prefixes_of(CHANNEL))
    for pattern in (b"news*", b"__keyspace@1__:*"):
        assert not may_match(pattern, prefixes_of(CHANNEL))
