# cython: auto_pickle=False
"""Multi-Raft: 10^4 ... 10^5 groups in one process.

A standalone group costs a timer, heartbeats and an object. `RaftGroups` runs all groups of a node
together, so that an idle group costs only its row in an array:

    time        One `tick()` serves all groups. Their timers are one array, and a tick visits only
                the groups that are due. A core's clock catches up when the core is next used.
    messages    All messages for one peer leave in one `Envelope`. Heartbeats and their replies are
                coalesced into rows of numbers.
    work        `ready()` visits only touched groups. One write and one fsync cover them all.
    quiescence  An idle leader stops its group's timers and heartbeats (`Quiesce`). Liveness is
                tracked per node instead, with one `NodeHeartbeat` per peer and interval.

Usage. Feed in `tick()` and `receive(envelope)`, and use `groups[group]` for other `Raft` methods.
Then repeat until no work is left: `work = groups.ready()`, persist and apply it, and call
`groups.advance(work)`. Send the envelopes of `take_messages()`, never the messages of a `Ready`.
`take_messages()` releases each message once the state behind it is durable.

Implementation notes

Timers are armed lazily. Invariant: a row fires at or before its core's deadline. An append
postpones a follower's deadline without touching the row. The row fires at the old deadline, finds
the core not due, and is rearmed: once per election timeout, not once per message. Only an earlier
deadline (an election won, a group woken) is written at once. So no timer can fire while a core's
clock catches up, which it does before any other call.

A group is quiesced from its leader's `quiesce()` until something wakes it. The cases:

 1. New work. A proposal or read wakes the leader, whose messages wake the followers. The group may
    quiesce again after `quiesce_ticks`.
 2. A node dies: it sends no envelope for `election_ticks`. Each group that it led campaigns at a
    random tick of the next `election_ticks`, as if its timer had been running. The groups that it
    followed wake too, to check their quorum (D§6.2), so a leader in a minority partition steps
    down. They may quiesce again without the dead node while a quorum is alive.
 3. A dead node returns. The leaders of its groups wake and bring it up to date.
 4. A node restarts before it is declared dead. Its new `incarnation` counts as a death and a return
    (2 and 3). So its former followers stop waiting for it, and its leaders contact it again. Late
    envelopes of the old incarnation are dropped.
 5. A `Quiesce` is lost, or reaches a lagging follower. That follower's timer keeps running. Its
    RequestVote wakes the leader (6), whose heartbeat ends the campaign. The group quiesces later.
 6. A RequestVote wakes its receiver, because some node hears no leader. If the leader's node is
    alive, a follower ignores the request (leader stickiness, D§4.2.3). It also pokes the leader
    (`Envelope.pokes`), which the candidate may not reach. If the leader stays silent, the next
    request finds the follower awake and is handled normally.
 7. A one-way link. Each envelope says whether its sender hears the receiver
    (`NodeHeartbeat.hears`). A leader does not quiesce while a live member cannot hear it: that
    member would request votes forever.
 8. A quiesced leader is deposed without knowing it. It can serve nothing: its lease has expired
    (D§6.4.1), and any quorum answers with a higher term. The new leader quiesces only when all live
    members follow it, so no reachable follower stays quiesced under the old one.
 9. A voter of higher priority keeps its group awake until it leads.
10. Removing a group from its leader's node does not transfer leadership. Transfer it first, or the
    others notice only at their next proposal.

A follower quiesces only under a leader whose node it monitors, since `Quiesce` arrives in that
node's envelope. Quiescence only stops timers. No vote, commit or read depends on it, so a bug here
can cost liveness but not safety.

An envelope that is malformed, misaddressed, or from an unknown peer or an old incarnation is
counted in `rejected` and changes nothing. So is each row or message for an unknown group. Each core
validates its own messages as usual.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Any

import numpy as np
from numpy.typing import NDArray

from ringleader.consensus.constants import LEADER, RANDOM_MODULUS
from ringleader.consensus.log import Commands
from ringleader.consensus.membership import Membership, NodeId, check_id
from ringleader.consensus.message import Message
from ringleader.consensus.quorum import Timers
from ringleader.consensus.raft.config import Config
from ringleader.consensus.raft.core import Raft
from ringleader.consensus.raft.messages import (
    AppendEntries,
    AppendReply,
    Quiesce,
    RequestVote,
    accepted,
    append_entries,
)
from ringleader.consensus.ready import Ready
from ringleader.errors import (
    ConfigError,
    GroupError,
    GroupNotFound,
    MembershipError,
    ProposalRefused,
    SettingTypeError,
)
from ringleader.limits import (
    ENVELOPE_ROWS_MAX,
    GROUP_ID_MAX,
    GROUPS_MAX,
    INCARNATION_MAX,
    INDEX_MAX,
    TIMER_TICKS_MAX,
)

Table = NDArray[np.uint64]

#: The columns of `Envelope.beats`, `.replies` and `.quiesces`.
BEAT_COLUMNS = ("group", "term", "prev_index", "prev_term", "commit", "round")
REPLY_COLUMNS = ("group", "term", "match", "round")
QUIESCE_COLUMNS = ("group", "term", "index")

#: Empty tables, by number of columns.
EMPTY: dict[int, Table] = {
    columns: np.empty((0, columns), np.uint64)
    for columns in (len(BEAT_COLUMNS), len(REPLY_COLUMNS), len(QUIESCE_COLUMNS), 1)
}
COMPILED = not __file__.endswith(".py")
#: Size of the cache of quorum systems, which groups with the same voters share.
SHARED_QUORUMS = 1024
#: No tick reaches this. The deadline of a quiesced group is at least this late.
NEVER = 2**61


class NodeHeartbeat:
    """Shows that a node is alive. Every envelope has one, even if otherwise empty.

    incarnation     the sender's incarnation, which grows with each restart.
    hears           the receiver's incarnation that the sender currently hears, or 0.
    """

    __slots__ = ("hears", "incarnation")

    def __init__(self, incarnation: int, hears: int) -> None:
        self.incarnation = incarnation
        self.hears = hears

    def __repr__(self) -> str:
        return f"NodeHeartbeat(incarnation={self.incarnation}, hears={self.hears})"


class Envelope:
    """All messages from one node's groups to another node, in processing order:

    heartbeat   see `NodeHeartbeat`.
    messages    (group, message).
    beats       heartbeats, AppendEntries without a block: a row of `BEAT_COLUMNS` each.
    replies     successful AppendReply: rows of `REPLY_COLUMNS`.
    quiesces    Quiesce: rows of `QUIESCE_COLUMNS`.
    pokes       groups whose leader should wake: one column.

    The tables are C-contiguous uint64.
    """

    __slots__ = ("beats", "heartbeat", "messages", "pokes", "quiesces", "replies", "sender", "to")

    def __init__(
        self,
        sender: NodeId,
        to: NodeId,
        heartbeat: NodeHeartbeat,
        messages: list[tuple[int, Message]],
        beats: Table,
        replies: Table,
        quiesces: Table,
        pokes: Table,
    ) -> None:
        self.sender = sender
        self.to = to
        self.heartbeat = heartbeat
        self.messages = messages
        self.beats = beats
        self.replies = replies
        self.quiesces = quiesces
        self.pokes = pokes

    def __len__(self) -> int:
        """The number of messages, without the node heartbeat."""
        return (
            len(self.messages)
            + len(self.beats)
            + len(self.replies)
            + len(self.quiesces)
            + len(self.pokes)
        )

    def __repr__(self) -> str:
        return (
            f"<Envelope {self.sender!r} to {self.to!r}: {len(self.messages)} messages, "
            f"{len(self.beats)} beats, {len(self.replies)} replies, {len(self.quiesces)} quiesces, "
            f"{len(self.pokes)} pokes>"
        )


@dataclass(frozen=True, slots=True)
class NodeStatus:
    """This node's view of a peer. `hears_us` comes from its last envelope, and `silent_ticks` is
    that envelope's age. `groups` counts the shared groups."""

    id: NodeId
    alive: bool
    hears_us: bool
    incarnation: int
    silent_ticks: int
    groups: int


