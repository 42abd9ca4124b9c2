# cython: auto_pickle=False, nonecheck=False
"""The pointers into a replica's log, which check their invariants whenever they move.

    applied <= applying <= commit <= the log's last index
               stable <= handed_over <= the log's last index

 1. `commit` never falls, and never passes the log's end.
 2. Nothing beyond `commit` is applied, and `applied` never falls.
 3. No entry at or below `commit` is truncated.
 4. Only entries that were handed over to storage become stable.

The checks are no assertions, so they also run with `python -O`. A core rejects a peer's bad
message before it moves a pointer, so only a bug of its own can fail them.
"""

from __future__ import annotations

from ringleader.errors import CoreInvariantError


class LogPointers:
    """How much of a log is committed, applied and durable, as in etcd's `raftLog`.

    commit          the highest index known to be committed (commitIndex in figure 2).
    applying        the highest index that was handed over to the state machine.
    applied         the highest index that the state machine has applied (lastApplied).
    handed_over     the highest index that was handed over to storage.
    stable          the end of the log's durable prefix.
    failure         the error of the first broken invariant, or None.

    Args:
        applied: the index of the snapshot from which the state machine starts, or 0.
        commit: the stored commit index.
        last: the last index of the stored log.
    """

    __slots__ = ("applied", "applying", "commit", "failure", "handed_over", "stable")

    def __init__(self, applied: int, commit: int, last: int) -> None:
        self.applied = self.applying = applied
        self.commit = max(applied, min(commit, last))
        self.stable = self.handed_over = last
        self.failure: CoreInvariantError | None = None

    def fail(self, what: str) -> None:
        """Record and raise the error of a broken invariant. `what` is the forbidden step."""
        error = CoreInvariantError(
            f"the replica has stopped, because its consensus core was about to {what}. This is a "
            "bug in ringleader, so please report it. The replica's stored data is unchanged"
        )
        if self.failure is None:
            self.failure = error
        raise error

    def _refuse(self, step: str, first: int, second: int, third: int = 0) -> None:
        """`fail` for a step with numbers. The callers stay short, since each entry passes them."""
        self.fail(step.format(first, second, third))

    def commit_to(self, index: int, last: int) -> None:
        """Commit the entries up to `index`, in a log that ends at `last`."""
        if index < self.commit:
            self._refuse("lower the commit index from {} to {}", self.commit, index)
        if index > last:
            self._refuse("commit entry {} of a log that ends at {}", index, last)
        self.commit = index

    def applying_to(self, index: int) -> None:
        """Record that the entries up to `index` are handed over to the state machine."""
        if index < self.applying:
            self._refuse("apply entry {} again after entry {}", index, self.applying)
        if index > self.commit:
            self._refuse("apply entry {} beyond the commit index {}", index, self.commit)
        self.applying = index

    def applied_to(self, index: int) -> None:
        """Record that the state machine has applied the entries up to `index`."""
        if not self.applied <= index <= self.applying:
            self._refuse(
                "move the applied index to {}, outside {} ... {}",
                index,
                self.applied,
                self.applying,
            )
        self.applied = index

    def hand_over_to(self, index: int, last: int) -> None:
        """Record that storage gets the entries up to `index`, of a log that ends at `last`."""
        if not self.handed_over <= index <= last:
            self._refuse("store entries up to {}, outside {} ... {}", index, self.handed_over, last)
        self.handed_over = index

    def stable_to(self, index: int) -> None:
        """Record that the entries up to `index` are durable."""
        if not self.stable <= index <= self.handed_over:
            self._refuse(
                "move the stable index to {}, outside {} ... {}",
                index,
                self.stable,
                self.handed_over,
            )
        self.stable = index

    def truncate_after(self, index: int) -> None:
        """Record that the entries after `index` are removed or replaced."""
        if index < self.commit:
            self._refuse(
                "truncate the log after entry {}, below the commit index {}", index, self.commit
            )
        if index < self.handed_over:
            self.handed_over = index
        if index < self.stable:
            self.stable = index

    def restore(self, index: int) -> None:
        """Record that a snapshot at `index` replaces the whole log. It is not durable yet."""
        if index <= self.commit:
            self._refuse(
                "install a snapshot at {}, with the commit index at {}", index, self.commit
            )
        self.commit = self.applying = self.handed_over = index
        self.stable = 0
