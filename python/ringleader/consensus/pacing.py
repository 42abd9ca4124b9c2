"""What a `Driver` needs to do long work in pieces, so that its event loop stays responsive.

All of this is optional. Without a `Pacer`, a driver does each job at once. With one, it applies a
backlog in slices, and uses these methods where they exist:

    machine.cut() -> Cut            the state as of now, in place of `snapshot()`
    machine.restoring(source)       `restore()` as an iterator: each step does one slice
    machine.applying(index, payload)
                                    `apply()` of one large entry as a generator, which returns the
                                    entry's result. It is closed early if a snapshot replaces it.
    machine.has_costly_entries      if true, a small entry can take long too, so `applying` gets
                                    every entry.
    storage.save_pieces(snapshot, pull, keep_from, done)
                                    `save_snapshot()` for bytes that come from a `Pull`. It sets
                                    `snapshot.checksum`. A cut is used only if this exists.

With or without a pacer, a machine can decline snapshots, and the driver then keeps the log and goes
on. No snapshot is begun while `machine.takes_snapshots` is false. One that has begun is abandoned
if `snapshot()` or a cut's `read()` raises `SnapshotRefused`. While the log is over
`snapshot_bytes`, the driver begins another at its next call, so a machine that will refuse again
should also set `takes_snapshots` to false.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from ringleader.errors import SnapshotRefused

#: Takes the next pieces of a snapshot: an empty list at the end, None if it is abandoned.
Take = Callable[[list[bytes] | None], None]
#: Asks for the next pieces. They come at once or later.
Pull = Callable[[Take], None]


class Cut(Protocol):
    """A machine's state at one moment. Later commands do not change it."""

    def read(self) -> bytes:
        """The next piece of the snapshot, or b"" at the end. Another thread may call this."""
        ...

    def close(self) -> None: ...


class Pacer(Protocol):
    """Shares the turns of an event loop among drivers. All callbacks run on the loop."""

    @property
    def costly(self) -> tuple[type, ...]:
        """The messages that ask for much data. They wait for a turn that has time."""
        ...

    def has_time(self) -> bool:
        """Whether this turn may do another slice of work."""
        ...

    def soon(self, call: Callable[[], None]) -> None:
        """Call later, when there is time for one slice."""
        ...

    def read(self, cut: Cut, done: Callable[[list[bytes] | Exception], None]) -> None:
        """Read some pieces off the loop. `done` gets them (none at the end), or the error."""
        ...


class CutFeed:
    """Feeds a cut to a storage. It closes the cut once, and never during a read."""

    def __init__(self, cut: Cut, pacer: Pacer, on_error: Callable[[Exception], None]) -> None:
        self._cut = cut
        self._pacer = pacer
        self._on_error = on_error
        self._reading = False
        self._ended = False

    def pull(self, take: Take) -> None:
        """A `Pull`."""
        if self._ended:
            take(None)
        else:
            self._reading = True
            self._pacer.read(self._cut, lambda pieces: self._on_read(pieces, take))

    def end(self) -> None:
        """Give no more pieces."""
        if not self._ended and not self._reading:
            self._cut.close()
        self._ended = True

    def _on_read(self, pieces: list[bytes] | Exception, take: Take) -> None:
        self._reading = False
        if self._ended:
            self._cut.close()
            take(None)
        elif isinstance(pieces, Exception):
            self.end()
            self._on_error(pieces)
            take(None)
            if not isinstance(pieces, SnapshotRefused):
                raise pieces
        else:
            if not pieces:
                self.end()
            take(pieces)
