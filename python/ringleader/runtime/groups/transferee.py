"""Chooses the replica to which a leader hands over."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from ringleader.runtime.datadir.replica_ids import node_of


def best(core: Any, names: Iterable[str]) -> str | None:
    """The next leader: the first of these nodes that has all committed entries, else the one
    with the longest log.  Replicas that do not answer are left out: their disk hangs, or was
    lost."""
    is_voter = core.membership.is_voter
    progress = {node_of(id): each for id, each in core.progress.items() if is_voter(id)}
    held: dict[str, int] = {
        name: progress[name].held() for name in names if name in progress and progress[name].active
    }
    for name, index in held.items():
        if index >= core.commit:
            return name
    return max(held, key=held.__getitem__, default=None)
