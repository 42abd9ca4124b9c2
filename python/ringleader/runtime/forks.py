"""Finds the peers whose replicas may have another history than those of this node.

A node that was put back to an image can help to elect a leader before it meets a witness of that
image (`runtime.counter_exchange`). The history then forks. Both sides may use the same terms, so
consensus takes their entries for equal, and the replicas differ for good. This module only reports
that, because a node cannot know which side has the writes that matter.

1. A node records the time of its first vote after a start in a group with a member that it has not
   met yet. A doubted vote does not count, because it decides no election.
2. It also records when it has caught up after a doubt. Later votes are no longer those of an image.
3. A witness remembers a counter, which is a time. If the node's next record after that time is a
   vote, it has gone on without what that witness may have, and the two are *forked*.
4. That ends when either of them refetches, or the witness has another disk or leaves the cluster.
5. A node that has refetched says so to each peer until it gets a new counter from that peer. So a
   peer that was down meanwhile learns of it too.

Only a witness raises the alarm, so no restart, crash or power cut does.
"""

from collections.abc import Collection, Iterable
from typing import final

from ringleader.limits import FORK_PERIODS_MAX
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.tables import listed
from ringleader.runtime.datadir import disks
from ringleader.runtime.datadir.counters import CounterRecord, ForkRecord


@final
class Forks:
    """The state of these rules on one node, which is saved with its counters.

    Attributes:
        peers: the peers from which this node is forked.
        unaware: the peers that have sent no new counter since this node has last refetched.
    """

    def __init__(self, saved: CounterRecord, own_disk: disks.Disks) -> None:
        self._refetches = own_disk.refetch.incarnation
        record = saved.forks or ForkRecord()
        # Releases up to 0.14.0 save no number of refetches.
        is_refetching = own_disk.state == disks.REFETCHING
        if record.refetches != self._refetches if saved.forks else is_refetching:
            record = ForkRecord(unaware=tuple(saved.heard))
        self.peers, self.unaware = set(record.peers), set(record.unaware)
        #: Each period begins with the end of a doubt, or with 0, and ends with its last vote.
        self._periods = [*record.periods] or [(0, 0)]

    @property
    def latest(self) -> int:
        """The time of the last vote or end of a doubt. Every later counter must be higher."""
        return self._periods[-1][1]

    def note_vote(self, time: int) -> None:
        """Record a vote (rule 1)."""
        self._periods[-1] = self._periods[-1][0], time

    def note_catching_up(self, time: int) -> None:
        """Record the end of a doubt (rule 2)."""
        periods = [(since, until) for since, until in self._periods if since < until]
        if len(periods) >= FORK_PERIODS_MAX:  # joining two periods can only add alarms
            periods[:2] = [(periods[0][0], periods[1][1])]
        self._periods = [*periods, (time, time)]

    def has_voted_after(self, counter: int) -> bool:
        """Return whether the next record after a witness's memory is a vote (rule 3)."""
        return any(since <= counter < until for since, until in self._periods)

    def keep_only(self, names: Iterable[str]) -> None:
        """Forget the peers that have left the cluster."""
        members = {*names}
        self.peers &= members
        self.unaware &= members

    def record(self) -> ForkRecord:
        """Return what must be saved."""
        peers, unaware = tuple(sorted(self.peers)), tuple(sorted(self.unaware))
        return ForkRecord(tuple(self._periods), peers, self._refetches, unaware)


def explain(peers: Collection[str], config: ClusterConfig) -> str:
    """Return the problem of a node that is forked from these peers, with both remedies, or ""."""
    if not peers:
        return ""
    names = listed(sorted(peers))
    if config.is_embedded:
        save = "copy the directory to a safe place"
        go_back = (
            f"stop the other members, and go on from {names} with `ringleader cluster recover`"
        )
    else:
        save = "save the data with `ringleader backup FILE --accept-loss --from-dir DIRECTORY`"
        go_back = "restore the cluster from that backup"
    return (
        f"it was put back to an older image, and has voted without {names}, so their replicas may "
        f"differ. First stop {names}, and {save}. To keep the writes since the image was put back, "
        f"then start {names} with {config.refetch_option}. To keep the earlier ones instead, "
        f"{go_back}"
    )
