"""Records when a node's groups have elected leaders, for the case that it runs on an older image.

Restored nodes that are no witnesses of each other can elect a leader before they meet a witness.
The group then gives up whatever only that witness has. The witness cannot do so by the rules of
consensus, because it may have stored those entries as committed. So the restored node tells it.

The times here are on the scale of the node's counters (`runtime.counter_exchange`), and each later
counter is higher. Take a node that is behind a peer's memory. An election that is later than that
memory cannot be part of the image, because the counter would then be part of it too. So the
election has followed the restore, and the peer has not been connected since.
"""

from collections.abc import Mapping, Set
from typing import final

from ringleader.runtime.datadir.counters import Leaders
from ringleader.runtime.datadir.replica_ids import node_of
from ringleader.runtime.groups.replica import Replica


@final
class Elections:
    """Notes for each group how it has first found a leader since this process began.

    Once is enough, because each restore begins a new process.

    Attributes:
        times: what the node saves with its counters, by group.
        latest: the highest of these times, or 0.
    """

    def __init__(self, running: Mapping[int, Replica], saved: Mapping[int, Leaders]) -> None:
        self._running, self.times = running, dict(saved)
        self.latest = max((max(it.elected, it.doubted) for it in saved.values()), default=0)
        self._first_terms: dict[int, int] = {}
        self._noted: set[int] = set()

    def note(self, now: int, met: Set[str], *, is_doubted: bool) -> None:
        """Note each group that has found its first leader.

        `met` has this node and the peers with which this process has compared its counters. They
        must be a majority, so that the group can do without all the replicas that it may tell.
        """
        for number in sorted(self._running.keys() - self._noted):
            core = self._running[number].core
            first_term = self._first_terms.setdefault(number, core.term)
            if core.leader is None:
                continue
            voters, before = core.membership.voters, self.times.get(number, Leaders())
            has_voted = core.term > first_term and core.vote is not None and core.id in voters
            if is_doubted:
                self.times[number] = Leaders(before.elected, now)
            elif has_voted and 2 * sum(node_of(str(it)) in met for it in voters) > len(voters):
                self.times[number] = Leaders(now, before.doubted)
            else:
                continue
            self._noted.add(number)
            self.latest = max(self.latest, now)

    def since(self, counter: int) -> set[int]:
        """Return the groups in which this node has voted unnoticed after a counter that it lacks.

        A group that has had a leader while the node was doubted is none of them. That leader has
        all committed entries, and the node has caught up from it.
        """
        groups = self._running.keys() & self.times.keys()
        return {it for it in groups if self.times[it].doubted < counter < self.times[it].elected}

    def are_all(self, groups: Set[int]) -> bool:
        """Return whether these are all the groups of this node, which has at least one."""
        return bool(groups) and groups >= self._running.keys()
