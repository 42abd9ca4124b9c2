"""Makes random commands on lists, sets, sorted sets, streams and bits, valid and invalid."""

from __future__ import annotations

import random
from typing import Final

#: The arguments of each command, by family. A word in lower case is a key of `WORDS`, and any other
#: stands for itself. "a,b" is a and then b, "a|b" is one of them, and a final ?, * or + repeats.
FAMILIES: Final = {
    "lists": {
        "LINDEX": "key index",
        "LINSERT": "key BEFORE|AFTER item item",
        "LLEN": "key",
        "LMOVE": "key key end end",
        "LPOP": "key count?",
        "LPOS": "key item RANK,index|COUNT,count|MAXLEN,count*",
        "LPUSH": "key item+ item*",
        "LPUSHX": "key item+",
        "LRANGE": "key index index",
        "LREM": "key index item",
        "LSET": "key index item",
        "LTRIM": "key index index",
        "RPOP": "key count?",
        "RPOPLPUSH": "key key",
        "RPUSH": "key item+ item*",
        "RPUSHX": "key item+",
    },
    "sets": {
        "SADD": "key item+ item*",
        "SCARD": "key",
        "SDIFF": "key+",
        "SDIFFSTORE": "key key+",
        "SINTER": "key+",
        "SINTERSTORE": "key key+",
        "SISMEMBER": "key item",
        "SMEMBERS": "key",
        "SMISMEMBER": "key item+",
        "SMOVE": "key key item",
        "SPOP": "key count?",
        "SRANDMEMBER": "key few?",
        "SREM": "key item+",
        "SSCAN": "key 0 MATCH,pattern|COUNT,count*",
        "SUNION": "key+",
        "SUNIONSTORE": "key key+",
    },
    "bits": {
        "BITCOUNT": "key index,index|index,index,unit?",
        "BITFIELD": "key GET,type,field|SET,type,field,number|INCRBY,type,field,number"
        "|OVERFLOW,overflow+",
        "GETBIT": "key offset",
        "SETBIT": "key offset 0|1",
    },
    "keys": {"RENAME": "key key", "RENAMENX": "key key"},
}
#: Commands for any type, and those that put a key of another type in the way.
OTHERS: Final = {
    "APPEND": "key item",
    "DEL": "key",
    "EXISTS": "key+",
    "EXPIRE": "key 100000|-1",
    "GET": "key",
    "GETDEL": "key",
    "GETEX": "key PERSIST?",
    "GETRANGE": "key index index",
    "GETSET": "key item",
    "HDEL": "key item+",
    "HGET": "key item",
    "HGETALL": "key",
    "HINCRBY": "key item 1",
    "HLEN": "key",
    "HMGET": "key item+",
    "HSET": "key item,item+",
    "HSETNX": "key item item",
    "INCR": "key",
    "MGET": "key+",
    "MSETNX": "key,item+",
    "PERSIST": "key",
    "SET": "key item NX|XX|GET|KEEPTTL?",
    "SETNX": "key item",
    "SETRANGE": "key 2 item",
    "STRLEN": "key",
    "TYPE": "key",
}
_EXTREMES: Final = " 9223372036854775807 -9223372036854775807"
WORDS: Final = {
    "count": "0 1 1 2 2 3 5 20 -1",
    "end": "LEFT RIGHT left right",
    "few": "0 1 2 3 5 20 -1 -2 -7",
    "field": "0 1 7 8 13 64 #0 #1 #3",
    "index": "0 0 1 1 2 3 4 6 9 30 -1 -1 -1 -2 -2 -3 -5 -9 -30" + _EXTREMES,
    "item": "a a b b c d e f g ab 1 2 -7",
    "key": "k l m",
    "number": "0 1 -1 2 100 -100 127 128 -129 255 256 4611686018427387904" + _EXTREMES,
    "offset": "0 1 7 8 9 23 100",
    "overflow": "WRAP SAT FAIL sat",
    "pattern": "* a* ? [a-c] z",
    "type": "u1 i1 u2 i5 u8 i8 i16 u31 u63 i63 i64 u64 i0 I8 U8",
    "unit": "BIT BYTE bit",
}
_WRONG: Final = (b"", b"x", b"1.5", b"+1", b"01", b" 1", b"-", b"9223372036854775808", b"#-1")
_REPEATS: Final = {"?": (0, 1), "*": (0, 0, 1, 1, 2, 3), "+": (1, 1, 2, 3, 5, 18)}


def command(source: random.Random, name: str, grammar: str) -> list[bytes]:
    """Return a random command. One in eight has a wrong, a missing or a surplus argument."""
    words = [source.choice((name, name.lower(), name.title()))]
    for part in grammar.split():
        for _ in range(source.choice(_REPEATS.get(part[-1], (1,)))):
            for word in source.choice(part.rstrip("?*+").split("|")).split(","):
                words.append(source.choice(WORDS[word].split()) if word.islower() else word)
    args = [word.encode() for word in words]
    if source.random() < 1 / 8:
        at = source.randrange(1, len(args) + 1)
        args[at : at + source.randrange(2)] = [source.choice(_WRONG)] * source.randrange(2)
    return args


def random_sequence(seed: int, length: int = 60) -> list[list[bytes]]:
    """Return random commands, most of them of one family so that they meet each other's keys."""
    source = random.Random(seed)
    everything = [row for rows in (*FAMILIES.values(), OTHERS) for row in rows.items()]
    own = list(list(FAMILIES.values())[seed % len(FAMILIES)].items())
    own += [row for row in own if row[0].endswith(("ADD", "PUSH"))] * 3
    share = 0.85 if len(own) > 2 else 0.2
    return [
        command(source, *source.choice(own if source.random() < share else everything))
        for _ in range(length)
    ]
