"""A node that lost its log rejoins its shards, in a cluster that has no map to plan moves with.

A replica without its log has forgotten its votes and the entries that it acknowledged. If it went
on voting, acknowledged writes could be lost. So it leaves each of its groups and joins again:

    1  It sends no consensus messages, and asks the shard's leader to remove it from the group.
       The removal is committed by a quorum of the other replicas.
    2  It starts with an empty log, as a member of no group, and asks to be added as a learner.
    3  It asks to become a voter. The leader agrees once it has caught up.

All three steps are membership changes as in the Raft paper, section 6, so they are as safe as any
other. They need a quorum of the other replicas.

If a shard has only one other replica, there is no such quorum. But then every quorum included
both. So the other replica has every acknowledged entry and knows every leader, and the node may
vote again at once, from an empty log (`TwoReplicaRejoin`).

A file beside the log lists the shards that are still being fetched, so that a restart continues
the work. The file is written before the log is moved aside. If the node stops in between, the
next start moves the log.

A leader accepts such requests only from the node concerned, and only for replicas in the cluster
file. It confirms a removal only while a quorum follows it: otherwise a leader that was paused
could answer from an old configuration.
"""

from __future__ import annotations

import contextlib
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from ringleader.consensus.driver import Outcome
from ringleader.consensus.membership import ConfChange
from ringleader.errors import RingleaderError
from ringleader.limits import SHARDS_MAX
from ringleader.runtime.base.replies import pack
from ringleader.runtime.base.reserved import RESERVED_GROUPS
from ringleader.runtime.config.layout import ShardLayout
from ringleader.runtime.peers.codec import PeerRequest, PeerResponse

if TYPE_CHECKING:
    from ringleader.runtime.groups.replica import Replica
    from ringleader.runtime.peers.peers import Peers

#: The requests to a leader: remove the sender from the request's shard, or add it again.
LEAVE: Final = b"MEMBER.LEAVE"
JOIN: Final = b"MEMBER.JOIN"
REQUESTS: Final = frozenset((LEAVE, JOIN))

#: The leader's replies: the request is fulfilled, or must be repeated.
DONE: Final = b"DONE"
WAIT: Final = b"WAIT"

#: The seconds between two requests of a rejoining node.
PERIOD_S: Final = 0.2
#: A learner that lacks at most this many entries becomes a voter.
BEHIND_MAX: Final = 16


# --- the leader's side -------------------------------------------------------------------------


def grant(replica: Replica, name: str, action: bytes) -> bytes:
    """Propose the next membership change for node `name`, which asks to LEAVE or JOIN the group.

    Returns:
        DONE if the request is fulfilled, or WAIT if the node must ask again.

    Raises:
        RingleaderError: the change is not possible now, and the node must ask again.
    """
    core = replica.core
    if core.is_changing:
        return WAIT
    membership = core.membership
    if action == LEAVE:
        if name not in membership.members:
            return DONE
        replica.driver.change_config(ConfChange(remove=[name]))
        return WAIT
    if name in membership.voters:
        return DONE
    if name not in membership.members:
        replica.driver.change_config(ConfChange(learners=[name]))
        return WAIT
    progress = core.progress.get(name)
    if progress is not None and progress.held() + BEHIND_MAX >= core.commit:
        replica.driver.change_config(ConfChange(voters=[name]))
    return WAIT


def serve(
    replica: Replica | None,
    replicas: Iterable[str],
    name: str,
    request: PeerRequest,
    respond: Callable[[PeerResponse], None],
) -> None:
    """Answer a node's request to leave or rejoin a shard, or refuse it unless this node leads.

    A linearizable read first confirms that a quorum still follows this leader.

    Args:
        replica: this node's replica of `request.shard`, or None.
        replicas: the shard's nodes, from the cluster file.
        name: the node that asks.
    """

    def refuse() -> None:
        leader = "" if replica is None or replica.leader is None else str(replica.leader)
        respond(PeerResponse(request.id, "refused", b"", leader))

    def answer(outcome: Outcome) -> None:
        assert replica is not None
        if outcome.kind != "applied" or not replica.leads:
            refuse()
            return
        reply = WAIT
        with contextlib.suppress(RingleaderError):  # another change is pending: the node asks again
            reply = grant(replica, name, request.args[0])
        respond(PeerResponse(request.id, "done", pack(reply), ""))

    if replica is None or name not in replicas:
        refuse()
        return
    replica.clock.catch_up()
    if replica.leads:
        replica.driver.read(answer)
    else:
        refuse()


# --- the rejoining node's side -----------------------------------------------------------------


