"""Decides whether a user may run a command on its keys, channels and database.

A client's node checks each command. A script runs on its shard's leader, so it takes the user's
rights along (`Rights.encoded`), and the leader checks each call.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from typing import Final, NamedTuple, final

import msgspec

from ringleader.limits import USERS_MAX
from ringleader.runtime.base.replies import CommandError
from ringleader.runtime.base.users import User, rule_error
from ringleader.services.store.machine.arguments import shown
from ringleader.services.store.machine.categories import CATEGORIES, NAMES, name_of
from ringleader.services.store.machine.commands import DataCommand, keys_of
from ringleader.services.store.machine.globs import matcher
from ringleader.services.store.machine.missing import missing_error

#: What a command needs for a key. With `_EITHER`, it tells only a key's type or size.
_EITHER, _READ, _WRITE, _BOTH = range(4)
#: The needs for the first key and for the others, where they do not follow from "read" or "write".
_NEEDS: Final = {
    name: needs
    for needs, names in {
        (_EITHER, _EITHER): "exists hexists hlen hstrlen llen memory|usage object|encoding "
        "object|freq object|idletime object|refcount scard sismember strlen touch type watch xlen "
        "zcard",
        (_BOTH, _BOTH): "bitfield blpop brpop bzpopmax bzpopmin decr decrby delifeq getdel getex "
        "getset hincrby hincrbyfloat incr incrby incrbyfloat lpop rpop setbit spop xautoclaim "
        "xclaim xreadgroup zincrby zpopmax zpopmin",
        (_BOTH, _WRITE): "blmove brpoplpush lmove rename renamenx rpoplpush smove",
        (_WRITE, _READ): "sdiffstore sinterstore sunionstore",
        (_BOTH, _READ): "pfmerge",
    }.items()
    for name in names.split()
}
_SCRIPTS: Final = {"eval": _BOTH, "evalsha": _BOTH, "eval_ro": _READ, "evalsha_ro": _READ}
#: Every client may run these, or it could never become another user.
_ALWAYS: Final = frozenset(("auth", "hello", "quit", "reset"))
#: The channels of Sentinel's events to which its clients subscribe, and node-redis's patterns for
#: them. Only the node publishes there, and every user may subscribe.
SENTINEL_EVENTS: Final = frozenset(
    b"+switch-master +sdown -sdown +odown -odown +slave +sentinel +reset-master +elected-leader "
    b"+role-change +convert-to-slave +slave-reconf-done +replica-reconf-done switch-master "
    b"[-+]sdown [-+]odown".split()
)
_SPECIAL: Final = frozenset(b"*?[\\")


class Refusal(NamedTuple):
    """What a user may not use: a "command", "key", "channel" or "database", and which one."""

    reason: str
    subject: bytes

    def text(self, user: str) -> str:
        """Return Redis's explanation of the refusal."""
        verb = "run" if self.reason == "command" else "access"
        return f"User {user} has no permissions to {verb} the '{shown(self.subject)}' {self.reason}"


@final
class _Patterns:
    """Matches names against glob patterns. Those like `prefix*` cost one call together."""

    __slots__ = ("_globs", "_prefixes", "is_all")

    def __init__(self, patterns: Iterable[str]) -> None:
        encoded = [each.encode() for each in patterns]
        simple = [it for it in encoded if it.endswith(b"*") and _SPECIAL.isdisjoint(it[:-1])]
        self.is_all = b"*" in simple
        self._prefixes = tuple(each[:-1] for each in simple)
        self._globs = [matcher(each) for each in encoded if each not in simple]

    def matches(self, name: bytes) -> bool:
        """Return whether any pattern matches the whole name."""
        return name.startswith(self._prefixes) or any(glob(name) for glob in self._globs)


