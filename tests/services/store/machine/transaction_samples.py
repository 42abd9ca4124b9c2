"""The commands that tests/vectors/transactions.json records, as today's code encodes them."""

import hashlib

import msgspec

from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.groups import request_ids
from ringleader.services.store.machine import conditions, scripts
from ringleader.services.store.machine import two_phase as txn
from ringleader.services.store.machine.internal import Watch, exec_args

TIME_MS = 1000
#: Nodes compare these errors.
TEXTS = [it.text for it in (txn.LOCKED, txn.PAUSED, txn.ABANDONED, txn.WATCH_FAILED)]


def id_of(number: int) -> bytes:
    return request_ids.REQUEST_ID.pack(1, 7, number, 1, 0, False)


def prepare(number: int, watches: list[Watch], *commands: list[bytes]) -> list[bytes]:
    participants = txn.pack_participants([(0, id_of(number)), (258, id_of(99))])
    age = txn.age_of(TIME_MS, "eu-1", number)
    return txn.prepare_args(
        id_of(number), age, participants, finish(txn.encoding_part(watches, commands))
    )


def commands() -> dict[str, list[bytes]]:
    """Return a log's commands by name. At its end, a shard has a prepare, a commit and a pause."""
    all_met: list[Watch] = [
        (b"w", 1),
        (b"none", conditions.IS_MISSING),
        (b"q", conditions.IS_LIST_OR_MISSING),
        (b"q", conditions.ends_with(b"a", left=True)),
        (b"q", conditions.ends_with(b"b", left=False)),
    ]
    return {
        "session": [request_ids.OPEN, request_ids.NONCE.pack(7)],
        "list": [b"RPUSH", b"q", b"a", b"b"],
        "watch": [b"WATCH", b"w"],
        "dry run": scripts.try_args(
            [[b"RPUSH", b"q", b"c"], [b"LRANGE", b"q", b"0", b"-1"]], [b"q"]
        ),
        "exec with conditions": exec_args(all_met, [[b"LLEN", b"q"]]),
        "prepare": prepare(1, all_met, [b"LIST.UNPOP", b"q", b"RIGHT", b"c"], [b"INCR", b"n"]),
        "locked": [b"INCR", b"n"],
        "query": txn.query_args(id_of(1)),
        "commit": txn.commit_args(id_of(1)),
        "forget": txn.forget_args([id_of(1), id_of(50)]),
        "unmet condition": prepare(2, [(b"q", conditions.IS_MISSING)], [b"SET", b"q", b"1"]),
        "refused prepare": txn.refused(prepare(3, [], [b"INCR", b"n"]), txn.LOCKED),
        "prepare to abort": prepare(4, [], [b"INCR", b"n"]),
        "abort": txn.abort_args(id_of(4)),
        "query of an unknown": txn.query_args(id_of(5)),
        "late prepare": prepare(5, [], [b"INCR", b"n"]),
        "prepare to remember": prepare(6, [], [b"INCR", b"n"]),
        "answered commit": txn.commit_args(id_of(6), is_answered=True),
        "prepare to keep": prepare(7, [], [b"INCR", b"n"]),
        "pause": txn.pause_args(b"first"),
        "second pause": txn.pause_args(b"second"),
        "resume": txn.resume_args(b"first"),
        "paused prepare": prepare(8, [], [b"INCR", b"m"]),
    }


def timed_commands() -> dict[str, list[bytes]]:
    """Return the commands of level 6 by name. At their end, a transaction waits for its time."""

    def prepare_at(number: int, time_ms: int | None, agrees: bool, *args: bytes) -> list[bytes]:
        part = finish(txn.encoding_part([], [[*args]], agrees_on_time=agrees))
        part = txn.before_time(part) if time_ms is None else txn.with_time(part, time_ms)
        return [*prepare(number, [])[:4], *part]

    return {
        "session": [request_ids.OPEN, request_ids.NONCE.pack(7)],
        "prepare without a need for the time": prepare_at(1, None, True, b"INCR", b"n"),
        "prepare that uses the time": prepare_at(2, None, True, b"PSETEX", b"e", b"50", b"v"),
        "its time": prepare_at(2, 1010, True, b"PSETEX", b"e", b"50", b"v"),
        "commit": txn.commit_args(id_of(2), is_answered=True),
        "watch of a script": [scripts.WATCH, b"s"],
        "dry run": scripts.try_args([[b"PTTL", b"e"]], [b"e"], 1005),
        "prepare of a script": prepare_at(3, 1005, False, b"XADD", b"s", b"*", b"f", b"v"),
        "time without locks": prepare_at(4, 1010, True, b"PTTL", b"e"),
        "prepare to query": prepare_at(5, None, True, b"PTTL", b"e"),
        "query": txn.query_args(id_of(5)),
        "time after the query": prepare_at(5, 1010, True, b"PTTL", b"e"),
        "prepare of a key with an expiry": prepare_at(6, None, True, b"PTTL", b"e"),
    }


def long_prepare_digest() -> str:
    """Return the SHA-256 of a prepare whose commands are in pieces, wherever those are cut."""
    args = prepare(9, [], *[[b"SET", b"k", bytes(2**16)]] * 64)
    assert args[txn.PREPARE_ARGS - 1] == txn.IN_PIECES
    whole = [*args[: txn.PREPARE_ARGS], b"".join(args[txn.PREPARE_ARGS :])]
    return hashlib.sha256(msgspec.msgpack.encode(whole)).hexdigest()
