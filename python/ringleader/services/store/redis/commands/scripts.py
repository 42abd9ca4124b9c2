"""Serves EVAL, EVALSHA and SCRIPT for the scripts of redis-py's `Lock` and django-redis's `incr`.

A Lua script would have to be replicated and bounded in time. Clients mostly need scripts for a
lock that only its owner can release. So a few scripts are recognised by their
SHA1, and mapped to commands of the store. They need not be loaded first.
"""

from __future__ import annotations

import hashlib
from typing import Final

from ringleader.runtime.base.replies import OK, CommandError, Reply, ReplyError
from ringleader.runtime.groups.routing import MappedWaiter, ReplyWaiter
from ringleader.services.store.machine.commands import INTERNAL, KNOWN, DataCommand
from ringleader.services.store.redis.commands.connection import integer
from ringleader.services.store.redis.dispatch import LocalCommand, Subcommands
from ringleader.services.store.redis.session import RedisSession

#: SHA1 -> the equivalent command, and the number of the script's arguments after its key.
SCRIPTS: Final[dict[bytes, tuple[DataCommand, int]]] = {
    b"c3f8721cbb97f72bc19e972846bd7aaf91901658": (INTERNAL[b"LOCK.RELEASE"], 1),
    b"a4e8783852e6b949f9ef3a97212805108459a890": (INTERNAL[b"LOCK.EXTEND"], 3),
    b"1cac51482acf5858da00f6d685d68f886cd6b6b2": (INTERNAL[b"LOCK.REACQUIRE"], 2),
    # Since redis-py 8.2:
    b"f335028e570b0f7f958d558097d9857b8dd9b09b": (INTERNAL[b"LOCK.EXTEND"], 3),
    b"86adac77e1e4eac7090cbbe12386ad98a2b4124c": (INTERNAL[b"LOCK.REACQUIRE"], 2),
    # django-redis, without and with `ignore_key_check`:
    b"f4a7da3e5d8ea3b46642af08427151cae0190400": (INTERNAL[b"INCRBY.EXISTING"], 1),
    b"4d15273b16b10c15e1d9202cbe93c959ab7d250b": (KNOWN[b"INCRBY"], 1),
}
#: Scripts that keep the lock unchanged if the new time is not positive. The others delete it.
_KEEP_LOCK: Final = (
    b"f335028e570b0f7f958d558097d9857b8dd9b09b",
    b"86adac77e1e4eac7090cbbe12386ad98a2b4124c",
)
_UNSUPPORTED: Final = (
    "ERR scripts are not supported, except those of redis-py's Lock and django-redis's incr, "
    "which are recognised by their SHA1"
)
#: django-redis takes any ResponseError for an overflow. It falls back to GET and SET, and loses
#: counts. redis-py raises a ConnectionError for NOAUTH, which gets through. Other scripts must
#: not get this code: after it redis-py repeats a whole pipeline, even what took effect.
_NO_COUNTER: Final = "NOAUTH not a matter of passwords: this script for a counter "
_COUNTER: Final = b"'INCRBY', KEYS[1], ARGV[1]"
#: The feature level of INCRBY.EXISTING, LOCK.SHORTEN and LOCK.OWNED.
_LEVEL: Final = 3
_NOSCRIPT: Final = "NOSCRIPT No matching script. Please use EVAL."


def sha1_of(script: bytes) -> bytes:
    """Return a script's SHA1 in hexadecimal, by which EVALSHA names it."""
    return hashlib.sha1(script, usedforsecurity=False).hexdigest().encode()


def eval_keys(args: list[bytes]) -> list[bytes]:
    """Return the keys among the arguments of an EVAL or EVALSHA.

    Raises:
        CommandError: their number is wrong.
    """
    count = integer(args[2])
    if count > len(args) - 3:
        raise CommandError("ERR Number of keys can't be greater than number of args")
    if count < 0:
        raise CommandError("ERR Number of keys can't be negative")
    return args[3 : 3 + count]


def _is_counter(script: bytes) -> bool:
    """Return whether a script is a variant of django-redis's counter that calls nothing else."""
    return _COUNTER in script and script.count(b"call(") == 1 + script.count(b"'EXISTS'")


