"""The phases of a move: where keys are read and written while their data is copied.

Each step of a plan has three phases, and a range that moves goes through these states:

    from the phase            read from   written to
    0                         old         old
    copy of its first step    old         both
    switch of its last step   new         both
    drop of its last step     new         new

A range advances by at most one state from a phase to the next, and the readers of each state are
among the writers of both its neighbours. So routers in neighbouring phases see each other's writes.
Transfers begin when every router writes to both sides, so a write is either on the source before it
is copied, or sent to the target. Drops begin when no router writes to the old replicas any more, so
nothing is left behind there.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal, NamedTuple

import numpy as np
from numpy.typing import NDArray

from ringleader import kernels
from ringleader.containers import Container, recognise
from ringleader.errors import NodeNotFound, SettingError, nearest
from ringleader.keys import KeyColumn
from ringleader.placement.change import Change, Positions, Side
from ringleader.placement.key_ranges import KeyRanges
from ringleader.placement.owners import NO_NODE
from ringleader.placement.transfers import Drop, KeyDrop, KeyTransfer, KeyTransfers, Transfer

Action = Literal["start", "copy", "switch", "drop"]
#: The transfers and the drops of one step.
_Work = tuple[Sequence[Transfer | KeyTransfer], Sequence[Drop | KeyDrop]]

#: The phases of step 0. Those of each later step are `_PER_STEP` higher.
_COPY, _SWITCH, _DROP = 1, 2, 3
_PER_STEP = 3
#: The phase in which a range moves if it keeps its replicas.
_NEVER = 2**32 - 1


class _Schedule(NamedTuple):
    """For each label, the phases in which writes begin to go to both sides, and reads switch."""

    ranges: KeyRanges | None  # None if all keys move together
    begins: NDArray[np.uint32]
    switches: NDArray[np.uint32]


_ALL_IN_STEP_0 = _Schedule(None, np.array([_COPY], np.uint32), np.array([_SWITCH], np.uint32))


class Phase(kernels.phases.Router):
    """One phase of a move: where to read and write each key, and what to copy or to delete.

    `plan_phases` and `Plan.phases` return all phases in order. A phase never changes, so threads
    may share it. A router is any process that reads or writes keys. It has reached a phase when it
    uses that phase, and all its requests of earlier phases have ended. Keep two rules:

    1. Run the transfers or drops of a phase only when all routers have reached it.
    2. Go on to the next phase only when all routers have reached this one, and all its transfers
       or drops have succeeded.

    You can also go back one phase at a time, waiting for all routers each time, but never from a
    phase whose action is "drop".

    Nodes that are `down` are neither readers nor writers, unless all old or all new replicas of the
    key are down. So no key has an empty list of nodes.

    Attributes:
        number: the index of the phase. Phase 0 routes as the old locator does, and the last phase
            as the new one.
        action: "start" for phase 0. Then each step of the plan has three phases. In "copy", writes
            also go to the new replicas, and the transfers run. In "switch", reads go to the new
            replicas of all ranges that have their last copy. In "drop", writes of those ranges no
            longer go to the old replicas, and the drops run.
        transfers: the transfers to run in this phase. They may run at once, and may be repeated.
        drops: the drops to run in this phase. A node that is down has none.
        names: the sorted names of the nodes of both locators.
    """

    def __init__(
        self,
        change: Change,
        schedule: _Schedule,
        number: int,
        action: Action,
        transfers: Sequence[Transfer | KeyTransfer] = (),
        drops: Sequence[Drop | KeyDrop] = (),
    ) -> None:
        ranges = schedule.ranges
        super().__init__(
            number,
            None if ranges is None else ranges.index,
            schedule.begins,
            schedule.switches,
            None if ranges is None else ranges.int_key,
            change.old.locator.get_nodes,
            change.new.locator.get_nodes,
            change.wanted,
            change.down,
        )
        self._change, self._schedule = change, schedule
        self.number, self.action = number, action
        self.transfers, self.drops = transfers, drops
        self.names = change.names

    def lookup_readers(self, keys: KeyColumn) -> NDArray[np.uint32]:
        """Return the `readers` of many keys, as positions in `names`.

        The result has a row for each key and a column for each replica. If nodes are left out
        because they are down, the row ends with `NO_NODE`.

        Raises:
            KeyTypeError, KeyRangeError, KeyEncodingError, ColumnError: as `lookup`.
        """
        container = recognise(keys).rows()
        is_switched = self._schedule.switches[self._labels(container)] <= self.number
        return self._of_either_side(container, is_switched)

    def lookup_writers(self, keys: KeyColumn) -> NDArray[np.uint32]:
        """Return the `writers` of many keys, as positions in `names`.

        The result has a row for each key and two columns for each replica. A row with fewer writers
        ends with `NO_NODE`.

        Raises:
            KeyTypeError, KeyRangeError, KeyEncodingError, ColumnError: as `lookup`.
        """
        container = recognise(keys).rows()
        labels = self._labels(container)
        has_moved = self._schedule.switches[labels] < self.number
        first = self._of_either_side(container, has_moved)
        writers = np.hstack([first, np.full_like(first, NO_NODE)])
        rows = np.flatnonzero(~has_moved & (self._schedule.begins[labels] <= self.number))
        old, new = first[rows], self._live(self._change.new, container.take(rows))
        for replica in old.T:
            new[new == replica[:, np.newaxis]] = NO_NODE
        writers[rows] = _without_gaps(np.hstack([old, new]))
        return writers

    def outgoing(self, source: str, keys: KeyColumn) -> dict[str, NDArray[np.intp]]:
        """Return what one node sends in this phase: for each target, the indexes into `keys`.

        This gives what `select` gives for all transfers of the node. Use it for locators without
        ranges, where a node has a transfer to every other node.

        Raises:
            NodeNotFound: neither locator has a node `source`.
            KeyTypeError, KeyRangeError, KeyEncodingError, ColumnError: as `lookup`.
        """
        if source not in self._change.positions:
            raise NodeNotFound(f"there is no node {source!r}{nearest(source, self.names)}")
        container = recognise(keys).rows()
        if isinstance(self.transfers, KeyTransfers):
            return self.transfers.rows_from(source, container)
        parts: dict[str, list[NDArray[np.intp]]] = {}
        for transfer in self.transfers:
            if transfer.source == source and len(rows := transfer._rows(container)):
                parts.setdefault(transfer.target, []).append(rows)
        return {target: np.sort(np.concatenate(rows)) for target, rows in parts.items()}

    def _labels(self, keys: Container) -> NDArray[np.uint32]:
        ranges = self._schedule.ranges
        return np.zeros(len(keys.keys), np.uint32) if ranges is None else ranges.labels(keys)

    def _of_either_side(self, keys: Container, is_new: NDArray[np.bool_]) -> Positions:
        if is_new.all():
            return self._live(self._change.new, keys)
        replicas, rows = self._live(self._change.old, keys), np.flatnonzero(is_new)
        replicas[rows] = self._live(self._change.new, keys.take(rows))
        return replicas

    def _live(self, side: Side, keys: Container) -> Positions:
        replicas = side.replicas(keys)
        if self._change.down:
            is_down = self._change.is_down
            replicas = kernels.replicas.by_rank(replicas, is_down.view(np.uint8))
            is_left_out = is_down.take(replicas)
            is_left_out[is_left_out[:, 0]] = False  # all replicas are down
            np.putmask(replicas, is_left_out, NO_NODE)
        return replicas

    def __repr__(self) -> str:
        work = {"copy": f", {len(self.transfers)} transfers", "drop": f", {len(self.drops)} drops"}
        return f"<Phase {self.number}: {self.action}{work.get(self.action, '')}>"


def _without_gaps(rows: Positions) -> Positions:
    """Move each `NO_NODE` to the end of its row."""
    return np.take_along_axis(rows, (rows == NO_NODE).argsort(axis=1, kind="stable"), axis=1)


def _series(change: Change, schedule: _Schedule, steps: Sequence[_Work]) -> tuple[Phase, ...]:
    phases = [Phase(change, _ALL_IN_STEP_0, 0, "start")]
    for step, (transfers, drops) in enumerate(steps):
        before = step * _PER_STEP
        possible = tuple(drop for drop in drops if drop.node not in change.down)
        # In the end, keys that keep their replicas get the new locator's order of them too.
        afterwards = _ALL_IN_STEP_0 if step == len(steps) - 1 else schedule
        phases += [
            Phase(change, schedule, before + _COPY, "copy", transfers=transfers),
            Phase(change, schedule, before + _SWITCH, "switch"),
            Phase(change, afterwards, before + _DROP, "drop", drops=possible),
        ]
    return tuple(phases)


def of_keys(change: Change) -> tuple[Phase, ...]:
    """The phases of a move without ranges, which has a single step."""
    drops = [KeyDrop(change, name) for name in sorted(change.old.locator.names)]
    return _series(change, _ALL_IN_STEP_0, [(KeyTransfers(change), drops)])


def _ranges_in(transfers: Sequence[Transfer], ends: NDArray[np.uint64]) -> NDArray[np.intp]:
    """The indexes of the ranges, which have these ascending ends, that make up the transfers."""
    firsts = ends.searchsorted(np.concatenate([it.starts for it in transfers]), "right")
    beyond = ends.searchsorted(np.concatenate([it.ends for it in transfers]), "right")
    counts = (beyond - firsts - 1) % len(ends) + 1  # the circle wraps around
    before = counts.cumsum() - counts
    indexes: NDArray[np.intp] = np.repeat(firsts - before, counts) + np.arange(counts.sum())
    return indexes % len(ends)


def of_ranges(
    change: Change,
    steps: Sequence[tuple[Sequence[Transfer], Sequence[Drop]]],
    starts: NDArray[np.uint64],
    ends: NDArray[np.uint64],
) -> tuple[Phase, ...]:
    """The phases of a plan. All keys in one of the ranges (start, end] move in the same way.

    Raises:
        SettingError: a node that is down would have to receive data.
    """
    targets = {transfer.target for transfers, _ in steps for transfer in transfers}
    if blocked := sorted(targets & change.down):
        raise SettingError(
            f"{blocked[0]!r} is down, but the new locator gives it data to receive; remove it from "
            "the new locator, or move the data when it is back"
        )
    steps = steps or [((), ())]
    if len(ends) == 0:
        return _series(change, _ALL_IN_STEP_0, steps)
    order = ends.argsort()
    starts, ends = starts[order], ends[order]
    # A lost range gets no copy. It moves in the last step, which leaves time to restore it.
    first = np.full(len(ends), len(steps) - 1, np.int64)
    last = first.copy()
    for step, (transfers, _) in enumerate(steps):
        if transfers:
            copied = _ranges_in(transfers, ends)
            first[copied], last[copied] = np.minimum(first[copied], step), step
    # Ranges with the same first and last step share a label.
    spans, labels = np.unique(first * len(steps) + last, return_inverse=True)
    begins = np.append(_NEVER, spans // len(steps) * _PER_STEP + _COPY).astype(np.uint32)
    switches = np.append(_NEVER, spans % len(steps) * _PER_STEP + _SWITCH).astype(np.uint32)
    ranges = KeyRanges(change.old.locator, starts, ends, labels + 1)
    return _series(change, _Schedule(ranges, begins, switches), steps)
