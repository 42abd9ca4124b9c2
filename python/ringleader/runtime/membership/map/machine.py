"""The replicated state of the map group."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ringleader.errors import FormatError
from ringleader.runtime.membership.map.changes import changed, decode_change
from ringleader.runtime.membership.map.cluster_map import EMPTY, ClusterMap, decode, encode

if TYPE_CHECKING:
    from ringleader.consensus.log import Entries
    from ringleader.consensus.ready import SnapshotSource


class MapMachine:
    """The state machine of the map group.  The result of a command is whether it was applied."""

    def __init__(self, start: ClusterMap = EMPTY) -> None:
        self.map = start

    def apply(self, entries: Entries) -> list[bool]:
        """As in `StateMachine`."""
        return [self.execute(bytes(command)) for command in entries.commands()]

    def execute(self, command: bytes) -> bool:
        """Apply one encoded `Change`.  Every replica skips a bad one alike."""
        try:
            new = changed(self.map, decode_change(command))
        except FormatError:
            return False
        self.map = new or self.map
        return new is not None

    def snapshot(self) -> bytes:
        """As in `StateMachine`."""
        return encode(self.map)

    def restore(self, source: SnapshotSource) -> None:
        """As in `StateMachine`."""
        self.map = decode(source.read(0, source.total_bytes))