def groups_without_quorum(
    name: str, groups: Iterable[ShardLayout], is_up: Callable[[str], bool]
) -> dict[int, list[str]]:
    """Return the groups that node `name` cannot rejoin, because too few other replicas are up.

    The result maps the number of each such group to its nodes that are down.
    """
    found = {}
    for group in groups:
        others = [each for each in group.replicas if each != name]
        down = [each for each in others if not is_up(each)]
        if len(others) - len(down) < min(len(others), len(group.replicas) // 2 + 1):
            found[group.number] = down
    return found


def describe(
    lacks: Mapping[int, Iterable[str]],
    layouts: Iterable[ShardLayout] = (),
    full: Collection[str] = (),
) -> str:
    """Describe for an operator which groups a node waits for, and which nodes they miss.

    `lacks` is a result of `groups_without_quorum`. `layouts` tells which groups are databases.
    `full` has the nodes that are up, but whose disks are full or have failed.
    """
    databases = {it.number: it.database for it in layouts if it.database and it.number in lacks}
    shards = [str(number) for number in sorted(lacks.keys() - databases) if number < SHARDS_MAX]
    groups = [f"shard {', '.join(shards[:8])}{', ...' if shards[8:] else ''}"] if shards else []
    if databases:
        groups.append(f"database {', '.join(map(str, sorted(databases.values())))}")
    groups += [it.title for number, it in RESERVED_GROUPS.items() if number in lacks]
    if SHARDS_MAX in lacks:
        groups.append("the cluster map")
    missed, reasons = {name for names in lacks.values() for name in names}, []
    if down := ", ".join(sorted(missed.difference(full))):
        reasons.append(f"down or without data: {down}")
    if short := ", ".join(sorted(missed.intersection(full) if missed else full)):
        reasons.append(f"disk full or failed: {short}, so free up space there, or repair the disk")
    why = "; ".join(reasons if missed else ["they have no leader", *reasons])
    return f"it waits for the other replicas of {' and '.join(groups)} ({why})"


def begin(
    group: ShardLayout,
    peers: Peers,
    start: Callable[[int, Sequence[str]], Replica],
    on_joined: Callable[[int], None],
    *,
    has_log: bool,
) -> Rejoin:
    """Begin to bring this node's lost replica back into a group. Call `step` every `PERIOD_S`.

    Args:
        start: starts the replica of a group with these initial members.
        has_log: whether an earlier process has started the new replica already.
    """
    others = [name for name in group.replicas if name != peers.name]
    kind, members = (TwoReplicaRejoin, group.replicas) if len(others) == 1 else (QuorumRejoin, ())
    rejoin = kind(group.number, others, peers, partial(start, group.number, members), on_joined)
    if has_log:
        rejoin.start_replica()
    return rejoin


class Rejoin(ABC):
    """Brings a replica that lost its log back into its group, with one request at a time.

    Args:
        number: the shard's number.
        others: the nodes of the shard's other replicas.
        start: starts the local replica.
        on_joined: is called when the replica has caught up, and is a voter again.
    """

    def __init__(
        self,
        number: int,
        others: Sequence[str],
        peers: Peers,
        start: Callable[[], Replica],
        on_joined: Callable[[int], None],
    ) -> None:
        self._number = number
        self._others = others
        self._peers = peers
        self._start = start
        self._on_joined = on_joined
        self._replica: Replica | None = None
        self._is_done = False
        self._is_asking = False

    def start_replica(self) -> None:
        """Start the local replica that takes the place of the lost one."""
        self._replica = self._start()

    def step(self) -> None:
        """Send the next request, unless one is pending or the rejoin has ended."""
        if self._others and not (self._is_done or self._is_asking):
            self._advance()

    @abstractmethod
    def _advance(self) -> None:
        """Send the next request, if its receiver can be reached."""

    def _ask(self, name: str, action: bytes, answered: Callable[[PeerResponse], None]) -> None:
        self._is_asking = True
        self._peers.call(name, PeerRequest(0, self._number, "write", [action], 2000), answered)

    def _end(self) -> None:
        self._is_done = True
        self._on_joined(self._number)


class QuorumRejoin(Rejoin):
    """Brings a replica that lost its log back into a group with two or more other replicas.

    It asks the leader to remove the replica, and then to add it as a learner and promote it. When
    the removal is committed, the replica starts as a member of no group.
    """

    _target_index = 0

    def _advance(self) -> None:
        """Ask the presumed leader to remove this replica, or to add it again once it runs."""
        target = self._others[self._target_index % len(self._others)]
        if self._peers.connected(target):
            self._ask(target, LEAVE if self._replica is None else JOIN, self._answered)
        else:
            self._target_index += 1

    def _answered(self, response: PeerResponse) -> None:
        """Handle the response to a request to remove this replica from its group, or add it back.

        After a refusal, another node is tried. A completed removal is followed by the request to be
        added, and a completed addition ends the rejoin.
        """
        self._is_asking = False
        if response.status != "done":
            if response.leader in self._others:
                self._target_index = self._others.index(response.leader)
            else:
                self._target_index += 1
        elif response.reply == pack(DONE):
            if self._replica is None:
                self.start_replica()
            else:
                self._end()


class TwoReplicaRejoin(Rejoin):
    """Brings a replica that lost its log back into a group with only one other replica.

    In a group of two, every quorum includes both replicas, so the surviving one has every
    acknowledged entry. The local replica therefore starts as a voter with an empty log, as soon as
    the survivor knows no leader.
    """

    def _advance(self) -> None:
        """Advance the rejoin of a replica that lost its log, in a group with one other replica.

        Before the local replica runs, this asks the other node whether it knows a leader.
        Afterwards it tries a linearizable read, which shows whether the replica has caught up.
        """
        (other,) = self._others
        if not self._peers.has_data(other):
            return
        if self._replica is None:
            self._ask(other, LEAVE, self._answered)
        else:
            self._is_asking = True
            self._replica.driver.read(self._read)

    def _answered(self, response: PeerResponse) -> None:
        """Start the empty local replica, if the other node answers that it knows no leader."""
        self._is_asking = False
        # A node that still leads assumes that this node has its old log, until it steps down.
        if self._replica is None and response.status == "refused" and not response.leader:
            self.start_replica()

    def _read(self, outcome: Outcome) -> None:
        """End the rejoin if a linearizable read succeeded, as the replica has then caught up."""
        self._is_asking = False
        if outcome.kind == "applied" and not self._is_done:
            self._end()