@dataclass(frozen=True, slots=True)
class GroupsStatus:
    """Counts of one node's groups. `waking` groups are quiesced but scheduled to wake. `touched`
    groups wait for the next `ready()`."""

    id: NodeId
    incarnation: int
    ticks: int
    groups: int
    leaders: int
    leaderless: int
    quiesced: int
    waking: int
    touched: int
    nodes: tuple[NodeStatus, ...]
    rejected: dict[str, int]


class _Rows:
    """A growing table of `columns` numbers per row. The first `count` rows are filled."""

    __slots__ = ("count", "numbers", "room", "table")

    def __init__(self, columns: int) -> None:
        self.count = 0
        self.room = 0
        self.table = self.numbers = np.empty((0, columns), np.uint64)

    def next(self) -> int:
        """Add a row and return its index."""
        at = self.count
        if at == self.room:
            self.room = max(2 * at, 16)
            table = np.empty((self.room, self.table.shape[1]), np.uint64)
            table[:at] = self.table
            self.table = self.numbers = table
        self.count = at + 1
        return at

    def take(self) -> Table:
        """Return the filled rows and empty the table."""
        if not self.count:
            return EMPTY[self.table.shape[1]]
        taken: Table = self.table[: self.count].copy()
        self.count = 0
        return taken


