"""What frameworks need: wide transactions, cursors, FLUSHDB, HSCAN, and their scripts."""

from dataclasses import replace
from itertools import product
from typing import Any

import pytest
from services.store.redis.conversation import Talk
from services.store.redis.fake_router import FakeRouter
from support.resp import encoded

from ringleader.kernels import keyspace
from ringleader.limits import STORE_STEP_BYTES, STORE_STEP_ITEMS
from ringleader.runtime.base.replies import ReplyError
from ringleader.runtime.config.slots import shard_table
from ringleader.services.store.machine.store import Store, encode_batch
from ringleader.services.store.redis import cursors
from ringleader.services.store.redis.cluster_info import Topology

INCR = "f4a7da3e5d8ea3b46642af08427151cae0190400"
EXTEND = "f335028e570b0f7f958d558097d9857b8dd9b09b"
REACQUIRE = "86adac77e1e4eac7090cbbe12386ad98a2b4124c"


@pytest.fixture(params=product((1, 4), (False, True)), ids=str)
def talk(request: pytest.FixtureRequest) -> Talk:
    shards, deferred = request.param
    return Talk(FakeRouter(shards, deferred=deferred, defers_reads=deferred))


def piped(talk: Talk, text: str) -> list[Any]:
    talk.session.receive(b"".join(encoded(*line.split()) for line in text.split(";")))
    return talk.read() + talk.commit()


def fill(talk: Talk, count: int, *head: str) -> list[bytes]:
    names = sorted(b"%d" % number for number in range(count))
    talk.ask(*head, *(part for name in names for part in (name, b"v")))
    return names


class TestTransactions:
    """Of four shards, `b` and `f` are in the first, and `a` is in the last."""

    def test_slots_of_one_shard(self, talk: Talk) -> None:
        assert piped(talk, "WATCH b f;MULTI;MSET b 1 f 2;INCR f;EXEC")[-1] == [b"OK", 3]
        assert piped(talk, "WATCH b f;DEL f;MULTI;DEL b;EXEC;GET b")[-2:] == [None, b"1"]

    def test_commands_on_all_keys_keep_their_place(self, talk: Talk) -> None:
        inside = "DBSIZE;SET b 1;DBSIZE;KEYS b;CLUSTER COUNTKEYSINSLOT 3300;DEL b;RANDOMKEY"
        *_, done, _, keys = piped(
            talk, f"SET a 1;MULTI;{inside};FLUSHDB;SET f 1;EXEC;SET a 2;KEYS *"
        )
        assert done == [1, b"OK", 2, [b"b"], 1, 1, b"a", b"OK", b"OK"]
        assert sorted(keys) == [b"a", b"f"]

    def test_commands_of_the_connection(self, talk: Talk) -> None:
        inside = "CLIENT SETNAME n;AUTH default x;WAIT 9 0;CLUSTER KEYSLOT b;SCAN x;SELECT 0"
        *done, scan, hello = piped(talk, f"MULTI;{inside};SCAN 0;HELLO 3;EXEC")[-1]
        assert done == [b"OK", b"OK", 0, 3300, "ERR invalid cursor", b"OK"]
        assert (scan[1], hello[b"proto"], talk.session.options.name) == ([], 3, b"n")

    def test_a_broken_watch_stops_all(self, talk: Talk) -> None:
        text = "WATCH b;MSET a 1 b 1;MULTI;FLUSHALL;CLIENT SETNAME n;EXEC;DBSIZE;CLIENT GETNAME"
        assert piped(talk, text)[-3:] == [None, 2, None]


