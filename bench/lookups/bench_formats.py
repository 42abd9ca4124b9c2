"""The formats of other systems: ketama, Redis Cluster's slots, Cassandra's tokens.

No peer here takes a whole column. Each format is therefore compared twice: call for call, and with
our one call beside the peer's many, which the peer's name then says.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache
from typing import Any

import numpy as np
import pytest

from bench.lookups import rings
from bench.lookups.loops import FOR_EACH_KEY
from bench.support import peers
from bench.support.cases import names, scaled, texts, user_keys
from bench.support.harness import Absent, AtMost, Case, Compare, Contestant
from ringleader.hashing import cassandra_token_column
from ringleader.placement import EnvoyRing, KetamaRing, NginxRing, RedisSlots, TokenRing

KEYS = scaled(1_000_000, 2_000)
CALLS = scaled(50_000, 200)
NODES = scaled(1_000, 20)


@cache
def ketama() -> KetamaRing:
    return KetamaRing(names(NODES), flavor="libketama")


@cache
def their_ketama() -> Any:
    return rings.UhashringKetama().build(names(NODES))


@cache
def encoded(count: int) -> list[bytes]:
    return [text.encode() for text in texts(count)]


def mapped(function: Callable[[Any], Any], keys: Sequence[Any]) -> Callable[[], list[Any]]:
    """A lap that calls a function for every key, with as little around it as Python allows."""
    return lambda: list(map(function, keys))


def one_by_one(name: str, function: Callable[[Any], Any], keys: Sequence[Any]) -> Contestant:
    kind = "ours" if name == "ringleader" else "peer"
    return Contestant(name, mapped(function, keys), len(keys), kind)


def bare_calls(keys: Sequence[Any]) -> Contestant:
    return Contestant("an empty call", lambda: list(map(len, keys)), len(keys), "floor")


def peer(name: str, needs: str, make: Callable[[], Contestant]) -> Contestant | Absent:
    if reason := peers.missing(needs):
        return Absent(name, reason)
    return make()


def for_each_key(entry: Contestant | Absent) -> Contestant | Absent:
    """Name a peer that has no call for many keys, in a case where ours has one."""
    return replace(entry, name=f"{entry.name}, {FOR_EACH_KEY}")


def uhashring(keys: list[str]) -> Contestant | Absent:
    rival = rings.UhashringKetama()

    def make() -> Contestant:
        ring = their_ketama()
        some = keys[:1000]
        assert list(map(ring.get_node, some)) == [ketama()[key] for key in some]
        return one_by_one(rival.name, ring.get_node, keys)

    return peer(rival.name, "uhashring", make)


def test_ketama_bulk(compare: Compare) -> None:
    ring, keys = ketama(), texts(KEYS)
    out = np.empty(KEYS, np.uint32)
    compare(
        Case(
            f"`KetamaRing`: look up a list of {KEYS:,} strings, {NODES:,} nodes",
            "key",
            [
                Contestant("ringleader", lambda: ring.lookup(keys, out), KEYS, "ours"),
                for_each_key(uhashring(keys[:CALLS])),
            ],
            [AtMost(90)],
        )
    )


def test_ketama_scalar(compare: Compare) -> None:
    keys = user_keys(CALLS)
    compare(
        Case(
            f"`KetamaRing`: look up one key, {NODES:,} nodes",
            "call",
            [one_by_one("ringleader", ketama().get_node, keys), uhashring(keys), bare_calls(keys)],
            [AtMost(200)],
        )
    )


def redis_py(keys: list[bytes]) -> Contestant | Absent:
    def make() -> Contestant:
        from redis.crc import key_slot

        assert list(map(key_slot, keys[:1000])) == RedisSlots.slots(keys[:1000]).tolist()
        return one_by_one("redis-py", key_slot, keys)

    return peer("redis-py", "redis-py", make)


def test_slots_bulk(compare: Compare) -> None:
    keys = texts(KEYS)
    out = np.empty(KEYS, np.uint16)
    compare(
        Case(
            f"`RedisSlots`: find the slots of a list of {KEYS:,} strings",
            "key",
            [
                Contestant("ringleader", lambda: RedisSlots.slots(keys, out=out), KEYS, "ours"),
                for_each_key(redis_py(encoded(KEYS)[:CALLS])),
            ],
            [AtMost(12)],
        )
    )


def test_slots_scalar(compare: Compare) -> None:
    keys = user_keys(CALLS)
    compare(
        Case(
            "`RedisSlots`: find the slot of one key",
            "call",
            [
                one_by_one("ringleader", RedisSlots.slot, keys),
                redis_py([key.encode() for key in keys]),
                bare_calls(keys),
            ],
            [AtMost(60)],
        )
    )


def test_slots_lookup(compare: Compare) -> None:
    table, keys = RedisSlots(names(100)), texts(KEYS)
    out = np.empty(KEYS, np.uint32)
    run = Contestant("ringleader", lambda: table.lookup(keys, out), KEYS, "ours")
    compare(Case(f"RedisSlots.lookup, {KEYS:,} list[str], 100 nodes", "key", [run]))


def cmurmur3(keys: list[bytes]) -> Contestant | Absent:
    def make() -> Contestant:
        from cassandra.cmurmur3 import murmur3

        assert list(map(murmur3, keys[:1000])) == cassandra_token_column(keys[:1000]).tolist()
        return one_by_one("cassandra-driver", murmur3, keys)

    return peer("cassandra-driver", "cassandra-driver", make)


def test_tokens_bulk(compare: Compare) -> None:
    keys = encoded(KEYS)
    out = np.empty(KEYS, np.int64)
    compare(
        Case(
            f"`TokenRing`: find the tokens of a list of {KEYS:,} keys",
            "key",
            [
                Contestant(
                    "ringleader", lambda: TokenRing.token_column(keys, out=out), KEYS, "ours"
                ),
                for_each_key(cmurmur3(keys[:CALLS])),
            ],
            [AtMost(15)],
        )
    )


def test_tokens_scalar(compare: Compare) -> None:
    keys = [key.encode() for key in user_keys(CALLS)]
    compare(
        Case(
            "`TokenRing`: find the token of one key",
            "call",
            [one_by_one("ringleader", TokenRing.token, keys), cmurmur3(keys), bare_calls(keys)],
            [AtMost(60)],
        )
    )


@pytest.mark.parametrize("make", [KetamaRing, NginxRing, EnvoyRing, TokenRing, RedisSlots])
def test_build(compare: Compare, make: Any) -> None:
    servers = names(NODES)
    keys = texts(100)
    settings = {"flavor": "libketama"} if make is KetamaRing else {}

    def answers() -> Any:
        return make(servers, **settings).lookup(keys)

    run = Contestant("ringleader", lambda: make(servers, **settings), 1, "ours", answers=answers)
    compare(Case(f"{make.__name__} of {NODES:,} nodes, built", "ring", [run]))
