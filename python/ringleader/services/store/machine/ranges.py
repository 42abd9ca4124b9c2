"""Removes a range of items from any collection, in steps if it is long."""

from __future__ import annotations

from collections.abc import Generator

from ringleader.limits import STORE_FEW_ARGS, STORE_STEP_ITEMS
from ringleader.runtime.base.replies import Reply
from ringleader.services.store.machine.keys import Keys


def removing(
    store: Keys, key: bytes, start: int, count: int, reply: Reply = None
) -> Generator[None, None, Reply]:
    """Remove `count` existing items from position `start` on, in steps, and return `reply`."""
    while count > 0:
        count -= store.remove_range(key, start, min(count, STORE_STEP_ITEMS))
        if count:
            yield
    return reply


def remove_and_reply(store: Keys, key: bytes, positions: range, reply: Reply) -> Reply:
    """Remove the items at existing positions, as the last act of a command. Return `reply`, or the
    steps that return it if there are more than a few items."""
    if len(positions) > STORE_FEW_ARGS:
        return removing(store, key, positions.start, len(positions), reply)
    if positions:
        store.remove_range(key, positions.start, len(positions))
    return reply