class _Slot:
    """One group and its row.

    raft        its core.  Invariant: not due between two ticks.
    origin      the process's tick at which the core's clock was 0.
    armed       when the row fires, by the core's clock, or NEVER. Invariant: <= the core's
                deadline, unless the group is quiesced.
    membership  the membership counted in `_Peer.groups`.
    resting     the core was quiesced when last checked.
    waking      the row fires to wake it.
    touched     it is in the list that `ready()` visits.
    idle_last   leader: the log's last index at the last heartbeat.
    idle_from   leader: since when the group is idle, by the core's clock.
    """

    __slots__ = (
        "armed",
        "group",
        "idle_from",
        "idle_last",
        "membership",
        "origin",
        "raft",
        "resting",
        "row",
        "touched",
        "waking",
    )

    def __init__(self, group: int, row: int, raft: Raft, origin: int) -> None:
        self.group = group
        self.row = row
        self.raft = raft
        self.origin = origin
        self.armed = NEVER
        self.membership: Membership | None = None
        self.resting = False
        self.waking = False
        self.touched = False
        self.idle_last = 0
        self.idle_from = 0


class _Peer:
    """Another node, and the messages queued for it.

    groups      the number of shared groups.
    kept        added by `add_peer`, so it stays even without a shared group.
    heard       the tick of its last envelope, or initially of its creation.
    alive       it was heard within `election_ticks`.
    due         send an envelope even if it is empty.
    """

    __slots__ = (
        "alive",
        "beats",
        "due",
        "groups",
        "heard",
        "hears",
        "id",
        "incarnation",
        "kept",
        "messages",
        "pokes",
        "quiesces",
        "replies",
    )

    def __init__(self, id: NodeId, now: int) -> None:
        self.id = id
        self.groups = 0
        self.kept = False
        self.heard = now
        self.alive = True
        self.incarnation = 0
        self.hears = 0
        self.due = True
        self.messages: list[tuple[int, Message]] = []
        self.beats = _Rows(len(BEAT_COLUMNS))
        self.replies = _Rows(len(REPLY_COLUMNS))
        self.quiesces = _Rows(len(QUIESCE_COLUMNS))
        self.pokes = _Rows(1)

    def has_any(self) -> bool:
        return bool(
            self.due
            or self.messages
            or self.beats.count
            or self.replies.count
            or self.quiesces.count
            or self.pokes.count
        )


