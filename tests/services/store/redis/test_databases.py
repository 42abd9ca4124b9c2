"""SELECT, and the commands in databases 1 to 15, on a router without a cluster."""

import random
from typing import Any

import pytest
from services.store.redis.conversation import Error, Talk
from services.store.redis.fake_router import FakeRouter
from support.resp import encoded

from ringleader.runtime.base.replies import ReplyError
from ringleader.services.store.redis import cursors

OK, QUEUED = b"OK", b"QUEUED"
MANY = " ".join(f"k{at}" for at in range(5000))


@pytest.fixture
def talk() -> Talk:
    return Talk(FakeRouter(deferred=True))


def packed(text: str) -> bytes:
    return b"".join(encoded(*line.split()) for line in text.split(";"))


def pipeline(talk: Talk, text: str) -> list[Any]:
    """Send commands that are separated by semicolons at once, and return their replies."""
    talk.session.receive(packed(text))
    return talk.read() + talk.commit()


def test_a_pipeline_changes_its_database_in_the_middle(talk: Talk) -> None:
    writes = "SET a 0;SELECT 1;SET a 1;SELECT 2;SET a 2;SET b 2"
    assert pipeline(talk, writes) == [OK] * 6
    reads = "GET a;SELECT 1;GET a;GET b;SELECT 0;GET a;SELECT 2;RESET;GET a"
    assert pipeline(talk, reads) == [b"2", OK, b"1", None, OK, b"0", OK, b"RESET", b"0"]


def test_select_and_reads_create_nothing_and_a_pipeline_asks_once(talk: Talk) -> None:
    talk.line("SET a 0")
    reads = "SELECT 3;GET a;TTL a;MGET a b;HGETALL a;DBSIZE;KEYS *;SCAN 0;SCAN 7;RANDOMKEY;FLUSHDB"
    done = [b"0", []]
    assert pipeline(talk, reads) == [OK, None, -2, [None] * 2, [], 0, [], done, done, None, OK]
    assert talk.router.databases.asked_count == 1
    assert talk.line(f"EXISTS a {MANY}") == 0
    assert pipeline(talk, "MULTI;PING;EXEC;SELECT 0;GET a")[2:] == [[b"PONG"], OK, b"0"]
    assert not talk.router.databases.newest


@pytest.mark.parametrize(
    ("text", "reply"), [("GET a", b"1"), ("DBSIZE", 1), ("FLUSHALL", OK), ("FLUSHDB", OK)]
)
def test_a_node_with_an_old_map_finds_a_new_database(talk: Talk, text: str, reply: Any) -> None:
    assert pipeline(talk, "SELECT 1;GET a") == [OK, None]
    pipeline(Talk(talk.router), "SELECT 1;SET a 1")
    store = talk.router.stores[talk.router.shard_of_database.pop(1)]
    assert talk.line(text) == reply
    assert store.count == (reply != OK)


def test_a_failed_creation_fails_the_waiting_writes_and_is_tried_again(talk: Talk) -> None:
    databases = talk.router.databases
    databases.failure = "no majority"
    failed = "ERR no majority"
    replies = pipeline(talk, "SELECT 1;SET a 1;INCR n;MULTI;INCR n;EXEC;PING")
    assert replies == [OK, failed, failed, OK, QUEUED, failed, b"PONG"]
    assert databases.asked_count == 1
    assert talk.line("GET a") == failed
    databases.failure = ""
    assert pipeline(talk, "INCR n;GET a") == [1, None]


def test_an_open_database_needs_no_map_and_takes_the_fast_paths(talk: Talk) -> None:
    pipeline(talk, "SET a 0;SELECT 1;SET a 1")
    talk.router.databases.failure = "no majority"
    assert pipeline(talk, "SET b 2;SET c 3") == [OK, OK]
    talk.session.receive(packed("GET a;GET b"), {})
    assert (talk.read(), talk.router.reads) == ([b"1", b"2"], 2)


@pytest.mark.parametrize(
    ("text", "last"),
    [
        ("MSETNX a 1 b 2", 1),
        (f"MSET {MANY};DBSIZE", 2500),
        ("WATCH a b;MULTI;SET a 1;INCR b;EXEC", [OK, 1]),
        ("MULTI;SET a 1;SET b 1;DBSIZE;SELECT 1;EXEC", [OK, OK, 2, OK]),
        ("MULTI;DBSIZE;EXEC", [0]),
        ("WATCH a b;SET b 1;MULTI;SET a 1;EXEC", None),
        ("WATCH a;SELECT 0;SET a 1;SELECT 1;MULTI;INCR a;EXEC", [1]),
        ("MULTI;SELECT 1;SET a 1;EXEC;SELECT 0;WAIT 0 0;GET a", None),
        ("EVAL return(redis.call('INCRBY',KEYS[1],ARGV[1])) 1 a 5", 5),
        ("CLIENT REPLY OFF;SET a 1;CLIENT REPLY ON;GET a", b"1"),
    ],
    ids=lambda value: str(value)[:40],
)
def test_a_new_database_is_like_a_single_redis(talk: Talk, text: str, last: Any) -> None:
    replies = pipeline(talk, f"SELECT 1;{text}")
    assert not any(isinstance(reply, Error) for reply in replies)
    assert replies[-1] == last


def test_a_transaction_stays_in_one_database(talk: Talk) -> None:
    replies = pipeline(talk, "MULTI;SELECT 1;SET a 1;EXEC;GET a")
    assert [type(reply) for reply in replies] == [bytes, Error, bytes, Error, type(None)]
    replies = pipeline(talk, "WATCH a;SELECT 1;WATCH a;MULTI;SET a 1;EXEC;GET a")
    assert [at for at, reply in enumerate(replies) if isinstance(reply, Error)] == [2, 5]
    assert replies[-1] is None
    assert pipeline(talk, "MULTI;SET a 1;EXEC")[-1] == [OK]


