"""What a client sees of lists and sets beyond one shard's replies: levels, shards, seeds, expiry
and long replies."""

from collections import Counter

import pytest
from services.store.redis import conversation
from services.store.redis.conversation import Talk
from services.store.redis.fake_router import FakeRouter
from support.store_parts import Shard

from ringleader.errors import FormatError
from ringleader.runtime.base.replies import Members, Pairs, Rows, encoded, pack, unpack
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.base.streams import ValueStream, held_bytes
from ringleader.runtime.datadir.level import NEWEST
from ringleader.services.store.machine.commands import COMMANDS
from ringleader.services.store.machine.cross_shard import CROSSSLOT
from ringleader.services.store.machine.internal import exec_args
from ringleader.services.store.machine.store import Store, encode_batch
from ringleader.services.store.redis.commands import gates
from ringleader.services.store.redis.commands.table import TABLE
from ringleader.services.store.redis.dispatch import build_table

MANY = [b"%d" % at for at in range(3000)]


def test_a_command_of_a_later_level_waits_for_that_level(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command := COMMANDS[b"LPUSH"], "level", NEWEST + 1)
    local = [*filter(None, (entry[2] for entry in TABLE.values())), gates._gate(command)]
    monkeypatch.setattr(conversation, "TABLE", build_table(local))
    talk = Talk()
    script = "return redis.call('LPUSH', 'k', 'a')"
    for words in (("LPUSH", "k", "a"), ("lpush", "k", "a"), ("EVAL", script, 1, "k")):
        assert "ringleader cluster upgrade" in talk.ask(*words)
    talk.line("MULTI")
    assert "ringleader cluster upgrade" in talk.line("LPUSH k a")
    assert talk.line("EXEC").startswith("EXECABORT")
    talk.router.level.raise_to(NEWEST + 1)
    assert [talk.line("LPUSH k a"), talk.ask("EVAL", script, 1, "k")] == [1, 2]


@pytest.mark.parametrize("line", ["RENAME a b", "SMOVE a b m", "SUNION a b"])
def test_keys_in_several_shards(line: str) -> None:
    talk = Talk()
    assert talk.line(line) == talk.line(line) == CROSSSLOT
    assert talk.line(line.replace(" a b", " {t}a {t}b")) != CROSSSLOT
    assert talk.line(f"COMMAND GETKEYS {line}") == [b"a", b"b"]


def test_the_commands_that_describe_keys() -> None:
    talk = Talk()
    lines = "SET string 1,HSET hash f 1,LPUSH list 1,SADD set 1,ZADD zset 1 m,XADD stream * f 1"
    kinds = [line.split()[1] for line in lines.split(",")]
    talk.line("SELECT 1")
    for line in lines.split(","):
        talk.line(line)
    for kind in kinds:
        assert talk.line(f"SCAN 0 TYPE {kind}") == [b"0", [kind.encode()]]
    encodings = b" ".join(talk.line(f"OBJECT ENCODING {kind}") for kind in kinds)
    assert encodings == b"raw hashtable quicklist hashtable skiplist stream"
    assert sum(talk.line(f"MEMORY USAGE {kind}") for kind in kinds) == talk.router.stores[-1].size


def test_each_pop_gets_a_seed_of_its_own() -> None:
    talk, alone, queued = Talk(FakeRouter(deferred=True)), set(), set()
    for _ in range(80):
        talk.line("SADD k a b c")
        alone.add(talk.line("SPOP k"))
        talk.line("SADD k a b c")
        queued.add([talk.line(line) for line in ("MULTI", "SPOP k", "EXEC")][2][0])
    assert alone == queued == {b"a", b"b", b"c"}


def test_a_seed_always_chooses_the_same_members() -> None:
    """Replicas of different releases must agree, so these results can never change."""
    shard = Shard()
    shard("SADD", "k", *MANY)
    assert [shard("SPOP", "k", "seed"), shard("SPOP", "k", 3, "seed")] == [
        b"2411",
        [b"2998", b"2804", b"1921"],
    ]
    popped = shard("SPOP", "k", 2000, "seed").whole()
    assert (len(set(popped)), popped[:2], shard("SCARD", "k")) == (2000, [b"778", b"2619"], 996)


