"""The base of all checkers: restarts, hard state, applied commands, replies to clients, and reports
of violations.

A checker observes each node from outside: its writes (`wrote`), their confirmations (`synced`), its
messages (`sent`), its applied commands (`applied`), and its state after every event (`after`). The
rules are in `sim.invariants` (Raft) and `sim.paxos_invariants` (Multi-Paxos).
"""

from __future__ import annotations

import copy
import zlib
from collections import Counter, deque
from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import Any, ClassVar, Generic, NoReturn, TypeVar

from ringleader.consensus.config import CoreConfig
from ringleader.consensus.constants import MEMBERSHIP
from ringleader.consensus.log import CONTROL_BIT, Block
from ringleader.consensus.membership import Membership, NodeId
from ringleader.consensus.message import ReadReply, TimeoutNow
from ringleader.consensus.quorum import QuorumSystem
from ringleader.consensus.ready import HardState, Ready, Snapshot
from ringleader.consensus.repair import ABSTAINS, LossNotice
from ringleader.errors import InvariantViolation
from ringleader.sim.clock import Clock
from ringleader.sim.invariants import Invariant

S = TypeVar("S", bound="BaseShadow")

#: Selects the term in a *word*, which is an entry's term with `CONTROL_BIT` set if the entry is a
#: control entry.
TERM_MASK = CONTROL_BIT - 1
#: Number of events reported with a violation.
STORY_EVENTS = 60


class BaseShadow:
    """The checker's record of one node. It outlives the node's crashes.

    durable_term, durable_vote      the hard state that its disk has confirmed.
    snapshot        index of the latest snapshot that is durable.
    stable          the last index that the core considers durable.
    pending         unconfirmed writes, oldest first: tuples that begin with the `Ready`.
    life            1, 2, ...: one for each start.
    leads           the term in which it leads, or 0.
    term, vote, role, commit, applied, membership, last     as of the last event of this process.
    chain           the CRC of all applied commands.
    """

    __slots__ = (
        "applied",
        "boot",
        "chain",
        "commit",
        "durable_term",
        "durable_vote",
        "id",
        "last",
        "leads",
        "membership",
        "pending",
        "role",
        "snapshot",
        "stable",
        "term",
        "up",
        "vote",
    )

    def __init__(self, node: NodeId) -> None:
        self.id = node
        self.durable_term = 0
        self.durable_vote: NodeId | None = None
        self.snapshot = 0
        self.pending: deque[tuple[Any, ...]] = deque()
        self.boot = 0
        self.up = False
        self.begin()

    def begin(self) -> None:
        self.term = 0
        self.vote: NodeId | None = None
        self.role = "follower"
        self.leads = 0
        self.commit = 0
        self.applied = 0
        self.chain = 0
        self.membership: Membership | None = None
        self.last = 0
        self.stable = 0
        self.pending.clear()

    def copy(self: S) -> S:
        """A record that later events do not change."""
        other = copy.copy(self)
        other.pending = self.pending.copy()
        return other

    def end(self) -> int:
        """The highest index of an entry that the node's disk may hold."""
        raise NotImplementedError