def _counted(reply: Reply) -> Reply:
    """Return the reply to django-redis's `incr` script. Errors that are not about the key's value
    are reworded, so that django-redis does not fall back to another way of counting."""
    if isinstance(reply, ReplyError) and not reply.text.startswith(("ERR ", "WRONGTYPE ")):
        return ReplyError(f"{_NO_COUNTER}failed: {reply.text}")
    return reply


def translate(args: list[bytes], level: int) -> tuple[DataCommand, list[bytes]]:
    """Return the store command, with its arguments, that does the work of an EVAL or EVALSHA.

    Raises:
        CommandError: the script is unknown, or its arguments are wrong.
    """
    by_text = args[0].upper() == b"EVAL"
    sha1 = sha1_of(args[1]) if by_text else args[1].lower()
    known = SCRIPTS.get(sha1)
    if known is None:
        if by_text and _is_counter(args[1]):
            raise CommandError(_NO_COUNTER + "is not supported")
        raise CommandError(_UNSUPPORTED if by_text else _NOSCRIPT)
    keys = eval_keys(args)
    command, count = known
    if len(keys) != 1 or len(args) - 4 < count:
        raise CommandError(f"ERR this script takes 1 key and {count} arguments")
    if command.name == b"INCRBY.EXISTING" and level < _LEVEL:
        raise CommandError(f"{_NO_COUNTER}needs level {_LEVEL}: see `ringleader cluster upgrade`")
    if sha1 in _KEEP_LOCK and (span_ms := integer(args[5])) <= 0:
        if span_ms < 0 and args[6 : 4 + count] == [b"0"]:  # LOCK.EXTEND could delete the lock
            if level < _LEVEL:
                raise CommandError("ERR cannot extend a lock by a negative time; use replace_ttl")
            return INTERNAL[b"LOCK.SHORTEN"], [b"LOCK.SHORTEN", *args[3:6]]
        if command.name == b"LOCK.REACQUIRE" and level >= _LEVEL:
            return INTERNAL[b"LOCK.OWNED"], [b"LOCK.OWNED", *args[3:5]]
        command = INTERNAL[b"LOCK.EXTEND"]  # by 0 ms
        return command, [command.name, *args[3:5], b"0", b"0"]
    return command, [command.name, *args[3 : 4 + count]]


def eval_(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run EVAL or EVALSHA by executing the store command that stands for a known script."""
    command, translated = translate(args, session.state.cluster.level.active)
    if command.name.startswith(b"INCRBY"):
        mapped = MappedWaiter(waiter, _counted)
        return mapped.answer(session.route(command, translated, mapped))
    return session.route(command, translated, waiter)


def script_load(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run SCRIPT LOAD: return the SHA1 of a known script, and refuse any other."""
    sha1 = sha1_of(args[2])
    if sha1 not in SCRIPTS:
        raise CommandError(_UNSUPPORTED)
    return sha1


def script_exists(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run SCRIPT EXISTS: return 1 for each SHA1 of a known script, and 0 for any other."""
    return [int(sha1.lower() in SCRIPTS) for sha1 in args[2:]]


def script_flush(session: RedisSession, args: list[bytes], waiter: ReplyWaiter) -> Reply:
    """Run SCRIPT FLUSH, which does nothing because the known scripts are built in."""
    if len(args) > 3 or (len(args) == 3 and args[2].upper() not in (b"ASYNC", b"SYNC")):
        raise CommandError("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    return OK


_SCRIPT: Final = Subcommands(
    "SCRIPT",
    {
        "LOAD": (3, script_load),
        "EXISTS": (-3, script_exists),
        "FLUSH": (-2, script_flush),
    },
    (
        "EXISTS <sha1> [<sha1> ...]",
        "    Return which of the scripts are known.",
        "FLUSH [ASYNC|SYNC]",
        "    Does nothing: the known scripts stay.",
        "LOAD <script>",
        "    Return the SHA1 of a known script.",
    ),
)

COMMANDS: Final = (
    LocalCommand("EVAL", -3, eval_, "movablekeys", translate=translate),
    LocalCommand("EVALSHA", -3, eval_, "movablekeys", translate=translate),
    LocalCommand("SCRIPT", -2, _SCRIPT.run, ""),
)