@final
class Rights:
    """The rights of one user in the store, in the form in which they are checked.

    Attributes:
        encoded: the bytes from which `decoded` makes the same rights on another node.
    """

    __slots__ = ("_channels", "_commands", "_keys", "_user", "encoded", "name")

    def __init__(self, name: str, user: User) -> None:
        self.name = name
        self.encoded = msgspec.msgpack.encode((name, user))
        self._user = user
        #: The verdict on each command that was asked for.
        self._commands: dict[str, bool] = dict.fromkeys(_ALWAYS, True)
        self._channels = _Patterns(user.channels)
        read, write = (
            {each.partition("~")[2] for each in user.keys if each.startswith(("~", access))}
            for access in ("%R", "%W")
        )
        #: The keys for each need. As in Redis, one pattern must meet a need by itself.
        self._keys = [_Patterns(sorted(it)) for it in (read | write, read, write, read & write)]

    def may_run(self, name: str) -> bool:
        """Return whether the user may run the command with this name (`categories.name_of`)."""
        verdict = self._commands.get(name)
        if verdict is None:
            kinds = (f"@{each}" for each in CATEGORIES.get(name, ()))
            names = {name, name.partition("|")[0], "@all", *kinds}
            signs = [rule[0] for rule in self._user.commands if rule[1:] in names]
            verdict = self._commands[name] = signs[-1:] == ["+"]
        return verdict

    def may_read(self, key: bytes) -> bool:
        """Return whether the user's patterns let it read a key."""
        return self._keys[_READ].matches(key)

    def may_use(self, database: int) -> bool:
        """Return whether the user may use a database."""
        return self._user.databases is None or database in self._user.databases

    def may_subscribe(self, name: bytes, is_pattern: bool) -> bool:
        """Return whether the user may use a channel. A pattern must be one of the user's own."""
        if name in SENTINEL_EVENTS:
            return True
        if is_pattern and not self._channels.is_all:
            return any(name == each.encode() for each in self._user.channels)
        return self._channels.matches(name)

    def refusal(
        self, command: DataCommand | None, args: list[bytes], database: int | None = None
    ) -> Refusal | None:
        """Return why the user may not run a command whose arity is right, or None if it may.

        Args:
            command: the data command that tells where the keys are, if there is one.
            database: the database that the command uses, if it uses one.

        Raises:
            CommandError: the arguments are so wrong that the keys are unknown.
        """
        name = name_of(args)
        if not self.may_run(name):
            return Refusal("command", name.encode())
        if database is not None and not self.may_use(database):
            return Refusal("database", b"%d" % database)
        if command is not None:
            need = _WRITE if command.is_write else _READ
            if name == "set" and len(args) > 3 and b"GET" in map(bytes.upper, args[3:]):
                need = _BOTH
            return self._key_refusal(keys_of(command, args), *_NEEDS.get(name, (need, need)))
        if name in _SCRIPTS:  # its calls are checked too, so a wrong count gains nothing
            count = int(args[2]) if args[2].isdigit() and len(args[2]) < 10 else 0
            return self._key_refusal(args[3 : 3 + count], _SCRIPTS[name], _SCRIPTS[name])
        return self._local_refusal(name, args)

    def _key_refusal(self, keys: list[bytes], first: int, others: int) -> Refusal | None:
        """Return the refusal of the first key for which the user lacks what the command needs."""
        patterns = self._keys[first]
        for key in () if self._keys[_BOTH].is_all else keys:
            if not patterns.matches(key):
                return Refusal("key", key)
            patterns = self._keys[others]
        return None

    def _local_refusal(self, name: str, args: list[bytes]) -> Refusal | None:
        """Return the refusal of a command without keys that names channels or other databases."""
        match name:
            case "publish" | "subscribe" | "psubscribe":
                for channel in args[1:2] if name == "publish" else args[1:]:
                    if not self.may_subscribe(channel, name == "psubscribe"):
                        return Refusal("channel", channel)
            case "select" if args[1].isdigit() and len(args[1]) < 3:
                return None if self.may_use(int(args[1])) else Refusal("database", args[1])
            case "cluster|countkeysinslot" | "cluster|getkeysinslot" if not self.may_use(0):
                return Refusal("database", b"0")
            case "flushall" | "cluster|backup" if self._user.databases is not None:
                return Refusal("database", b"*")
            case "cluster|backup" if not self._keys[_READ].is_all:
                return Refusal("key", b"*")
        return None


def rights_of(name: str, user: User) -> Rights | None:
    """Return a user's rights in the store, or None if nothing there is forbidden to it.

    A change of passwords leaves the result the same object.
    """
    rules = (user.commands, user.keys, user.channels, user.databases)
    return None if rules == (("+@all",), ("~*",), ("*",), None) else _rights(name, *rules)


@lru_cache(2 * USERS_MAX)
def _rights(
    name: str,
    commands: tuple[str, ...],
    keys: tuple[str, ...],
    channels: tuple[str, ...],
    databases: tuple[int, ...] | None,
) -> Rights:
    return Rights(name, User(commands=commands, keys=keys, channels=channels, databases=databases))


@lru_cache(USERS_MAX)
def decoded(data: bytes) -> Rights:
    """Return the rights that another node has sent with a script.

    Raises:
        CommandError: the bytes are malformed.
    """
    try:
        return Rights(*msgspec.msgpack.decode(data, type=tuple[str, User]))
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        raise CommandError("ERR the script came with invalid rights") from None


def check_commands(rules: Iterable[str]) -> None:
    """Raise SettingError if a rule names a command or a category that Redis does not have.

    Commands that only the store lacks are accepted, so that the rules of a Redis server work here.
    """
    for rule in rules:
        if rule.startswith(("+", "-")) and not _is_known(rule[1:].lower()):
            raise rule_error(rule, "Unknown command or category name in ACL")


def _is_known(name: str) -> bool:
    if name.startswith("@"):
        return name[1:] in ("all", *NAMES)
    words = name.encode(errors="replace").split(b"|")
    is_help = name.endswith("|help") and name.removesuffix("|help") in CATEGORIES
    return name in CATEGORIES or is_help or bool(missing_error(*words) or missing_error(words[0]))
