"""Chooses the replica to which a leader transfers its leadership."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from ringleader.runtime.datadir.replica_ids import node_of


def best(core: Any, names: Iterable[str]) -> str | None:
    """Return which of the nodes `names` should take over from the leader `core`, or None.

    It is the first voter that has all committed entries, or else the one with the longest log.
    Replicas that do not answer are left out, because their disk hangs or was lost.
    """
    is_voter = core.membership.is_voter
    progress = {node_of(id): each for id, each in core.progress.items() if is_voter(id)}
    matches: dict[str, int] = {
        name: progress[name].held() for name in names if name in progress and progress[name].active
    }
    for name, index in matches.items():
        if index >= core.commit:
            return name
    return max(matches, key=matches.__getitem__, default=None)
