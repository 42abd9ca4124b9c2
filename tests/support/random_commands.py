"""Makes random commands on lists, sets, sorted sets, streams and bits, valid and invalid."""

import random
from typing import Final

_INPUTS: Final = "1,key|2,key,key|3,key,key,key|2,key,key,WEIGHTS,score,score|few,key,key"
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
    "sorted sets": {
        "ZADD": "key NX|XX|GT|LT|CH|INCR? score,item+",
        "ZCARD": "key",
        "ZCOUNT": "key bound bound",
        "ZINCRBY": "key score item",
        "ZMSCORE": "key item+",
        "ZPOPMAX": "key count?",
        "ZPOPMIN": "key count?",
        "ZRANGE": "key index,index|bound,bound,BYSCORE REV|WITHSCORES|LIMIT,few,few*",
        "ZRANGEBYSCORE": "key bound bound WITHSCORES|LIMIT,few,few*",
        "ZRANK": "key item",
        "ZREM": "key item+",
        "ZREMRANGEBYRANK": "key index index",
        "ZREMRANGEBYSCORE": "key bound bound",
        "ZREVRANGE": "key index index WITHSCORES|REV|LIMIT,few,few?",
        "ZREVRANGEBYSCORE": "key bound bound WITHSCORES|LIMIT,few,few*",
        "ZREVRANK": "key item",
        "ZSCAN": "key 0 MATCH,pattern|COUNT,count*",
        "ZSCORE": "key item",
    },
    "several sorted sets": {
        "SADD": "key item+",
        "ZADD": "key score,item score,item?",
        "ZDIFF": f"{_INPUTS} WITHSCORES?",
        "ZDIFFSTORE": f"key {_INPUTS}",
        "ZINTER": f"{_INPUTS} AGGREGATE,aggregate|WITHSCORES*",
        "ZINTERCARD": f"{_INPUTS} LIMIT,few?",
        "ZINTERSTORE": f"key {_INPUTS} AGGREGATE,aggregate?",
        "ZRANGESTORE": "key key index,index|bound,bound,BYSCORE REV|WITHSCORES|LIMIT,few,few?",
        "ZUNION": f"{_INPUTS} AGGREGATE,aggregate|WITHSCORES*",
        "ZUNIONSTORE": f"key {_INPUTS} AGGREGATE,aggregate?",
    },
    "options of ZADD": {
        "ZADD": "key NX|XX|GT|LT|CH|INCR* score,item score,item?",
        "ZRANGE": "key 0 -1 WITHSCORES",
        "ZREM": "key item",
    },
    "sorted sets by member": {
        "ZADD": "EQUAL 0,item,0,item,0,item|0,item,0,item|count,item",
        "ZLEXCOUNT": "EQUAL edge edge",
        "ZRANGE": "EQUAL edge edge BYLEX REV|WITHSCORES|BYSCORE|LIMIT,few,few*",
        "ZRANGEBYLEX": "EQUAL edge edge LIMIT,few,few?",
        "ZREMRANGEBYLEX": "EQUAL edge edge",
        "ZREVRANGEBYLEX": "EQUAL edge edge LIMIT,few,few?",
    },
    # The id * depends on the clock, and Redis trims less for ~. Neither is compared.
    "streams": {
        "XADD": "key NOMKSTREAM|MAXLEN,count|MINID,=,id|LIMIT,count? id|next|next item,item+",
        "XDEL": "key id+",
        "XLEN": "key",
        "XRANGE": "key id|span id|span COUNT,few?",
        "XREAD": "COUNT,few|NOACK? STREAMS key,id|key,$|key,key,0,id|key,key,key,0,0,0",
        "XREVRANGE": "key id|span id|span COUNT,few?",
        "XTRIM": "key MAXLEN,count|MAXLEN,=,count|MINID,id|LIMIT,count+",
    },
    # Nothing is idle for an hour.
    "consumer groups": {
        "XACK": "stream group id|entry|entry+",
        "XADD": "stream MAXLEN,count? 1-* item item",
        "XAUTOCLAIM": "stream group consumer idle id|span COUNT,few|JUSTID*",
        "XCLAIM": "stream group consumer idle entry+ FORCE|JUSTID|RETRYCOUNT,few|LASTID,entry"
        "|IDLE,few|TIME,-1*",
        "XDEL": "stream entry",
        "XGROUP": "CREATE,stream,group,0,MKSTREAM|CREATE,stream,group,0,MKSTREAM|CREATE,key,group,$"
        "|CREATE,stream,group,id,ENTRIESREAD,few|SETID,stream,group,id|SETID,stream,group,$"
        "|DESTROY,key,group|CREATECONSUMER,stream,group,consumer|DELCONSUMER,stream,group,consumer",
        "XINFO": "STREAM,key|GROUPS,stream|CONSUMERS,stream,group",
        "XPENDING": "stream group span,span,few|-,+,9|-,+,9,consumer|IDLE,idle,-,+,few?",
        "XREADGROUP": "GROUP group consumer COUNT,few|COUNT,2|NOACK? STREAMS "
        "stream,>|stream,>|stream,>|stream,0|stream,id|key,key,>,0|stream,$",
    },
    "bits": {
        "BITCOUNT": "key index,index|index,index,unit?",
        "BITFIELD": "key GET,type,field|SET,type,field,number|INCRBY,type,field,amount"
        "|OVERFLOW,overflow+",
        "BITFIELD_RO": "key GET,type,field|GET,type,field|OVERFLOW,overflow|SET,type,field,1*",
        "GETBIT": "key offset",
        "SETBIT": "key offset 0|1",
    },
    # A shard never waits, and neither does Redis in a transaction.
    "blocking": {
        "BLMOVE": "key key end end timeout",
        "BLPOP": "key+ timeout",
        "BRPOP": "key+ timeout",
        "BRPOPLPUSH": "key key timeout",
        "BZPOPMAX": "key+ timeout",
        "BZPOPMIN": "key+ timeout",
        "RPUSH": "key item item?",
        "ZADD": "key score item",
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
_TOP: Final = str(2**64 - 1)
WORDS: Final = {
    "bound": "-inf -inf +inf inf (-inf (inf 0 -0 (0 1 (1 2 (2 2.5 -1 0.1 1e400 0x2 ( nan ((1",
    "edge": "- - + + [a (a [b (c [d (f [ ( [1 a",
    "id": f"0 0-0 0-1 1 1-0 1-1 1-2 2 2-1 3-0 3-{_TOP} 4 5-1 7 + > 1- 1-1-1 {2**64}",
    "next": f"0-* 1-* 1-* 2-* 4-* 4-* 5-* 5-* 5-* 5-* 5-* 5-* {_TOP}-{_TOP}",
    "score": "0 -0 -0.0 1 1 1 2 2 2.5 -1 0.1 .5 5. 3e0 inf -inf +Infinity 1e308 -1e308 5e-324 "
    "0x1p1 1798293600123456789 1e400 1e-400 nan 1_0",
    "span": f"- - + + (0-0 (1 (1-1 (3 (- (+ ({_TOP}-{_TOP} (",
    "aggregate": "SUM MIN MAX max avg",
    "amount": "0 1 -1 2 100 -100 127 128 -129 255 256 4611686018427387904" + _EXTREMES,
    "consumer": "ann bob",
    "entry": "1-0 1-1 1-2 1-3 1-4 1-6",
    "group": "g g g g h",
    "idle": "0 0 0 -1 3600000",
    "stream": "k k k k k k l",
    "count": "0 1 1 2 2 3 5 20 -1",
    "end": "LEFT RIGHT left right",
    "few": "0 1 2 3 5 20 -1 -2 -7",
    "field": "0 1 7 8 13 64 #0 #1 #3",
    "index": "0 0 1 1 2 3 4 6 9 30 -1 -1 -1 -2 -2 -3 -5 -9 -30" + _EXTREMES,
    "item": "a a b b c d e f g ab 1 2 -7",
    "key": "k l m",
    # Redis overflows when it checks a value near -2^63, and saturates that to the maximum.
    "number": "0 1 -1 2 100 -100 127 128 -129 255 256 -4611686018427387904 9223372036854775807",
    "offset": "0 1 7 8 9 23 100",
    "overflow": "WRAP SAT FAIL sat",
    "pattern": "* a* ? [a-c] z",
    "timeout": "0 0 1 1 0.5 1e2 -1",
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
    own += [row for row in own if row[0].endswith(("ADD", "PUSH", "GROUP"))] * 3
    share = 0.85 if len(own) > 2 else 0.2
    return [
        command(source, *source.choice(own if source.random() < share else everything))
        for _ in range(length)
    ]