class Checker(Generic[S]):
    """Watches a group; raises `InvariantViolation` at the first event that breaks an invariant.

    Args:
        voters: the initial membership.
        clock: gives the time of a violation.
        config: the settings of all nodes.
        describe: formats an event of the trace.
        elected: called when a node is elected.
    """

    invariants: ClassVar[tuple[Invariant, ...]]
    #: The family's word for a log position.
    place: ClassVar[str]

    def __init__(
        self,
        voters: Membership,
        clock: Clock,
        config: CoreConfig,
        *,
        describe: Callable[[tuple[Any, ...]], str] = repr,
        elected: Callable[[], None] | None = None,
    ) -> None:
        self.initial = voters
        self.pre_vote = config.pre_vote
        self._quorum = config.quorum
        self._systems: dict[tuple[NodeId, ...], QuorumSystem] = {}
        self.describe = describe
        self.elected = elected
        self.clock = clock
        self.shadows: dict[NodeId, S] = {}
        #: By index: the CRC of all payloads applied up to there.
        self.chain: list[int] = [0]
        #: Term -> its leader.
        self.leaders: dict[int, NodeId] = {}
        #: (term, node): the leader of this term told the node to campaign.
        self.told: set[tuple[int, NodeId]] = set()
        #: The highest index of a write that was acknowledged to a client.
        self.acknowledged = 0
        #: The nodes whose disk was ever put back.
        self.rolled_back: set[NodeId] = set()
        #: Node -> what it knows to have lost: the end of its log, and the term of its last vote.
        self.forgotten: dict[NodeId, tuple[int, int]] = {}
        self.coverage: Counter[str] = Counter()
        self.trace: deque[tuple[Any, ...]] = deque(maxlen=STORY_EVENTS)
        self._sent: dict[type, Callable[[S, Any, Any], None]] = {
            TimeoutNow: self._sent_timeout_now,
            ReadReply: self._sent_read_reply,
            LossNotice: self._sent_loss_notice,
        }
        self._names = {invariant.number: invariant.name for invariant in self.invariants}

    # --- implemented by each family ----------------------------------------------------------

    def _new_shadow(self, node: NodeId) -> S:
        raise NotImplementedError

    @property
    def committed_last(self) -> int:
        """The highest commit index known to any node. A read must see at least this."""
        raise NotImplementedError

    def mark_witness(self, node: NodeId) -> None:
        """A node is a witness: its log has no payloads."""
        raise NotImplementedError

    def has_successor(self, left: Iterable[NodeId]) -> bool:
        """Whether a node in `left` can lead the others."""
        return True

    def configurations(self) -> Iterable[Membership]:
        """Configurations that may still decide something, apart from those active on nodes."""
        raise NotImplementedError

    def loaded(self, node: NodeId, log: Any, aside: Iterable[Block]) -> None:
        """A node recovered these entries. Called before its core can change them."""

    def started(
        self, node: NodeId, core: Any, hard_state: HardState, snapshot: Snapshot | None, log: Any
    ) -> None:
        """A node starts from its recovered state."""
        raise NotImplementedError

    def died(self, node: NodeId, core: Any) -> None:
        """A node died within a step."""
        raise NotImplementedError

    def wrote(self, node: NodeId, core: Any, ready: Ready) -> None:
        """A node hands `ready` to its disk."""
        raise NotImplementedError

    def _synced(self, s: S, ready: Ready, pending: Any) -> None:
        """The disk confirms `ready`, the oldest pending write."""
        raise NotImplementedError

    def after(self, node: NodeId, core: Any) -> None:
        """Check the changes of a node's state after an event."""
        raise NotImplementedError

    def applied(
        self, node: NodeId, core: Any, first: int, last: int, items: list[tuple[int, bytes]]
    ) -> int:
        """The state machine applies the commands `items` among the entries `first` ... `last`.
        Return the CRC of all its applied commands."""
        raise NotImplementedError

    def _check_leader(self, s: S, core: Any) -> None:
        """Check a node's claim to lead a term, and record it in `leaders`."""
        raise NotImplementedError

    def _was_told(self, s: S, term: int) -> bool:
        """Whether the leader of `term` campaigned because of a leadership transfer."""
        raise NotImplementedError

    def _command(self, index: int) -> tuple[int, bytes] | None:
        """The committed command at `index`, with its index; None: a control entry."""
        raise NotImplementedError

    def _votes(self, message: Any) -> bool:
        """Whether `message` asks for a vote or grants one."""
        raise NotImplementedError

    def _acknowledges(self, message: Any) -> bool:
        """Whether `message` tells a leader that its entries are accepted."""
        raise NotImplementedError

    def _forget_campaigns(self, node: NodeId, after: int) -> None:
        """A node has forgotten its own campaigns in terms above `after`, and may repeat them."""
        raise NotImplementedError

    # --- violations --------------------------------------------------------------------------

    def violate(self, number: int, node: NodeId | None, text: str) -> NoReturn:
        story = tuple(self.describe(event) for event in self.trace)
        where = "" if node is None else f" by node {node}"
        time = self.clock.now_us / 1e6
        raise InvariantViolation(
            f"invariant {number} ({self._names[number]}) broken{where} at {time:.6f} s: {text}",
            number=number,
            node=node,
            time=time,
            story=story,
        )

    def shadow(self, node: NodeId) -> S:
        found = self.shadows.get(node)
        if found is None:
            found = self.shadows[node] = self._new_shadow(node)
        return found

    # --- quorums -----------------------------------------------------------------------------

    def _system(self, voters: tuple[NodeId, ...]) -> QuorumSystem:
        """Return the quorum system of these voters, which is built and checked once."""
        system = self._systems.get(voters)
        if system is None:
            system = self._systems[voters] = self._quorum(voters)
            self._check_system(system)
        return system

    def _check_system(self, system: QuorumSystem) -> None:
        """Check a quorum system before its first use. The default checks nothing."""

    # --- restarts ----------------------------------------------------------------------------

    def crashed(self, node: NodeId) -> None:
        self.shadows[node].up = False

    def _check_hard_state(self, s: S, hard_state: HardState, snapshot_index: int) -> None:
        """Check the recovered promise, vote and snapshot (invariant 6)."""
        if hard_state.term < s.durable_term:
            self.violate(
                6, s.id, f"restarts in term {hard_state.term}, was durable in {s.durable_term}"
            )
        if (
            hard_state.term == s.durable_term
            and s.durable_vote not in (None, ABSTAINS)
            and hard_state.vote != ABSTAINS
            and hard_state.vote != s.durable_vote
        ):
            self.violate(
                6,
                s.id,
                f"its durable vote in term {hard_state.term} was for {s.durable_vote}, "
                f"after the restart it is {hard_state.vote}",
            )
        written = {(s.durable_term, s.durable_vote)}
        for ready, *_ in s.pending:
            if ready.hard_state is not None:
                written.add((ready.hard_state.term, ready.hard_state.vote))
        if (hard_state.term, hard_state.vote) not in written:
            self.violate(6, s.id, f"restarts with {hard_state!r}, which it never wrote")
        if snapshot_index < s.snapshot:
            self.violate(6, s.id, f"lost its snapshot at {s.snapshot}: has {snapshot_index}")

    def _begin_boot(self, s: S, core: Any, hard_state: HardState, snapshot_index: int) -> None:
        s.begin()
        s.boot += 1
        s.up = True
        s.snapshot = snapshot_index
        s.durable_term, s.durable_vote = hard_state.term, hard_state.vote
        s.term, s.vote = core.term, core.vote

    # --- lost entries: the invariant REPAIR----------------------------------------------------

    def violate_repair(self, node: NodeId, text: str) -> NoReturn:
        self.violate(self.invariants[-1].number, node, text)

    def revert(self, shadow: S) -> None:
        """A stopped node's disk is again as it was when `shadow` was copied."""
        shadow = shadow.copy()
        shadow.boot, shadow.up = self.shadows[shadow.id].boot, False
        self.shadows[shadow.id] = shadow
        self.rolled_back.add(shadow.id)

    def noticed_loss(self, real: S) -> None:
        """A node has learned that it lost the disk that `real` describes."""
        voted_in = real.durable_term if real.durable_vote not in (None, real.id, ABSTAINS) else 0
        term = self.shadows[real.id].durable_term
        self.forgotten[real.id] = (real.end(), voted_in)
        self._forget_campaigns(real.id, term)
        if voted_in > term:
            self.coverage["later votes forgotten"] += 1

    def abstains(self, node: NodeId) -> bool:
        """Whether a node is under repair, or would be after a restart."""
        s = self.shadows.get(node)
        return s is not None and ABSTAINS in (s.vote, s.durable_vote)

    def _sent_after_loss(self, s: S, message: Any) -> None:
        end, voted_in = self.forgotten[s.id]
        if self._votes(message) and s.end() < end:
            self.violate_repair(
                s.id, f"sends {message!r}, but lacks entries up to {end} that it lost"
            )
        if self._acknowledges(message) and message.term < voted_in:
            self.violate_repair(s.id, f"sends {message!r}, but had voted in term {voted_in}")

    def _sent_loss_notice(self, s: S, core: Any, message: LossNotice) -> None:
        if message.to not in self.rolled_back:
            self.violate_repair(s.id, f"sends {message!r} to a node that has lost nothing")

    # --- the disk ----------------------------------------------------------------------------

    def synced(self, node: NodeId, ready: Ready) -> None:
        """The disk confirms `ready`."""
        s = self.shadows[node]
        if s.pending and s.pending[0][0] is ready:
            self._synced(s, ready, s.pending.popleft())
        elif s.pending and any(pending[0] is ready for pending in s.pending):
            self.violate(6, node, f"{ready!r} is confirmed before what was written earlier")

    def saved_snapshot(self, node: NodeId, index: int) -> None:
        """A node's own snapshot became durable."""
        s = self.shadows[node]
        if index > s.snapshot:
            s.snapshot = index

    # --- the network -------------------------------------------------------------------------

    def sent(self, node: NodeId, core: Any, messages: Iterable[Any]) -> None:
        """Messages leave a node."""
        s = self.shadows[node]
        checks = self._sent
        for message in messages:
            if message.sender != node or message.to == node:
                self.violate(10, node, f"sends {message!r}")
            if node in self.forgotten:
                self._sent_after_loss(s, message)
            check = checks.get(type(message))
            if check is not None:
                check(s, core, message)

    def _check_term_durable(self, s: S, message: Any) -> None:
        """Check that the sender's disk has confirmed the term of `message` (invariant 6)."""
        if message.term > s.durable_term:
            self.violate(6, s.id, f"sends {message!r}; its durable term is {s.durable_term}")

    def _check_chunk(self, s: S, message: Any) -> None:
        """Check that the chunk in `message` lies within its snapshot (invariant 10)."""
        if message.offset + len(message.data) > message.total_bytes:
            self.violate(10, s.id, f"sends {message!r}: the chunk exceeds the snapshot")

    def _sent_timeout_now(self, s: S, core: Any, message: TimeoutNow) -> None:
        self._check_term_durable(s, message)
        if self.leaders.get(message.term) != s.id:
            self.violate(10, s.id, f"sends {message!r} but does not lead that term")
        self.told.add((message.term, message.to))
        self.coverage["transfers sent"] += 1

    def _sent_read_reply(self, s: S, core: Any, message: ReadReply) -> None:
        if message.index:
            self._check_term_durable(s, message)
            self.coverage["read indices given to followers"] += 1

    # --- the node's state --------------------------------------------------------------------

    def _learn_leader(self, s: S, core: Any) -> None:
        if core.role == "leader" and s.leads != core.term:
            self._learn_role(s, core)

    def _learn_role(self, s: S, core: Any) -> None:
        role = core.role
        term = core.term
        if role != "leader":
            s.role = role
            if s.leads == term > 0:
                self.coverage["leaders that stepped down"] += 1
            s.leads = 0
            return
        if s.leads == term:
            return
        s.role = role
        self._check_leader(s, core)
        s.leads = term
        self.coverage["elections won"] += 1
        if self._was_told(s, term):
            self.coverage["transfers completed"] += 1
        if self.elected is not None:
            self.elected()

    def _learn_stable(self, s: S, stable: int, durable: list[int], words: list[int]) -> None:
        """Check that the log `words` matches the confirmed log `durable` up to `stable`, as the
        node claims (invariant 6)."""
        s.stable = stable
        if stable >= len(durable) or stable >= len(words) or durable[stable] != words[stable]:
            self.violate(6, s.id, f"considers {self.place} {stable} durable; it is not on the disk")

    def _violate_log_end(self, number: int, s: S, core: Any) -> NoReturn:
        """Report that a core's log does not end with the last entry that it gave its disk."""
        self.violate(
            number,
            s.id,
            f"its log ends at {core.log.last}, but what it handed to the disk at {s.last}",
        )

    def _check_commit_grows(self, s: S, commit: int) -> None:
        """Check that a node's commit index has not fallen (invariant 7)."""
        if commit < s.commit:
            self.violate(7, s.id, f"its commit index goes back from {s.commit} to {commit}")

    def after_pre_vote(self, node: NodeId, core: Any, term: int, message: Any) -> None:
        """A node received a pre-vote request while in `term`."""
        if core.term != term:
            self.violate(11, node, f"{message!r} moves it from term {term} to {core.term}")

    # --- the state machine -------------------------------------------------------------------

    def restored(self, node: NodeId, index: int, chain: int) -> None:
        """The state machine was replaced by a snapshot of the state after `index`."""
        s = self.shadows[node]
        if index < s.applied:
            self.violate(5, node, f"its state moves back from {s.applied} to {index}")
        if index >= len(self.chain) or self.chain[index] != chain:
            self.violate(5, node, f"the snapshot at {index} is not the state after {index}")
        s.applied, s.chain = index, chain

    def _check_apply_order(self, s: S, first: int, last: int) -> None:
        """Check that a batch begins right after the last applied entry (invariant 5)."""
        if first != s.applied + 1:
            self.violate(5, s.id, f"applies {first}..{last} after {s.applied}")

    def _apply(self, s: S, first: int, last: int, items: list[tuple[int, bytes]]) -> int:
        """Compare applied commands with the committed ones, and with other nodes."""
        at = first
        chain = s.chain
        chains = self.chain
        command = self._command
        for item in items:
            index, payload = item
            while at < index:
                self._apply_control(s, at, chain)
                at += 1
            if command(at) != item:
                self.violate(5, s.id, f"applies at {at} {payload!r}, which was not committed there")
            chain = zlib.crc32(payload, chain)
            if at == len(chains):
                chains.append(chain)
            elif chains[at] != chain:
                self.violate(5, s.id, f"its applied entries differ from other nodes' up to {at}")
            at += 1
        while at <= last:
            self._apply_control(s, at, chain)
            at += 1
        s.applied, s.chain = last, chain
        return chain

    def _apply_control(self, s: S, index: int, chain: int) -> None:
        if self._command(index) is not None:
            self.violate(5, s.id, f"does not apply the command at {index}")
        if index == len(self.chain):
            self.chain.append(chain)

    # --- clients -----------------------------------------------------------------------------

    def acknowledge(self, index: int) -> None:
        """A client was told that its write at `index` took effect."""
        if index > self.acknowledged:
            self.acknowledged = index

    def read_served(self, node: NodeId, floor: int) -> None:
        """A read that began when `floor` was committed is answered from this node's state."""
        applied = self.shadows[node].applied
        if applied < floor:
            self.violate(
                9,
                node,
                f"serves a read after {applied}, which began when {floor} was committed",
            )


@lru_cache(maxsize=64)
def read_block(block: Block) -> tuple[list[int], list[tuple[int, bytes]]]:
    """The words of a block's column of terms, and the (index, payload) of each entry.

    All nodes write the same blocks, so the result is cached by content. Do not change the lists.
    """
    if block.has_control:
        first = block.first
        return block.terms.tolist(), [
            (index, bytes(block[index])) for index in range(first, block.last + 1)
        ]
    if len(block) == 1:
        return [block.last_term], list(block)
    return block.terms.tolist(), list(block)


@lru_cache(maxsize=256)
def membership_of(payload: bytes) -> Membership | None:
    """The configuration that a control entry carries, or None."""
    return Membership.from_bytes(payload[1:]) if payload[:1] == MEMBERSHIP else None
