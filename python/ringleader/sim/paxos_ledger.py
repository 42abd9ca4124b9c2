"""Tracks which values are proposed, accepted and chosen in a Multi-Paxos group.

For each slot, the ledger records the value proposed in each ballot, and the nodes that accepted it
durably. That bit mask only grows: accepting in a higher ballot does not undo a lower one. A value
is chosen once a replication quorum of the slot's configuration stores it in one ballot, even if no
node knows. From then on, the ledger says which value may be proposed, learned and applied there.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, NoReturn

from ringleader.consensus.constants import NO_OP
from ringleader.consensus.membership import Membership, NodeId
from ringleader.consensus.paxos.ballot import describe
from ringleader.consensus.paxos.config import Config
from ringleader.consensus.quorum import QuorumSystem, disjoint_pair
from ringleader.sim.checker import TERM_MASK, Checker, membership_of
from ringleader.sim.clock import Clock
from ringleader.sim.paxos_invariants import INVARIANTS
from ringleader.sim.paxos_records import (
    AcceptorEntries,
    PaxosShadow,
    Phase1,
    Slot,
    Value,
    nodes_in,
)

#: Reports that a proposal breaks an invariant: its number, and the end of the message.
_Violate = Callable[[int, str], NoReturn]
#: A correct run never skips nearly this number of slots.
_LEAP_MAX = 2**20


class PaxosLedger(Checker[PaxosShadow]):
    """Records what is proposed, accepted and chosen in each slot of a Multi-Paxos group, and checks
    every proposal and acceptance against that. `PaxosChecker` builds on it."""

    invariants = INVARIANTS
    place = "slot"

    def __init__(
        self,
        voters: Membership,
        clock: Clock,
        config: Config,
        *,
        describe: Callable[[tuple[Any, ...]], str] = repr,
        elected: Callable[[], None] | None = None,
    ) -> None:
        super().__init__(voters, clock, config, describe=describe, elected=elected)
        self.window = config.window
        self._held: dict[tuple[tuple[NodeId, ...], int, bool], bool] = {}
        #: By slot number; [0] is a placeholder.
        self.slots: list[Slot] = [Slot()]
        #: All slots up to this one are chosen.
        self.chosen = 0
        #: All slots up to this one are known to be chosen by some node.
        self.known = 0
        #: (slot, membership) that are chosen, ascending; slot 0: the first.
        self.configs: list[tuple[int, Membership]] = [(0, voters)]
        #: Every configuration that was ever proposed.
        self.proposed: dict[Membership, None] = {voters: None}
        #: Ballot -> the promises that it has received.
        self.phase_1: dict[int, Phase1] = {}

    def _new_shadow(self, node: NodeId) -> PaxosShadow:
        return PaxosShadow(node)

    @property
    def committed_last(self) -> int:
        """Return the highest slot up to which some node knows all slots to be chosen."""
        return self.known

    def configurations(self) -> Iterable[Membership]:
        """Return every configuration that was ever proposed."""
        # Even a slot of the first configuration may still be learned.
        return list(self.proposed)

    # --- quorums -----------------------------------------------------------------------------

    def config_of(self, slot: int) -> Membership | None:
        """Return the configuration whose voters decide `slot`, or None if it is not chosen yet."""
        if slot - self.window > self.chosen:
            return None
        index, membership = self.configs[-1]
        if index + self.window <= slot or not index:  # the usual case
            return membership
        for index, membership in reversed(self.configs):
            if not index or index + self.window <= slot:
                return membership
        raise AssertionError("the first configuration governs from the first slot on")

    def _is_quorum(self, membership: Membership, mask: int, *, elects: bool) -> bool:
        """Return whether the nodes in `mask` can commit under `membership`, or with `elects` can
        elect."""
        key = (membership.voters, mask, elects)
        found = self._held.get(key)
        if found is None:
            system = self._system(membership.voters)
            holders = {node for node in membership.voters if mask >> int(node) & 1}
            found = system.can_elect(holders) if elects else system.has_quorum(holders)
            self._held[key] = found
        return found

    def _check_system(self, system: QuorumSystem) -> None:
        """Check that every election quorum meets every replication quorum (invariant 18)."""
        if pair := disjoint_pair(system.election, system.replication):
            self.violate(
                18, None, f"{sorted(pair[0])} elect and {sorted(pair[1])} commit in {system!r}"
            )

    # --- proposals ---------------------------------------------------------------------------

    def _slot(self, node: NodeId, slot: int) -> Slot:
        """Return the record of a slot, and extend the ledger up to it if necessary."""
        slots = self.slots
        if slot >= len(slots):
            if slot > len(slots) + _LEAP_MAX:
                self.violate(8, node, f"uses slot {slot}; there are {len(slots) - 1}")
            slots += [Slot() for _ in range(slot + 1 - len(slots))]
        return slots[slot]

    def _phase_1(self, ballot: int) -> Phase1:
        """Return the promises for a ballot, and create their record on first use."""
        found = self.phase_1.get(ballot)
        if found is None:
            found = self.phase_1[ballot] = Phase1()
        return found

    def _propose(
        self, s: PaxosShadow, core: Any, slot: int, ballot: int, value: Value, record: Slot
    ) -> None:
        """Check and record the first proposal for `slot` by the owner of `ballot`."""

        def violate(number: int, why: str) -> NoReturn:
            name = f"proposes {value[1]!r} for slot {slot} in ballot {describe(ballot)}"
            self.violate(number, s.id, name + why)

        known = record.values.get(ballot)
        if known is not None and known != value:
            violate(1, f", where {known[1]!r} is proposed")
        if record.value is not None and record.value != value and ballot > record.ballot:
            violate(4, f"; {record.value[1]!r} is chosen there")
        if slot > core.commit + self.window:
            violate(8, f"; its commit index is {core.commit}, the window {self.window}")
        membership = self.config_of(slot)
        if membership is None:
            violate(8, "; its configuration is not decided")
        phase_1 = self.phase_1[ballot]
        if slot > phase_1.last:
            if membership.voters not in phase_1.free:
                if not self._is_quorum(membership, phase_1.mask, elects=True):
                    violate(3, f" by the promises of {nodes_in(phase_1.mask)} of {membership!r}")
                phase_1.free.add(membership.voters)
        else:
            self._check_reports(violate, slot, ballot, value, record, membership)
        if value[0] and (after := membership_of(value[1])) is not None and known is None:
            self._check_change(violate, core, slot, after)
        if record.proposed and min(record.proposed) < ballot:
            self.coverage["slots proposed again"] += 1
        record.values[ballot] = value
        record.proposed.add(ballot)
        if slot == core.commit + self.window:
            self.coverage["window full"] += 1

    def _check_reports(
        self,
        violate: _Violate,
        slot: int,
        ballot: int,
        value: Value,
        record: Slot,
        membership: Membership,
    ) -> None:
        """Check that an election quorum reported no ballot above the one that the proposed value
        came from (invariant 3, which is P2c of "Paxos Made Simple")."""
        taken = 0
        lowest: dict[NodeId, int] = {}
        for node, reports in self.phase_1[ballot].reports.items():
            ballots = [report.get(slot, 0) for report in reports]
            lowest[node] = min(ballots)
            for reported in ballots:
                if reported > taken and record.values.get(reported) == value:
                    taken = reported
        mask = 0
        for node, reported in lowest.items():
            if reported <= taken:
                mask |= 1 << int(node)
        if not self._is_quorum(membership, mask, elects=True):
            listed = ", ".join(
                f"{node}: {record.values[reported][1]!r} in {describe(reported)}"
                if reported
                else f"{node}: none"
                for node, reported in sorted(lowest.items(), key=str)
            )
            violate(3, f"; the reports were {listed}, and voters are {membership!r}")
        if not taken and value == (True, NO_OP):
            self.coverage["gaps filled with no-ops"] += 1

    def _check_change(self, violate: _Violate, core: Any, slot: int, after: Membership) -> None:
        """Check that a proposed configuration is valid, and that no earlier change still waits to
        take effect (invariant 8)."""
        self.proposed[after] = None
        if after.joint or after.witnesses or not after.voters:
            violate(8, f": {after!r} is not valid for this group")
        self._system(after.voters)
        if self.slots[slot].values:
            return  # proposed again
        self.coverage["configurations"] += 1
        if after.learners:
            self.coverage["members with learners"] += 1
        first = max(1, slot - self.window + 1)
        for at, _ in reversed(self.configs):
            if first <= at < slot and at <= core.commit:  # it need not know of later ballots
                violate(8, f", while that of slot {at} is not in force yet")

    def _accept(
        self,
        s: PaxosShadow,
        core: Any,
        words: list[int],
        items: list[tuple[int, bytes]],
        floor: int,
    ) -> None:
        """Check the entries that a node accepts, moves into its log, or learns. `floor` is the
        node's promise before this write."""
        bit, written, slots = s.bit, s.written, self.slots
        for word, (slot, payload) in zip(words, items, strict=True):
            ballot = word & TERM_MASK
            value = (word > TERM_MASK, payload)
            record = slots[slot] if slot < len(slots) else self._slot(s.id, slot)
            known = record.values.get(ballot)
            learned = record.value == value and ballot >= record.ballot
            if known is None:
                leads = core.role == "leader" and core.term == ballot
                if learned and not leads:
                    record.values[ballot] = value  # another node stamped it when learning it
                elif self.leaders.get(ballot) == s.id:
                    self._propose(s, core, slot, ballot, value, record)
                else:
                    self.violate(
                        7,
                        s.id,
                        f"accepts {payload!r} for slot {slot} in ballot {describe(ballot)}, where "
                        "it was neither proposed nor chosen",
                    )
            elif known != value:
                self.violate(
                    1,
                    s.id,
                    f"accepts {payload!r} for slot {slot} in ballot {describe(ballot)}, where "
                    f"{known[1]!r} was proposed",
                )
            if learned:
                is_new = not record.votes.get(ballot, 0) & bit and not written.holds(slot, word)
                if is_new and ballot < s.promise and slot <= core.commit:
                    s.learned[slot, ballot] = s.promise
                continue
            if ballot < floor:
                if not record.votes.get(ballot, 0) & bit and not written.holds(slot, word):
                    self.violate(
                        2,
                        s.id,
                        f"accepts slot {slot} in ballot {describe(ballot)}, and has promised "
                        f"{describe(floor)}",
                    )
            elif ballot > s.promise:
                self.violate(
                    2,
                    s.id,
                    f"accepts slot {slot} in ballot {describe(ballot)}, and promises "
                    f"{describe(s.promise)} only",
                )

    # --- chosen values -----------------------------------------------------------------------

    def _vote(self, s: PaxosShadow, entries: Iterable[tuple[int, int]]) -> None:
        """Record that a node holds these entries durably, and mark each value as chosen that now
        has a replication quorum. An entry is its slot and its word (ballot and control bit)."""
        for slot, word in entries:
            ballot = word & TERM_MASK
            record = self.slots[slot]
            mask = record.votes.get(ballot, 0)
            if mask & s.bit:
                continue
            record.votes[ballot] = mask = mask | s.bit
            if record.value is None or ballot < record.ballot:
                membership = self.config_of(slot)
                if membership is not None and self._is_quorum(membership, mask, elects=False):
                    self._choose(slot, record, ballot)

    def _choose(self, slot: int, record: Slot, ballot: int) -> None:
        """Record the value of `ballot` as chosen, and check that it is the slot's only chosen value
        (invariant 4)."""
        value = record.values[ballot]
        if record.value is not None and record.value != value:
            self.violate(
                4,
                None,
                f"slot {slot}: {value[1]!r} is chosen in ballot {describe(ballot)}, and "
                f"{record.value[1]!r} in {describe(record.ballot)}",
            )
        for other, proposed in record.values.items():
            if other > ballot and proposed != value:
                self.violate(
                    4,
                    None,
                    f"slot {slot}: {value[1]!r} is chosen in ballot {describe(ballot)}, and in the "
                    f"later {describe(other)} {proposed[1]!r} is proposed",
                )
        first = record.value is None
        record.value, record.ballot = value, ballot
        if not first:
            return
        if slot > self.chosen + 1:
            self.coverage["slots chosen past a gap"] += 1
            return
        slots = self.slots
        while slot < len(slots) and (chosen := slots[slot].value) is not None:
            self.chosen = slot
            if chosen[0] and (membership := membership_of(chosen[1])) is not None:
                before = self.configs[-1][0]
                if before and slot < before + self.window:
                    self.coverage["configurations void"] += 1  # from two leaders; first wins
                else:
                    self.configs.append((slot, membership))
                    self.coverage["configurations chosen"] += 1
            slot += 1

    def _still_holds(self, memory: AcceptorEntries, slot: int, ballot: int) -> bool:
        """Return whether `memory` holds the slot in this ballot, in a higher one, or as chosen."""
        if memory.highest(slot) >= ballot:
            return True
        record = self.slots[slot]
        if record.value is None or slot >= len(memory.words):
            return False
        stamp = memory.words[slot] & TERM_MASK
        return stamp >= record.ballot and record.values.get(stamp) == record.value

    def _has_chosen(self, s: PaxosShadow, slot: int) -> bool:
        """Return whether a node's disk holds the chosen value of `slot`, or a snapshot past it."""
        if slot > self.chosen:
            return False
        if slot <= s.snapshot:
            return True
        words = s.durable.words
        record = self.slots[slot]
        return slot < len(words) and record.values.get(words[slot] & TERM_MASK) == record.value

    def _command(self, index: int) -> tuple[int, bytes] | None:
        """Return (slot, payload) of the command chosen at `index`, or None for a control entry."""
        value = self.slots[index].value
        assert value is not None
        return None if value[0] else (index, value[1])
