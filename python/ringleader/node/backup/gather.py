"""Makes one store of the keys that others have in some slots.

Splits give shards other numbers and borders than a new cluster has, and a survivor may have stopped
in the middle of one.
"""

from __future__ import annotations

from collections.abc import Iterable

from ringleader.kernels import keyspace
from ringleader.limits import STORE_STEP_BYTES, STORE_STEP_ITEMS
from ringleader.node.backup.file import Backup, new_store
from ringleader.runtime.config.layout import ShardLayout
from ringleader.runtime.config.slots import shard_ranges
from ringleader.services.store.machine.snapshots import StoreState
from ringleader.services.store.machine.store import Store


def gathered(slots: range, stores: Iterable[Store | StoreState]) -> Store:
    """A store that was never split, and has no watches.  It shares its keys with `stores`."""
    state = StoreState()
    for each in stores:
        state.now, state.watch_version = (
            max(state.now, each.now),
            max(state.watch_version, each.watch_version),
        )
        upper = keyspace.Keyspace()
        _divide(each.data, slots.start, keyspace.Keyspace(), upper)
        _divide(upper, slots.stop, state.data, keyspace.Keyspace())
    (store := new_store()).adopt(state)
    return store


def from_backup(slots: range, backup: Backup) -> Store:
    """`gathered` from the shards of a backup."""

    def loaded(group: int) -> Store:
        (store := new_store()).restore(backup.sources[group])
        return store

    groups = (
        n for n, it in backup.slots.items() if it.start < slots.stop and slots.start < it.stop
    )
    return gathered(slots, map(loaded, groups))


class PendingSplits:
    """Keeps what stores hold beyond their shards, for children that had not begun yet.

    Args:
        born: the number of shards that the cluster began with.
    """

    def __init__(self, born: int) -> None:
        self._born = [range(first, last + 1) for first, last in shard_ranges(born)]
        self._spare: list[tuple[range, Store | StoreState]] = []

    def own(self, spec: ShardLayout, store: Store) -> Store:
        """The keys of this shard.  Its store may be before, in or after a split."""
        if store.generation == spec.generation and store.child_state is None:
            return store
        parts: list[Store | StoreState] = [store, *filter(None, [store.child_state])]
        self._spare += [(each.slots or self._born[spec.number], each) for each in parts]
        return gathered(spec.slots, parts)

    def of(self, spec: ShardLayout) -> Store | None:
        """The keys of a shard, if the store of an earlier one has them."""
        for slots, store in reversed(self._spare):
            if spec.slots and spec.slots[0] in slots and spec.slots[-1] in slots:
                return gathered(spec.slots, [store])
        return None


def _divide(
    data: keyspace.Keyspace, slot: int, lower: keyspace.Keyspace, upper: keyspace.Keyspace
) -> None:
    at = 0
    while at < len(data):
        at = data.divide(at, STORE_STEP_ITEMS, STORE_STEP_BYTES, slot, lower, upper)
