"""Runs many commands, or a write with many arguments, in short steps.

The state and the replies are exactly those of running them at once, down to the marks of watched
keys: other replicas do that.  Between two steps, nobody may look at the store.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from typing import Final, TypeAlias

from ringleader.limits import STORE_COMMAND_ITEMS, STORE_STEP_BYTES, STORE_STEP_ITEMS
from ringleader.node.replies import NULL_ARRAY, OK, Reply
from ringleader.node.store.batches import BAD_BATCH, decoding
from ringleader.node.store.internal import decode_watches, is_unchanged
from ringleader.node.store.keys import HIDE_NONE, Keys

#: Runs one command at once.  It also gets the invalid ones, and words their errors.
Run: TypeAlias = Callable[[list[bytes]], Reply]
Steps: TypeAlias = Generator[None, None, Reply]
#: With more arguments, the commands below have passed the check of their arity.
_FEW_ARGS: Final = 16
_ITEM_BYTES: Final = STORE_STEP_BYTES // STORE_STEP_ITEMS


def running(store: Keys, commands: Iterator[list[bytes]], run: Run, *, is_nested: bool) -> Steps:
    """Returns the replies.  It empties long commands, because freeing them takes time too."""
    replies = []
    work = 0
    for args in commands:
        work += STORE_COMMAND_ITEMS + len(args) + len(args[-1]) // _ITEM_BYTES
        if len(args) > _FEW_ARGS and (long := _LONG.get(args[0].upper())):
            replies.append((yield from long(store, args, run)))
            while args:
                del args[-8 * STORE_STEP_ITEMS :]
                yield
        elif args[0] == b"EXEC" and len(args) == 3 and not is_nested:
            replies.append((yield from _exec(store, args, run)))
            work = STORE_STEP_ITEMS
        else:
            replies.append(run(args))
        if work >= STORE_STEP_ITEMS:
            work = 0
            yield
    return replies


def _exec(store: Keys, args: list[bytes], run: Run) -> Steps:
    try:
        watches = decode_watches(args[1])
        commands = yield from decoding(args[2])
    except BAD_BATCH:
        return run(args)
    if not is_unchanged(store, watches):
        return NULL_ARRAY
    return (yield from running(store, commands, lambda it: store.run_all([it])[0], is_nested=True))


def _parts(args: list[bytes], first: int) -> Iterator[list[bytes]]:
    """No part divides a pair."""
    while part := args[first : first + STORE_STEP_ITEMS]:
        while len(part) >= 4 and sum(map(len, part)) > STORE_STEP_BYTES:
            del part[len(part) // 4 * 2 :]
        first += len(part)
        yield part


def _drop_due(store: Keys, args: list[bytes], step: int) -> Iterator[None]:
    if store.hide_ms != HIDE_NONE:
        for part in _parts(args, 1):
            store.remove_all(part[::step], store.now)
            yield


def _mset(store: Keys, args: list[bytes], run: Run) -> Steps:
    if len(args) % 2 == 0:
        return run(args)
    yield from _drop_due(store, args, 2)
    if only_new := args[0].upper() == b"MSETNX":
        for part in _parts(args, 1):
            if store.data.count_of(part[::2]):
                return 0
            yield
    for part in _parts(args, 1):
        store.set_all(part)
        yield
    return 1 if only_new else OK


def _delete(store: Keys, args: list[bytes], run: Run) -> Steps:
    yield from _drop_due(store, args, 1)
    count = 0
    for part in _parts(args, 1):
        count += store.remove_all(part)
        yield
    return count


def _change_hash(store: Keys, args: list[bytes], run: Run) -> Steps:
    name, key, data = args[0].upper(), args[1], store.data
    sets = name != b"HDEL"
    yield from _drop_due(store, args[:2], 1)
    if (sets and len(args) % 2) or (key in data and not data.is_hash(key)):
        return run(args)
    count = 0
    for part in _parts(args, 2):
        count += data.set_fields(key, part) if sets else data.remove_fields(key, part)
        yield
    if sets or count:
        store.touched(key)
    return OK if name == b"HMSET" else count


_LONG: Final = {
    b"MSET": _mset,
    b"MSETNX": _mset,
    b"DEL": _delete,
    b"UNLINK": _delete,
    b"HSET": _change_hash,
    b"HMSET": _change_hash,
    b"HDEL": _change_hash,
}
