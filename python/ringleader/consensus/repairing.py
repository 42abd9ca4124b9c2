# cython: auto_pickle=False
"""Extends `CoreBase` by the repair of members that lost acknowledged entries.

`ringleader.consensus.repair` has the messages, the steps, and why they are safe. Each algorithm
decides which answer shows a loss, and calls `_on_loss`.

The file is plain Python. The build adds the C types of repairing.pxd.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

from ringleader.consensus.constants import CANDIDATE, FOLLOWER, NEVER
from ringleader.consensus.core import CoreBase
from ringleader.consensus.membership import NodeId
from ringleader.consensus.message import Message, TimeoutNow
from ringleader.consensus.progress import CoreProgress
from ringleader.consensus.ready import Ready
from ringleader.consensus.repair import (
    ABSTAINS,
    Abstention,
    LossNotice,
    RepairReply,
    RepairRequest,
)
from ringleader.errors import ProposalRefused
from ringleader.limits import INDEX_MAX


class RepairingCore(CoreBase):
    """The base of `Raft` and `MultiPaxos`. It takes the arguments of `CoreBase`.

    repairing       this node has lost entries that it acknowledged, and does not vote until it has
                    them back. Invariant: meanwhile `vote` is `ABSTAINS`.
    losses          how often this node has learned of such a loss, by member, itself included.
    announces_loss  whether a leader tells a member of its loss. Set it once every member, the
                    transport and the storage can handle what `consensus.repair` defines. Until
                    then, a member is repaired with the other messages alone, and goes on voting.
    """

    def __init__(self, *arguments: Any) -> None:
        CoreBase.__init__(self, *arguments)
        self.repairing = self.vote == ABSTAINS
        self.losses: dict[NodeId, int] = {self.id: 1} if self.repairing else {}
        self.announces_loss = False
        # The repair of this node: the nonce of its requests, and the leader's reply.
        self._nonce = self._draw() if self.repairing else 0
        self._repair: RepairReply | None = None
        #: Leader: whether some member may be under repair.
        self._repairs_peers = False
        #: Candidate: the election, as (term, pre), in which each voter last abstained.
        self._abstentions: dict[NodeId, tuple[int, bool]] = {}

    # --- additions to the methods of `CoreBase` ----------------------------------------------

    def _status(self) -> dict[str, Any]:
        return {**CoreBase._status(self), "repairing": self.repairing}

    def _on_deadline(self) -> None:
        if self.repairing:  # it does not campaign
            self._request_repair(0)  # wakes a quiesced leader
            self._set_election_deadline()
        else:
            CoreBase._on_deadline(self)

    def _on_leader_deadline(self) -> None:
        CoreBase._on_leader_deadline(self)
        if self._repairs_peers:
            self._announce_losses()
            self._check_repairs()

    def _receive(self, message: Message) -> None:
        CoreBase._receive(self, message)
        if self.repairing:
            self._try_end_repair()

    def _become_follower(self, term: int, leader: NodeId | None) -> None:
        CoreBase._become_follower(self, term, leader)
        self._repairs_peers = False
        if self.repairing:
            self.vote = ABSTAINS

    def campaign(self) -> None:
        """Start an election now, as if the election timeout had elapsed.

        Raises:
            MembershipError: this node is not a voter, or is a witness.
            ProposalRefused: the current leader may hold a lease, this node's disk hangs, or this
                node is being repaired.
        """
        if self.repairing:
            raise ProposalRefused(
                f"{self.id!r} cannot lead now: it has lost entries, and waits for a leader to "
                "send them again"
            )
        CoreBase.campaign(self)

    def _on_timeout_now(self, message: TimeoutNow) -> None:
        if not self.repairing:
            CoreBase._on_timeout_now(self, message)

    def _heard(self, peer: CoreProgress, round: int) -> None:
        CoreBase._heard(self, peer, round)
        if self._repairs_peers:
            self._check_repairs()

    def persisted(self, ready: Ready) -> None:
        """Report that the writes of `ready` are durable. Its messages may now be sent.

        Raises:
            MisuseError: an earlier one is not durable yet, or this one was reported before.
        """
        CoreBase.persisted(self, ready)
        if self.repairing:
            self._try_end_repair()

    # --- messages and elections --------------------------------------------------------------

    def _on_abstention(self) -> None:
        """Count the votes again, now that another voter abstains. Each algorithm implements it."""
        raise NotImplementedError

    def _step_repair(self, message: Message) -> None:
        """Process a message that is none of the algorithm's own."""
        if isinstance(message, Abstention):
            # A delayed one must not replace the record of this term's election.
            is_due = self.role_number < CANDIDATE if message.pre else message.term == self.term
            if is_due and self.role_number != FOLLOWER and self._knows_voter(message.sender):
                self._abstentions[message.sender] = (message.term, bool(message.pre))
                self._on_abstention()
        elif not isinstance(message, (LossNotice, RepairRequest, RepairReply)):
            self._reject("unknown message")
        elif message.term != self.term:
            return
        elif isinstance(message, RepairRequest):
            self._on_repair_request(message)
        elif self.role_number != FOLLOWER or message.sender != self.leader:
            return
        elif isinstance(message, LossNotice):
            self._on_loss_notice(message)
        elif self.repairing and message.nonce == self._nonce:
            self._repair = message

    def _knows_voter(self, node: NodeId) -> bool:
        """Whether `node` votes in any membership that this node knows."""
        return any(membership.is_voter(node) for _, membership in self.memberships)

    def _knows_all_voters(self) -> bool:
        """Leader: whether it knows every membership under which an entry may have been committed,
        and has inherited those entries. A Raft leader always does. Until a Multi-Paxos leader does,
        its repairs are provisional: the member accepts entries, but goes on abstaining."""
        return True

    def _departing_answered(self, round: int) -> bool:
        """Leader: whether the voters that an uncommitted change removes have answered `round`. In
        Multi-Paxos they are still among the peers."""
        return True

    def _abstainers(self) -> set[NodeId]:
        """The voters that abstained in the election of this term."""
        return {node for node, when in self._abstentions.items() if when == (self.term, False)}

    def _all_others_abstain(
        self, voters: Sequence[NodeId], voted: Collection[NodeId], term: int, pre: bool
    ) -> bool:
        """Whether some `voters` have `voted` for this node, and all the others abstain."""
        if not self._abstentions or not voted:
            return False
        for voter in voters:
            if voter not in voted and self._abstentions.get(voter) != (term, pre):
                return False
        return True

    # --- the leader's side ----------------------------------------------------------------------

    def _suspend(self, peer: CoreProgress) -> None:
        """Stop counting `peer`, which has lost entries, until all other voters have answered."""
        self._stir()
        if not peer.repairing:
            self.losses[peer.id] = self.losses.get(peer.id, 0) + 1
        peer.forget(self.commit, self._last)
        peer.match_round = self.round
        peer.counts_from = NEVER
        peer.check_round = self.round + 1
        self._repairs_peers = self._round_wanted = True

    def _on_loss(self, peer: CoreProgress) -> None:
        """An answer of `peer` has shown less than it acknowledged."""
        self._suspend(peer)
        peer.nonce = 0
        self._announce_losses()
        self._check_repairs()

    def _announce_losses(self) -> None:
        """Tell each member under repair of its loss, until its request shows that it knows."""
        for peer in self._peers:
            if self.announces_loss and not peer.nonce and peer.repairing:
                self._early.append(LossNotice(self.id, peer.id, self.term, self.round))

    def _on_repair_request(self, message: RepairRequest) -> None:
        peer = self.progress.get(message.sender)
        if peer is None:
            return
        if message.round > self.round:
            self._reject("answer to a round that was never sent")
            return
        self._stir()
        if message.nonce == peer.nonce:
            if not peer.check_round:
                self._grant_repair(peer)  # the reply was lost
        elif message.round > peer.match_round:  # else it may be from a repair that has ended
            self._suspend(peer)
            peer.nonce = message.nonce
        self._ignore(peer, message.round)

    def _ignore(self, peer: CoreProgress, round: int) -> None:
        """Count an answer toward no quorum. It still shows that `peer` is in this term."""
        if round > peer.ignored_round:
            peer.ignored_round = round
        self._check_repairs()

    def _check_repairs(self) -> None:
        """Begin to send the lost entries to each member for which all voters have answered."""
        self._repairs_peers = False
        for peer in self._peers:
            if peer.repair_index == INDEX_MAX and not peer.check_round and self._knows_all_voters():
                self._suspend(peer)  # repeat step 3, now with all voters
            if peer.check_round and self._others_answered(peer):
                peer.forget(self.commit, self._last)
                peer.check_round = 0
                peer.counts_from = self.round + 1
                peer.repair_index = max(self.commit, self.term_start)
                if not self._knows_all_voters():
                    peer.repair_index = INDEX_MAX
                self._round_wanted = True
                if peer.nonce:
                    self._grant_repair(peer)
            if peer.repairing:
                self._repairs_peers = True

    def _repeat_provisional_repairs(self) -> None:
        """Stop counting each member whose repair is provisional, until the voters of a newly chosen
        membership have answered too. The member may have forgotten a vote for one of them."""
        for peer in self._peers:
            if peer.repair_index == INDEX_MAX:
                self._suspend(peer)

    def _others_answered(self, peer: CoreProgress) -> bool:
        for other in self._peers:
            answered = max(other.round, other.ignored_round)
            if other is not peer and answered < peer.check_round and self._knows_voter(other.id):
                return False
        return self._departing_answered(peer.check_round)

    def _grant_repair(self, peer: CoreProgress) -> None:
        self._early.append(
            RepairReply(self.id, peer.id, self.term, self.round, peer.nonce, peer.repair_index)
        )

    # --- the member's side ----------------------------------------------------------------------

    def _on_loss_notice(self, message: LossNotice) -> None:
        reply = self._repair
        if reply is not None and (message.term, message.round) <= (reply.term, reply.round):
            return  # delayed: that loss is being repaired, or was
        if self._awaits_repair():
            return
        if not self.repairing:
            self.losses[self.id] = self.losses.get(self.id, 0) + 1
        self.repairing = True
        self.vote = ABSTAINS
        self._nonce = self._draw()
        self._repair = None

    def _awaits_repair(self) -> bool:
        """Whether this node must not accept entries: it may have forgotten a later term."""
        return self.repairing and (self._repair is None or self._repair.term != self.term)

    def _is_repair_provisional(self) -> bool:
        """Whether the leader has yet to name the index at which this node's repair ends."""
        return self._repair is not None and self._repair.index == INDEX_MAX

    def _request_repair(self, round: int) -> None:
        if self.leader is not None:
            self._reply(RepairRequest(self.id, self.leader, self.term, round, self._nonce))

    def _try_end_repair(self) -> None:
        reply = self._repair
        if reply is None or self._awaits_repair():
            return
        if min(self.commit, self.stable) >= reply.index:
            self.repairing = False
            self.vote = reply.sender  # it may have voted in this term, so it must not again