def test_all_choices_are_equally_likely() -> None:
    shard = Shard()
    shard("SADD", "k", *"abcd")
    counts = Counter(tuple(shard.store.read([b"SRANDMEMBER", b"k", b"2", seed])) for seed in MANY)
    assert len(counts) == 12
    assert 190 < min(counts.values()) <= max(counts.values()) < 310


def test_a_read_of_several_sets_hides_the_expired_ones() -> None:
    shard = Shard()
    for line in ("SADD a 1 2", "SADD b 2 3", "RPUSH c 1", "PEXPIRE b 5", "PEXPIRE c 5"):
        shard.line(line)

    def later(line: str) -> list[bytes]:
        return sorted(shard.store.read(line.encode().split(), hide_due_ms=shard.now + 5))

    assert later("SUNION a b c") == later("SDIFF a b") == [b"1", b"2"]
    assert later("SINTER a b") == later("SMEMBERS b") == later("LRANGE c 0 -1") == []


@pytest.mark.parametrize("protocol", [2, 3])
def test_long_replies_show_the_moment_of_their_command(protocol: int) -> None:
    talk = Talk(FakeRouter(deferred=True))
    talk.ask("HELLO", protocol)
    assert talk.ask("RPUSH", "{t}l", *MANY) == talk.ask("SADD", "{t}s", *MANY) == len(MANY)
    lines = "LRANGE {t}l 0 -1,LPOS {t}l 2999,SUNION {t}s {t}s,RPOP {t}l 2000,DEL {t}l {t}s"
    for line in ("MULTI", *lines.split(",")):
        talk.line(line)
    elements, position, members, popped, _ = talk.line("EXEC")
    assert (elements, position, popped) == (MANY, 2999, MANY[:999:-1])
    assert sorted(members) == sorted(MANY)


def test_many_short_ranges_in_one_entry_are_kept_packed() -> None:
    store = Store(reply_bytes_max=2**30)
    commands = [[b"SADD", b"k", *MANY[:1000]], *[[b"SMEMBERS", b"k"]] * 40]
    (replies,) = finish(store.applying(1, encode_batch(1, [exec_args([], commands)])))
    assert isinstance(replies[-1], ValueStream)
    assert held_bytes(replies[-1]) > held_bytes(replies[1]) > 0
    assert encoded(replies[-1].whole(), 3) == encoded(replies[1], 3)


def test_many_arguments_and_a_long_reply() -> None:
    args = [b"BITFIELD", b"k", *[b"INCRBY", b"u16", b"0", b"1"] * 300]
    replies = finish(Store(reply_bytes_max=2**30).applying(1, encode_batch(1, [args])))
    assert replies == [list(range(1, 301))]


def test_shapes_between_nodes() -> None:
    reply = [Members([b"a"]), Pairs([b"a", 1.5]), Rows([b"k", Members()])]
    packed = pack(reply)
    assert packed.hex() == "9392d4057ec4016193d40570c40161cb3ff800000000000093d40572c4016b91d4057e"
    assert encoded(unpack(packed), 3) == encoded(reply, 3)
    for wrong in ("d4057e", "92d4057001", "9201d4057e", "91d40578", "92d4057ed4057e"):
        with pytest.raises(FormatError):
            unpack(bytes.fromhex(wrong))


def test_a_range_of_members_is_removed_whatever_their_scores() -> None:
    talk = Talk()
    for key in "abc":
        talk.line(f"ZADD {key} 10 ant 20 bee 30 cat 40 dog")
    assert talk.line("ZRANGEBYLEX a [bee [cat") == [b"bee", b"cat"]
    assert talk.line("ZREMRANGEBYLEX a [bee [cat") == 2
    script = "return redis.call('zremrangebylex', 'b', '[bee', '[cat')"
    assert talk.ask("EVAL", script, 1, "b") == 2
    talk.line("MULTI")
    talk.line("ZREMRANGEBYLEX c [bee [cat")
    assert talk.line("EXEC") == [2]
    assert [talk.ask("ZCARD", key) for key in "abc"] == [2] * 3


def test_a_large_sorted_set_is_bisected_by_member() -> None:
    talk = Talk()
    talk.ask("ZADD", "z", *(part for number in range(100, 400) for part in (number, number)))
    assert talk.line("ZREVRANGEBYLEX z (203 [201") == [b"202", b"201"]
    assert talk.line("ZLEXCOUNT z (390 +") == 9