class RaftGroups:
    """Runs many Raft groups on one node, and batches their messages to each other node.

    Args:
        node_id: this node, in all of its groups.
        incarnation: 1 or more, and higher at every process start. Use a counter on disk, or the
            start time.
        config: settings for `create`. Node heartbeats use its `election_ticks` and
            `heartbeat_ticks` too. Use the same on all nodes.
        rows_hint: the number of groups to preallocate.
        peers: nodes to accept envelopes from, even before they are members of a group.
        quiesce_ticks: idle time before a group quiesces. Default: 2 * `election_ticks`. 0: never.
        seed: seeds the wake-up jitter and each group's core.

    Raises:
        ConfigError, MembershipError: an argument is invalid.
    """

    def __init__(
        self,
        node_id: NodeId,
        *,
        incarnation: int,
        config: Config | None = None,
        rows_hint: int = 0,
        peers: Iterable[NodeId] = (),
        quiesce_ticks: int | None = None,
        seed: int = 0,
    ) -> None:
        self.id = check_id(node_id)
        if isinstance(incarnation, bool) or not isinstance(incarnation, int):
            raise ConfigError(f"incarnation={incarnation!r} is not an int")
        if not 1 <= incarnation <= INCARNATION_MAX:
            raise ConfigError(f"incarnation={incarnation} is not in 1 ... {INCARNATION_MAX}")
        if config is None:
            config = Config()
        elif not isinstance(config, Config):
            raise ConfigError(f"config={config!r} is not a Config")
        if not 0 <= rows_hint <= GROUPS_MAX:
            raise ConfigError(f"rows_hint={rows_hint} is not in 0 ... {GROUPS_MAX}")
        if quiesce_ticks is None:
            quiesce_ticks = 2 * config.election_ticks
        if quiesce_ticks < 0:
            raise ConfigError(f"quiesce_ticks={quiesce_ticks} is below 0")
        self.incarnation = incarnation
        self.config = config
        self.quiesce_ticks = quiesce_ticks
        #: Ticks since this object was made.
        self.now = 0
        self.rejected: dict[str, int] = {}
        self._random = seed % (RANDOM_MODULUS - 1) + 1
        self._timers = Timers(rows_hint)
        self._slots: list[_Slot | None] = [None] * rows_hint
        self._free = list(range(rows_hint - 1, -1, -1))
        self._by_group: dict[int, _Slot] = {}
        self._touched: list[_Slot] = []
        self._peers: dict[NodeId, _Peer] = {}
        self._shared_memberships: dict[tuple[NodeId, ...], Membership] = {}
        # One quorum system for all groups of the same voters; it is immutable.
        self._groups_config = replace(config, quorum=lru_cache(SHARED_QUORUMS)(config.quorum))
        self._beat_due = config.heartbeat_ticks
        for peer in peers:
            self.add_peer(peer)

    # --- adding and removing groups ----------------------------------------------------------

    def create(
        self, group: int, voters: Iterable[NodeId] | Membership = (), **recovered: Any
    ) -> Raft:
        """Create and run a group's core: `Raft(id, voters, config=config, **recovered)`.

        Groups with the same voters share their membership and quorum objects.

        Raises:
            GroupError: the group exists, or `group` is not a valid number.
            MembershipError, LogError: see `Raft`.
        """
        self._check_group(group)
        if not isinstance(voters, Membership):
            named = tuple(voters)
            shared = self._shared_memberships.get(named)
            if shared is None:
                shared = self._shared_memberships[named] = Membership(named)
            voters = shared
        recovered.setdefault("config", self._groups_config)
        recovered.setdefault("seed", self._draw() << 31 | self._draw())
        raft = Raft(self.id, voters, **recovered)
        self.add(group, raft)
        return raft

    def add(self, group: int, raft: Raft) -> None:
        """Run an existing core. From now on, use it only through this object.

        Raises:
            GroupError: the group exists, its number is invalid, or the core is another node's.
        """
        self._check_group(group)
        if raft.id != self.id:
            raise GroupError(f"the core belongs to node {raft.id!r}, not to {self.id!r}")
        if not self._free:
            before = len(self._slots)
            after = min(max(2 * before, 64), GROUPS_MAX)
            if before == after:
                raise GroupError(f"there are {before} groups, which is the limit")
            self._timers.grow(after)
            self._slots.extend([None] * (after - before))
            self._free.extend(range(after - 1, before - 1, -1))
        row = self._free.pop()
        slot = _Slot(group, row, raft, self.now - raft.now)
        self._slots[row] = slot
        self._by_group[group] = slot
        self._touch(slot)

    def remove(self, group: int) -> Raft:
        """Stop running a group, and return its core. Its queued messages are still sent.

        Peers are not told. If this node leads the group, it stalls until another node proposes. So
        first transfer leadership, or change the membership.

        Raises:
            GroupNotFound: there is no such group.
        """
        slot = self._slot(group)
        self._sync(slot)
        del self._by_group[group]
        self._slots[slot.row] = None
        self._free.append(slot.row)
        self._timers.stop(slot.row)
        slot.row = -1
        self._count_members(slot.membership, -1)
        return slot.raft

    def _check_group(self, group: int) -> None:
        if isinstance(group, bool) or not isinstance(group, int) or not 0 <= group <= GROUP_ID_MAX:
            raise GroupError(f"group {group!r} is not an int in 0 ... {GROUP_ID_MAX}")
        if group in self._by_group:
            raise GroupError(f"group {group} exists already")

    def __getitem__(self, group: int) -> Raft:
        """Return a group's core with its clock up to date, and mark it for `ready()`.

        Look the core up again after each tick, or its clock falls behind.

        Raises:
            GroupNotFound: there is no such group.
        """
        slot = self._slot(group)
        self._sync(slot)
        if not slot.touched:
            slot.touched = True
            self._touched.append(slot)
        return slot.raft

    def __contains__(self, group: object) -> bool:
        return group in self._by_group

    def __iter__(self) -> Iterator[int]:
        return iter(self._by_group)

    def __reversed__(self) -> Iterator[int]:
        return reversed(self._by_group)

    def __len__(self) -> int:
        return len(self._by_group)

    def _slot(self, group: int) -> _Slot:
        slot = self._by_group.get(group)
        if slot is None:
            raise GroupNotFound(f"there is no group {group!r} on node {self.id!r}")
        return slot

    def add_peer(self, node: NodeId) -> None:
        """Accept envelopes from `node` even if it is in no group. A joining node needs this."""
        if node != self.id:
            self._peer(check_id(node)).kept = True

    def _peer(self, node: NodeId) -> _Peer:
        peer = self._peers.get(node)
        if peer is None:
            peer = self._peers[node] = _Peer(node, self.now)
        return peer

    def _count_members(self, membership: Membership | None, by: int) -> None:
        if membership is not None:
            for node in membership.members:
                if node != self.id:
                    peer = self._peer(node)
                    peer.groups += by

    # --- time --------------------------------------------------------------------------------

    def tick(self) -> None:
        """Advance all groups by one tick."""
        self.now += 1
        fired = self._timers.tick()
        if len(fired):
            slots = self._slots
            for row in fired.tolist():
                slot = slots[row]
                if slot is not None:
                    self._on_fired(slot)
        if self.now >= self._beat_due:
            self._beat_due = self.now + self.config.heartbeat_ticks
            for peer in list(self._peers.values()):
                peer.due = True
                if peer.alive and self.now - peer.heard >= self.config.election_ticks:
                    peer.alive = False
                    self._wake_groups_of(peer, True)

    def _on_fired(self, slot: _Slot) -> None:
        raft = slot.raft
        slot.armed = NEVER
        now = self.now - slot.origin
        if slot.waking:
            slot.waking = False
            if raft.quiesced:
                self._wake(slot)
                return
        if now < raft.timers.deadline:
            # The deadline was postponed since the row was armed, or the group is quiesced.
            if raft.timers.deadline < NEVER:
                self._arm(slot)
            return
        if raft.role_number == LEADER and self._comes_to_rest(slot, now):
            self._touch(slot)
            return
        raft.tick(now - raft.now)
        self._touch(slot)

    def _comes_to_rest(self, slot: _Slot, now: int) -> bool:
        """Quiesce a group whose leader is about to send a heartbeat, if it has been idle."""
        raft = slot.raft
        last = raft.log.last
        if last != slot.idle_last:
            slot.idle_last = last
            slot.idle_from = now
            return False
        if now - slot.idle_from < self.quiesce_ticks or not self.quiesce_ticks:
            return False
        absent: list[NodeId] = []
        for node in raft.progress:
            peer = self._peers.get(node)
            if peer is None:
                return False
            if not peer.alive:
                absent.append(node)
            elif peer.hears != self.incarnation:
                return False
        return raft.quiesce(absent)

    def _sync(self, slot: _Slot) -> None:
        """Bring the core's clock up to this tick. No timer fires on the way."""
        raft = slot.raft
        behind = self.now - slot.origin - raft.now
        if behind:
            raft.tick(behind)

    def _arm(self, slot: _Slot) -> None:
        """Arm the row for the core's deadline."""
        now = self.now - slot.origin
        ticks = min(max(slot.raft.timers.deadline - now, 1), TIMER_TICKS_MAX)
        self._timers.set(slot.row, ticks)
        slot.armed = now + ticks

    def _touch(self, slot: _Slot) -> None:
        """After a call into the core, mark it for `ready()` and update its row."""
        if not slot.touched:
            slot.touched = True
            self._touched.append(slot)
        self._settle(slot)

    def _settle(self, slot: _Slot) -> None:
        """Update the slot from the core's deadline, quiescence and membership."""
        raft = slot.raft
        if raft.timers.deadline < slot.armed:
            self._arm(slot)
        if raft.quiesced != slot.resting:
            slot.resting = raft.quiesced
            slot.idle_from = raft.now
        if raft.membership is not slot.membership:
            self._count_members(raft.membership, 1)
            self._count_members(slot.membership, -1)
            slot.membership = raft.membership

    def _draw(self) -> int:
        """Lehmer's generator, as in the core."""
        self._random = self._random * 48271 % RANDOM_MODULUS
        return self._random

    # --- quiescence: liveness is tracked per node --------------------------------------------

    def _wake_groups_of(self, peer: _Peer, died: bool) -> None:
        """Schedule the quiesced groups of a node that died or returned to wake.

        O(groups), but once per such event, not per tick.
        """
        node = peer.id
        # Followers campaign when their timers might have fired; leaders wake before a follower's
        # timer does.
        follower_ticks = self.config.election_ticks
        leader_ticks = max(1, follower_ticks // 2)
        for slot in self._by_group.values():
            raft = slot.raft
            if not raft.quiesced or slot.waking:
                continue
            if raft.role_number == LEADER:
                if node in raft.progress:
                    self._wake_later(slot, leader_ticks)
            elif died and raft.leader == node:
                self._wake_later(slot, follower_ticks)

    def _wake_later(self, slot: _Slot, ticks_max: int) -> None:
        ticks = 1 + self._draw() % ticks_max
        slot.waking = True
        slot.armed = self.now - slot.origin + ticks
        self._timers.set(slot.row, ticks)

    def _wake(self, slot: _Slot) -> None:
        """Wake a group at the tick that `_wake_later` drew."""
        raft = slot.raft
        self._sync(slot)
        raft.wake()
        if raft.role_number != LEADER and not self._outranked(raft):
            # The leader's node died, and the random delay has passed, so campaign now. A node that
            # cannot lead, or must respect a lease, waits for its timer.
            with suppress(MembershipError, ProposalRefused):
                raft.campaign()
        self._touch(slot)

    def _outranked(self, raft: Raft) -> bool:
        """Whether a live voter has a higher priority."""
        priorities = raft.config.priorities
        if not priorities:
            return False
        own = priorities.get(self.id, 0)
        for voter in raft.membership.voters:
            peer = self._peers.get(voter)
            if priorities.get(voter, 0) > own and peer is not None and peer.alive:
                return True
        return False

    def _wakes(self, slot: _Slot, message: Message) -> bool:
        """Wake a quiesced group if `message` requires it. Return whether to deliver it."""
        raft = slot.raft
        if isinstance(message, AppendReply):
            if raft.role_number == LEADER and (message.refused or message.match < raft.log.last):
                raft.wake()  # the follower lost entries
        elif isinstance(message, RequestVote):
            raft.wake()
            if raft.role_number == LEADER:
                return True
            leader = raft.leader
            if (
                leader is not None
                and leader != message.sender
                and not message.transfer
                and message.term > raft.term
            ):
                peer = self._peers.get(leader)
                if peer is not None and peer.alive:
                    at = peer.pokes.next()
                    peer.pokes.numbers[at, 0] = slot.group
                    return False
        return True

    # --- input -------------------------------------------------------------------------------

    def propose(self, group: int, payloads: Commands) -> int:
        """Propose commands to one group; see `Raft.propose`.

        Raises:
            GroupNotFound: there is no such group.
        """
        slot = self._slot(group)
        self._sync(slot)
        try:
            return slot.raft.propose(payloads)
        finally:
            self._touch(slot)

    def read_index(self, group: int, context: bytes) -> None:
        """Request a linearizable read in one group; see `Raft.read_index`.

        Raises:
            GroupNotFound: there is no such group.
        """
        slot = self._slot(group)
        self._sync(slot)
        slot.raft.read_index(context)
        self._touch(slot)

    def step(self, group: int, message: Message) -> None:
        """Process one message that arrived outside an envelope; see `Raft.step`.

        Raises:
            GroupNotFound: there is no such group.
        """
        self._step(self._slot(group), message)

    def _step(self, slot: _Slot, message: Message) -> None:
        self._sync(slot)
        if not slot.raft.quiesced or self._wakes(slot, message):
            slot.raft.step(message)
        self._touch(slot)

    def receive(self, envelope: Envelope) -> None:
        """Process an envelope. An invalid one is counted in `rejected` and changes nothing.

        Raises:
            SettingTypeError: the argument is not an `Envelope`.
        """
        if not isinstance(envelope, Envelope):
            raise SettingTypeError(f"receive() takes an Envelope, not {envelope!r}")
        problem = self._implausible(envelope)
        if problem is not None:
            self._reject(problem, 1)
            return
        peer = self._peers[envelope.sender]
        self._hear(peer, envelope.heartbeat)

        me = self.id
        sender = peer.id
        by_group = self._by_group
        strange = 0
        for group, message in envelope.messages:
            slot = by_group.get(group)
            if slot is None:
                strange += 1
            else:
                self._step(slot, message)
        rows = _numbers(envelope.beats)
        for at in range(rows.shape[0]):
            slot = by_group.get(rows[at, 0])
            if slot is None:
                strange += 1
            else:
                self._on_beat(
                    slot, peer, rows[at, 1], rows[at, 2], rows[at, 3], rows[at, 4], rows[at, 5]
                )
        rows = _numbers(envelope.replies)
        for at in range(rows.shape[0]):
            slot = by_group.get(rows[at, 0])
            if slot is None:
                strange += 1
            else:
                self._on_reply(slot, peer, rows[at, 1], rows[at, 2], rows[at, 3])
        for group, term, index in envelope.quiesces.tolist():
            slot = by_group.get(group)
            if slot is None:
                strange += 1
            else:
                self._step(slot, Quiesce(sender, me, term, index))
        for group in envelope.pokes[:, 0].tolist():
            slot = by_group.get(group)
            if slot is None:
                strange += 1
            elif slot.raft.quiesced and slot.raft.role_number == LEADER:
                self._sync(slot)
                slot.raft.wake()
                self._touch(slot)
        if strange:
            self._reject("unknown group", strange)

    def _on_beat(
        self,
        slot: _Slot,
        peer: _Peer,
        term: int,
        prev_index: int,
        prev_term: int,
        commit: int,
        round: int,
    ) -> None:
        self._sync(slot)
        if slot.raft.beat(peer.id, term, prev_index, commit, round):
            self._answer(slot, peer, term, prev_index, round)
        else:
            self._step(
                slot,
                append_entries(peer.id, self.id, term, prev_index, prev_term, commit, round, None),
            )

    def _on_reply(self, slot: _Slot, peer: _Peer, term: int, match: int, round: int) -> None:
        self._sync(slot)
        if not slot.raft.beat_answered(peer.id, term, match, round):
            self._step(slot, accepted(peer.id, self.id, term, match, round))

    def _answer(self, slot: _Slot, peer: _Peer, term: int, match: int, round: int) -> None:
        at = peer.replies.next()
        peer.replies.numbers[at, 0] = slot.group
        peer.replies.numbers[at, 1] = term
        peer.replies.numbers[at, 2] = match
        peer.replies.numbers[at, 3] = round

    def _hear(self, peer: _Peer, heartbeat: NodeHeartbeat) -> None:
        """Record an envelope from `peer`, which is therefore alive."""
        peer.heard = self.now
        peer.hears = heartbeat.hears
        if peer.incarnation != heartbeat.incarnation:
            # Even the first envelope may follow a restart.
            peer.incarnation = heartbeat.incarnation
            peer.alive = True
            peer.due = True
            self._wake_groups_of(peer, True)
        elif not peer.alive:
            peer.alive = True
            peer.due = True
            self._wake_groups_of(peer, False)

    def _implausible(self, envelope: Envelope) -> str | None:
        """Why no correct peer can have sent `envelope`, or None."""
        if envelope.to != self.id:
            return "not addressed to this node"
        try:
            peer = self._peers.get(envelope.sender)
        except TypeError:
            peer = None
        if peer is None:
            return "unknown peer"
        heartbeat = envelope.heartbeat
        if (
            not isinstance(heartbeat, NodeHeartbeat)
            or type(heartbeat.incarnation) is not int
            or type(heartbeat.hears) is not int
            or not 1 <= heartbeat.incarnation <= INCARNATION_MAX
            or not 0 <= heartbeat.hears <= INCARNATION_MAX
        ):
            return "impossible heartbeat"
        if heartbeat.incarnation < peer.incarnation:
            return "of an earlier life"
        if not (
            _is_table(envelope.beats, len(BEAT_COLUMNS))
            and _is_table(envelope.replies, len(REPLY_COLUMNS))
            and _is_table(envelope.quiesces, len(QUIESCE_COLUMNS))
            and _is_table(envelope.pokes, 1)
        ):
            return "impossible table"
        messages = envelope.messages
        if not isinstance(messages, list) or len(messages) > ENVELOPE_ROWS_MAX:
            return "impossible messages"
        for item in messages:
            if (
                type(item) is not tuple
                or len(item) != 2
                or type(item[0]) is not int
                or not isinstance(item[1], Message)
            ):
                return "impossible messages"
            if item[1].sender != envelope.sender or item[1].to != self.id:
                return "message of another"
        return None

    def _reject(self, reason: str, count: int) -> None:
        self.rejected[reason] = self.rejected.get(reason, 0) + count

    # --- output ------------------------------------------------------------------------------

    def ready(self) -> list[tuple[int, Ready]]:
        """Return (group, `Ready`) for each group with something to persist, apply or answer.

        Only groups touched since the last call are visited. Do not send their messages: use
        `take_messages()`. A group may appear again before its last `Ready` is reported;
        `ringleader.consensus.ready` has the rules for that.
        """
        work: list[tuple[int, Ready]] = []
        touched = self._touched
        self._touched = []
        for slot in touched:
            slot.touched = False
            if slot.row < 0:
                continue  # removed
            raft = slot.raft
            self._settle(slot)
            messages = raft.take_messages()
            if messages is not None:
                if messages:
                    self._post(slot, messages)
            elif raft.has_ready:
                ready = raft.ready()
                if ready.early == len(ready.messages):
                    self._post(slot, ready.messages)
                    ready.messages = []
                else:
                    self._post(slot, ready.messages[: ready.early])
                    ready.messages = ready.messages[ready.early :]
                    ready.early = 0
                work.append((slot.group, ready))
                if raft.has_ready:
                    slot.touched = True
                    self._touched.append(slot)
            self._settle(slot)
        return work

    def advance(self, work: Iterable[tuple[int, Ready]]) -> None:
        """Report that `work` is persisted and applied.

        Raises:
            MisuseError: see `Raft.advance`.
        """
        for group, ready in work:
            slot = self._by_group.get(group)
            if slot is not None:
                self._sync(slot)
                slot.raft.advance(ready)
                self._release(slot, ready)

    def persisted(self, work: Iterable[tuple[int, Ready]]) -> None:
        """Report that the writes of `work` are durable.

        Raises:
            MisuseError: see `Raft.persisted`.
        """
        for group, ready in work:
            slot = self._by_group.get(group)
            if slot is not None:
                self._sync(slot)
                slot.raft.persisted(ready)
                self._release(slot, ready)

    def applied(self, group: int, index: int) -> None:
        """Report that the group's state machine has applied all entries up to `index`.

        Raises:
            MisuseError: see `Raft.applied`.
        """
        slot = self._by_group.get(group)
        if slot is not None:
            slot.raft.applied(index)

    def _release(self, slot: _Slot, ready: Ready) -> None:
        if ready.messages:
            self._post(slot, ready.messages)
            ready.messages = []
        self._touch(slot)

    def _post(self, slot: _Slot, messages: list[Any]) -> None:
        """Queue messages for `take_messages()`."""
        group = slot.group
        for message in messages:
            peer = self._peer(message.to)
            kind = type(message)
            if kind is AppendEntries and message.block is None:
                beat = message
                at = peer.beats.next()
                peer.beats.numbers[at, 0] = group
                peer.beats.numbers[at, 1] = beat.term
                peer.beats.numbers[at, 2] = beat.prev_index
                peer.beats.numbers[at, 3] = beat.prev_term
                peer.beats.numbers[at, 4] = beat.commit
                peer.beats.numbers[at, 5] = beat.round
            elif kind is AppendReply and not message.refused:
                reply = message
                self._answer(slot, peer, reply.term, reply.match, reply.round)
            elif kind is Quiesce:
                rest = message
                at = peer.quiesces.next()
                peer.quiesces.numbers[at, 0] = group
                peer.quiesces.numbers[at, 1] = rest.term
                peer.quiesces.numbers[at, 2] = rest.index
            else:
                peer.messages.append((group, message))

    def take_messages(self) -> dict[NodeId, Envelope]:
        """Return one envelope for each peer with queued messages or a heartbeat due."""
        envelopes: dict[NodeId, Envelope] = {}
        gone: list[NodeId] = []
        for node, peer in self._peers.items():
            if peer.groups <= 0 and not peer.kept:
                gone.append(node)  # it left its last group: send what is queued, then drop it
                peer.due = False
            if not peer.has_any():
                continue
            envelopes[node] = Envelope(
                self.id,
                node,
                NodeHeartbeat(self.incarnation, peer.incarnation if peer.alive else 0),
                peer.messages,
                peer.beats.take(),
                peer.replies.take(),
                peer.quiesces.take(),
                peer.pokes.take(),
            )
            peer.due = False
            peer.messages = []
        for node in gone:
            del self._peers[node]
        return envelopes

    # --- monitoring --------------------------------------------------------------------------

    def status(self) -> GroupsStatus:
        """Count the groups by state. O(groups)."""
        leaders = leaderless = quiesced = waking = 0
        for slot in self._by_group.values():
            raft = slot.raft
            leaders += raft.role_number == LEADER
            leaderless += raft.leader is None
            quiesced += raft.quiesced
            waking += raft.quiesced and slot.waking
        nodes = []
        for peer in self._peers.values():
            nodes.append(
                NodeStatus(
                    id=peer.id,
                    alive=peer.alive,
                    hears_us=peer.hears == self.incarnation,
                    incarnation=peer.incarnation,
                    silent_ticks=self.now - peer.heard,
                    groups=peer.groups,
                )
            )
        return GroupsStatus(
            id=self.id,
            incarnation=self.incarnation,
            ticks=self.now,
            groups=len(self._by_group),
            leaders=leaders,
            leaderless=leaderless,
            quiesced=quiesced,
            waking=waking,
            touched=len(self._touched),
            nodes=tuple(nodes),
            rejected=dict(self.rejected),
        )

    def __repr__(self) -> str:
        return f"<RaftGroups of {self.id!r}: {len(self._by_group)} groups, tick {self.now}>"


def _numbers(table: Table) -> Any:
    """Prepare a table for reading cell by cell: C integers if compiled, else Python ints."""
    if not COMPILED:
        return table.astype(object)
    return table if table.flags.writeable else table.copy()


def _is_table(table: object, columns: int) -> bool:
    """Whether `table` has `columns` columns of valid terms and indices."""
    return table is EMPTY[columns] or (
        type(table) is np.ndarray
        and table.dtype == np.uint64
        and table.ndim == 2
        and table.shape[1] == columns
        and table.shape[0] <= ENVELOPE_ROWS_MAX
        and (not table.size or int(table.max()) <= INDEX_MAX)
    )