class TestFlush:
    def test_all_goes(self, talk: Talk) -> None:
        assert piped(talk, "SET a 1 EX 9;HSET b f v;FLUSHDB x;DBSIZE")[2:] == [
            "ERR syntax error",
            2,
        ]
        assert piped(talk, "FLUSHALL async;DBSIZE;INCR a;TTL a") == [b"OK", 0, 1, -1]

    def test_a_watch_stays_broken(self, talk: Talk) -> None:
        piped(talk, "SET a 1;WATCH a")
        piped(Talk(talk.router), "FLUSHDB;WATCH a")
        assert piped(talk, "MULTI;SET a 2;EXEC")[-1] is None

    @pytest.mark.parametrize("flush", ["FLUSHDB", "FLUSHALL", "MULTI;FLUSHDB;MSET a 1 b 1;EXEC"])
    def test_a_watch_of_a_missing_key_holds(self, talk: Talk, flush: str) -> None:
        piped(talk, "SET other 1;WATCH absent")
        piped(Talk(talk.router), flush)
        assert piped(talk, "EXISTS other;MULTI;PING;EXEC")[::3] == [0, [b"PONG"]]

    def test_a_shard_that_fails(self) -> None:
        talk = Talk()
        talk.router.refusing[1] = ReplyError("CLUSTERDOWN no leader")
        assert talk.line("FLUSHDB").startswith("UNCERTAIN")

    def test_memory_is_freed_later(self) -> None:
        talk = Talk(FakeRouter(1))
        talk.router.stores[0].keys.set_all([b"%d" % number for number in range(100_000)])
        if not keyspace.held_bytes():
            pytest.skip("the reference implementation frees at once")
        keyspace.sweep(2**40)
        assert talk.line("FLUSHDB") == b"OK"
        assert keyspace.sweep(25_000)


def test_a_stored_entry_of_level_3() -> None:
    store = Store()
    store.keys.set(b"k", b"1")
    store.keys.expire_at(b"k", 9)
    entry = (
        b"\x92\x01\x94\x93\xc4\x0fINCRBY.EXISTING\xc4\x01k\xc4\x011"
        b"\x93\xc4\x0aLOCK.OWNED\xc4\x01k\xc4\x012"
        b"\x94\xc4\x0cLOCK.SHORTEN\xc4\x01k\xc4\x012\xc4\x02-1\x91\xc4\x07FLUSHDB"
    )
    assert (store.apply([(1, entry)]), store.count) == ([[2, 1, 1, "OK"]], 0)


@pytest.mark.parametrize("count", [2, 3 * STORE_STEP_ITEMS])
def test_a_stored_entry_of_level_7(count: int) -> None:
    store, keys = Store(), [b"%d" % number for number in range(count)]
    store.apply([(1, encode_batch(1, [[b"WATCH", *keys], [b"MSET", keys[-1], b"v", b"k", b"v"]]))])
    before = dict(store.keys.watched)
    assert (store.apply([(2, b"\x92\x01\x91\x91\xc4\x0aKEYS.CLEAR")]), store.count) == ([["OK"]], 0)
    assert store.keys.watched == before | {keys[-1]: before[keys[-1]] + 1}


def test_clients_find_the_fields_of_redis() -> None:
    talk = Talk()
    fields = dict(it.split("=") for it in talk.line("CLIENT INFO").decode().split())
    numbers = "fd qbuf qbuf-free argv-mem multi-mem rbs rbp obl oll omem tot-mem"
    assert all(int(fields[name]) >= -1 for name in numbers.split())
    names = b"flags passwords commands keys channels selectors".split()
    assert talk.line("ACL GETUSER default")[:12:2] == names


class TestKnownScripts:
    def test_counters(self, talk: Talk) -> None:
        incr = f"EVALSHA {INCR} 1 a 5"
        assert piped(talk, f"{incr};SET a 1 NX PX 50;{incr};PTTL a") == [None, b"OK", 6, 50]

    @pytest.mark.parametrize("code", ["UNCERTAIN", "CLUSTERDOWN", "TRYAGAIN", "OOM"])
    def test_a_failure_is_not_taken_for_an_overflow(self, talk: Talk, code: str) -> None:
        assert piped(talk, f"SET b x;EVALSHA {INCR} 1 b 1")[1].startswith("ERR value is not")
        talk.router.refusing[0] = ReplyError(f"{code} why")
        for script in (INCR, "4d15273b16b10c15e1d9202cbe93c959ab7d250b"):
            reply = talk.line(f"EVALSHA {script} 1 b 1")
            assert (reply[:6], reply.partition("failed: ")[2]) == ("NOAUTH", f"{code} why")
        assert talk.line(f"EVALSHA {EXTEND} 1 b me 1 0") == f"{code} why"

    def test_locks(self, talk: Talk) -> None:
        extend, again = f"EVALSHA {EXTEND} 1 l", f"EVALSHA {REACQUIRE} 1 l"
        talk.line("SET l me")
        assert piped(talk, f"{again} me 0;{again} you 0;{extend} me -1 0") == [1, 0, 0]
        talk.line("PEXPIRE l 100")
        text = f"{extend} me -30 0;{extend} me -70 0;{extend} you -1 0;PTTL l"
        assert piped(talk, text) == [1, 1, 0, 70]