@pytest.mark.parametrize("flush", ["FLUSHALL", "MULTI;FLUSHALL;EXEC"])
@pytest.mark.parametrize("database", [0, 1, 3])
def test_only_flushall_visits_other_databases(talk: Talk, flush: str, database: int) -> None:
    pipeline(talk, "MSET a 0 b 0;SELECT 1;SET c 1;SELECT 2;SET d 2")
    assert pipeline(talk, "KEYS *;SCAN 0;RANDOMKEY") == [[b"d"], [b"0", [b"d"]], b"d"]
    replies = pipeline(talk, "FLUSHDB;DBSIZE;SELECT 0;DBSIZE;FLUSHDB;SET e 0;SELECT 1;DBSIZE")
    assert replies == [OK, 0, OK, 2, OK, OK, OK, 1]
    pipeline(talk, f"SELECT {database};{flush}")
    assert not any(store.count for store in talk.router.stores)


def test_no_cursor_of_database_0_names_another_database() -> None:
    shard_of_slot = [0] * 8192 + [2] * 8192  # shard 1 is a database that is older than the split
    assert {cursors.decode(cursor, shard_of_slot)[0] for cursor in range(9)} == {0}


def test_a_connection_in_a_database_is_never_redirected(talk: Talk) -> None:
    redirects = talk.state.redirects.first
    redirects.shards, redirects.addresses = dict.fromkeys(range(4), ""), {"far": "far:1"}
    talk.router.known_leader = lambda number: "far"  # type: ignore[attr-defined]
    assert talk.line("SET a 1 EX 5").startswith("MOVED")
    assert pipeline(talk, "SELECT 1;SET a 1 EX 5;SET b 1;GET a") == [OK, OK, OK, b"1"]


def test_select_is_shown_and_checked(talk: Talk) -> None:
    assert talk.line("SELECT 15") == OK
    for text in ("SELECT 16", "SELECT -1", "SELECT x", "MOVE a 1", "SWAPDB 0 1", "COPY a b DB 1"):
        assert isinstance(talk.line(text), Error)
    assert b" db=15 " in talk.line("CLIENT INFO")
    assert talk.line("CONFIG GET databases") == [b"databases", b"16"]


def test_without_a_coordinator_only_flushdb_deletes(talk: Talk) -> None:
    talk.router.databases.may_exist, talk.router.databases.failure = True, "no majority"
    _, refusal, *rest = pipeline(talk, "SET a 1;FLUSHALL;DBSIZE;FLUSHDB;DBSIZE")
    assert isinstance(refusal, Error)
    assert rest == [1, OK, 0]


def test_readonly_does_not_make_an_earlier_read_stale() -> None:
    talk = Talk(FakeRouter(deferred=True, defers_reads=True))
    talk.session.receive(packed("READONLY;GET a;READWRITE;GET a;READONLY"))
    assert talk.router.begun_count == 2
    assert not talk.session.origin.readonly  # the router may yet retry the second read
    assert talk.read() + talk.commit() == [OK, None, OK, None, OK]
    assert talk.session.origin.readonly


@pytest.mark.parametrize("seed", range(20))
def test_random_pipelines_match_a_model(talk: Talk, seed: int) -> None:
    chance = random.Random(seed)
    counts: dict[tuple[int, str], int] = {}
    database = 0
    for _ in range(10):
        lines: list[str] = []
        expected: list[Any] = []
        for _ in range(chance.randint(1, 12)):
            key, kind = chance.choice("abc"), chance.choice(("SELECT", "GET", "GET", "INCR"))
            if kind == "SELECT":
                database = chance.randrange(16)
                expected.append(OK)
            elif kind == "INCR":
                counts[database, key] = counts.get((database, key), 0) + 1
                expected.append(counts[database, key])
            else:
                count = counts.get((database, key))
                expected.append(count and b"%d" % count)
            lines.append(f"{kind} {database if kind == 'SELECT' else key}")
        assert pipeline(talk, ";".join(lines)) == expected
    assert set(talk.router.shard_of_database) == {number for number, _ in counts} - {0}


@pytest.mark.parametrize("database", [0, 1])
@pytest.mark.parametrize("text", ["UNCERTAIN lost", "CLUSTERDOWN none", "TRYAGAIN busy"])
@pytest.mark.parametrize("failed_at", [0, 1])
def test_a_connection_closes_in_place_of_an_error_only_if_that_repeats_no_write(
    database: int, text: str, failed_at: int
) -> None:
    warnings: list[dict[str, str]] = []
    talk = Talk(FakeRouter(deferred=True), warn=lambda event, **fields: warnings.append(fields))
    assert [talk.line(f"SELECT {database}"), talk.line("SET a 1")] == [OK, OK]
    slots = []
    talk.router.begin_writes = lambda origin, writes, shard, waiters: not slots.extend(waiters)
    talk.session.receive(packed("INCR a;INCR a;INCR a"))
    for at, slot in reversed([*enumerate(slots)]):
        slot.resolve(2 if at < failed_at else ReplyError(text))
    closes = bool(database) and not failed_at and not text.startswith("UNCERTAIN")
    assert len(talk.commit()) == (0 if closes else 3)
    assert talk.session.ending.is_finished == closes
    assert [it["error"] for it in warnings] == [text] * closes
    assert talk.state.unanswered_connections == closes