class TestCursors:
    @pytest.mark.ci
    @pytest.mark.daily("33")
    @pytest.mark.parametrize("shards", [1, 3, 32, 33, 500])
    def test_they_fit_a_double(self, shards: int) -> None:
        talk = Talk(FakeRouter(shards))
        keys = fill(talk, 600, "MSET")
        cursor, found = b"0", []
        for _ in range(2000):
            cursor, some = talk.ask("SCAN", cursor, "COUNT", 1)
            found += some
            assert int(cursor) < 2**53
            if cursor == b"0":
                break
        assert sorted(found) == keys

    def test_a_split(self) -> None:
        cursor = cursors.following(1, 2**47, shard_table(2))
        assert cursor == 8866461774782464
        assert cursors.decode(cursor, shard_table(4)) == (2, 2**47)


class TestHscan:
    def test_fields_are_deleted_meanwhile(self, talk: Talk) -> None:
        names = fill(talk, 3000, "HSET", "h")
        cursor, found = None, []
        while cursor != b"0":
            cursor, some = talk.ask("HSCAN", "h", cursor or 0, "COUNT", 10**9)
            assert len(some) <= 2 * STORE_STEP_ITEMS
            found += some[::2]
            talk.ask("HDEL", "h", *some[::4])
        assert sorted(found) == names

    def test_long_values_end_a_step(self, talk: Talk) -> None:
        for name in "abc":
            talk.ask("HSET", "h", name, bytes(STORE_STEP_BYTES // 2))
        cursor, some = talk.line("HSCAN h 0")
        assert sorted(some[::2] + talk.ask("HSCAN", "h", cursor)[1][::2]) == [b"a", b"b", b"c"]
        assert len(some) == 4

    def test_options(self, talk: Talk) -> None:
        fill(talk, 100, "HSET", "h")
        assert talk.line("HSCAN h 0 MATCH 7 COUNT 1") == [b"0", [b"7", b"v"]]
        assert talk.line("HSCAN h 0 novalues MATCH 7") == [b"0", [b"7"]]
        assert talk.line("HSCAN none 0") == [b"0", []]
        text = "HSCAN h 0 TYPE x;HSCAN h 0 COUNT 0;HSCAN h 0 MATCH;SCAN 0 NOVALUES"
        assert set(piped(talk, text)) == {"ERR syntax error"}
        assert piped(talk, "SET s 1;HSCAN s 0")[1].startswith("WRONGTYPE")


class TestTopology:
    def test_metadata_is_a_map(self, talk: Talk) -> None:
        two, _, three = piped(talk, "CLUSTER SLOTS;HELLO 3;CLUSTER SLOTS")
        assert (two[0][2][3], three[0][2][3]) == ([], {})

    def test_exactly_one_master_lists_keys(self, monkeypatch: pytest.MonkeyPatch) -> None:
        talk = Talk(FakeRouter(3, beside=FakeRouter(3)))
        plain = talk.router.topology()
        nodes = tuple(replace(node, port=1, second_port=2) for node in plain.nodes)
        for leaders in product(("eu-1", "eu-2", None), repeat=3):
            shards = tuple(replace(each, leader=leaders[each.number]) for each in plain.shards)
            monkeypatch.setattr(talk.router, "topology", lambda s=shards: Topology(nodes, s))
            first, *rest = talk.line("CLUSTER SLOTS")
            assert (first[:2], first[2][1], rest[0][0]) == ([0, 0], 1, 1)
            others = [*first[3:], *(node for row in rest for node in row[2:])]
            assert {port for _, port, *_ in others} == {2}
            if any(leaders):
                lines = talk.line("CLUSTER NODES").splitlines()
                assert [b"master" in line for line in lines if b":1@" in line] == [True]

    def test_a_master_that_is_down_does_not_list(self, monkeypatch: pytest.MonkeyPatch) -> None:
        talk = Talk(FakeRouter(2, beside=FakeRouter(2)))
        plain = talk.router.topology()
        nodes = [replace(it, port=1, second_port=2, alive=it.name != "eu-1") for it in plain.nodes]
        shards = tuple(replace(it, leader=f"eu-{it.number + 1}") for it in plain.shards)
        monkeypatch.setattr(talk.router, "topology", lambda: Topology(tuple(nodes), shards))
        lines = talk.line("CLUSTER NODES").splitlines()
        assert [b"fail" in line for line in lines if b":1@" in line] == [False]
