"""The side of a group's leader: it carries out orders, confirms removals, and gives up leads.

The leader checks the conditions of each step itself.  Two rules keep an old coordinator out:

1. An order counts only in the term that it names.  A coordinator names only a term that it had
   heard of before it last confirmed its own leadership.
2. An order is ignored once one of a later epoch has come.

Say a leader of term T answers an order of epoch E.  Every order from before E names T or an earlier
term.  Rule 2 stops it in T, and an earlier term commits nothing any more.  So the answer "undone"
stays true.  Rule 2 needs no disk, because a restart ends the term.

A lost replica is replaced by a move.  If it is one of two voters, there is no quorum for that.  So
it is written off: see `consensus.survivor`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from ringleader.consensus.driver import Driver, Outcome
from ringleader.consensus.membership import NodeId
from ringleader.consensus.survivor import written_off
from ringleader.errors import MembershipError, ProposalRefused
from ringleader.runtime.datadir.replica_ids import member, node_of
from ringleader.runtime.membership.map.cluster_map import (
    ClusterMap,
    Move,
    MoveStep,
    ReplicaDescriptor,
    title,
)
from ringleader.runtime.membership.map.interfaces import AgentEnvironment
from ringleader.runtime.membership.moves.local_replicas import placed
from ringleader.runtime.membership.moves.messages import (
    MoveOrder,
    MoveOrderReply,
    RemovalConfirmed,
    RemovalQuery,
    Send,
)
from ringleader.runtime.membership.moves.steps import LeaderView, NextStep, next_step

#: A learner that lacks at most this many entries keeps up.
BEHIND_MAX: Final = 16
#: A longer log becomes a snapshot before it is copied: only snapshots are throttled.
LOG_BYTES_MAX: Final = 2**18


def leads(driver: Driver) -> bool:
    """Whether this replica believes that it leads."""
    return driver.failed is None and driver.core.leader == driver.core.id


def confirm(driver: Driver, then: Callable[[], None]) -> None:
    """Call `then` if a quorum confirms that this replica leads.  It has then applied everything
    that was committed before."""
    core: Any = driver.core
    term = core.term

    def done(outcome: Outcome) -> None:
        if outcome.kind == "applied" and leads(driver) and core.term == term:
            then()

    if leads(driver):
        driver.read(done)


@dataclass(slots=True)
class _Work:
    """What a leader remembers of one move in one term.

    cut         the index that a snapshot must reach before the copy.
    commit      the commit index at the last order, which came at `ordered_s`.
    behind_s    when the target last lagged.
    copied      bytes at the last order; None if no snapshot was on its way.
    """

    move: Move
    term: int
    cut: int
    commit: int
    ordered_s: float
    behind_s: float
    is_sealed: bool = False
    copied: int | None = None
    copies: int = 0


class MoveExecutor:
    """See the module's docstring.  `drivers` are the replicas that run on this node.

    Attributes:
        disk_hangs: this node's disk does not answer.  The agent sets it.
        log_bytes_max: `LOG_BYTES_MAX`, unless a simulation lowers it.
    """

    def __init__(
        self, host: AgentEnvironment, drivers: dict[int, Driver], send: Send, election_s: float
    ) -> None:
        self.host = host
        self.disk_hangs = False
        self.log_bytes_max = LOG_BYTES_MAX
        self._drivers = drivers
        self._send = send
        self._election_s = election_s
        self._epochs: dict[int, int] = {}
        self._work: dict[int, _Work] = {}
        #: What each core's priorities were made from.
        self._told: dict[int, object] = {}

    def execute_order(self, node: str, order: MoveOrder, map: ClusterMap) -> None:
        """Take one step of a move, and tell the coordinator."""
        number = order.group
        driver = self._drivers.get(number)
        if driver is None or number not in map.groups:
            return
        self._epochs[number] = max(order.epoch, self._epochs.get(number, 0))
        if order.epoch < self._epochs[number]:
            self.host.log("refused an old order", coordinator=node, group=number, epoch=order.epoch)

        def confirmed() -> None:
            if order.epoch >= self._epochs[number] and (seen := self._step(driver, order, map)):
                self._send(node, seen)

        confirm(driver, confirmed)

    def confirm_removal(self, node: str, ask: RemovalQuery) -> None:
        """Tell a node if its replica is out."""
        if (driver := self._drivers.get(ask.group)) is None:
            return
        core: Any = driver.core

        def confirmed() -> None:
            if _is_settled(core) and member(node, ask.replica_id) not in core.membership.members:
                self._send(node, RemovalConfirmed(ask.group, ask.replica_id))

        confirm(driver, confirmed)

    def write_off(self, number: int, replica: ReplicaDescriptor) -> None:
        """Do without a replica where it is one of two voters, until the next start."""
        driver: Any = self._drivers.get(number)
        if driver is None or driver.failed is not None:
            return
        core, name = driver.core, replica.member
        is_voter = any(each.is_voter(name) for _, each in core.memberships)
        if is_voter and name not in written_off(core.config):
            driver.wake()
            core.write_off(name)
            self.host.log("wrote off a replica", group=title(number), replica=name)
            driver.pump()

    def update_leadership(self, map: ClusterMap) -> None:
        """Tell the cores who should lead.  During a move nobody: a new leader would copy anew."""
        drained = {name for name, node in map.nodes.items() if node.drained_until_ms}
        gone = {name for name, node in map.nodes.items() if node.is_gone}
        told, self._told = self._told, {}
        for number, driver in self._drivers.items():
            if (group := map.groups.get(number)) is None:
                continue
            if gone and any(each.member == driver.core.id for each in placed(group)):
                for each in placed(group):
                    if each.node in gone and self.host.name not in gone:
                        self.write_off(number, each)
            self._told[number] = (driver, group, drained)
            if told.get(number) != self._told[number]:
                core: Any = driver.core
                order = () if group.move else map.preferred(number)
                core.set_priorities({each.member: len(order) - at for at, each in enumerate(order)})
            # Without writes, a core does not notice a hung disk, but a move needs a snapshot.
            blocks_move = self.disk_hangs and group.move and len(group.replicas) > 2
            if self.host.name in drained or blocks_move:
                self._drain(number, map)

    def _drain(self, number: int, map: ClusterMap) -> None:
        """Give a group's lead to a node that is not drained, if one is ready."""
        driver = self._drivers[number]
        core: Any = driver.core
        if not leads(driver) or core.transferee is not None or core.is_changing:
            return
        move = map.groups[number].move
        going = move.source.member if move and move.source else None
        for heir in self._heirs(core, number, map):
            node = map.nodes.get(node_of(heir))
            if node and not node.drained_until_ms and heir != going and _is_near(core, heir):
                driver.transfer(heir)
                return

    def _step(self, driver: Driver, order: MoveOrder, map: ClusterMap) -> MoveOrderReply | None:
        core: Any = driver.core
        if not _is_settled(core) or core.transferee is not None:
            return None
        number, move, now_s = order.group, order.move, self.host.now_s()
        work = self._work.get(number)
        if work is None or (work.move, work.term) != (move, core.term):
            first = _snapshot_index(core) + 1
            is_long = core.log.payload_size(first, core.last_applied + 1) > self.log_bytes_max
            cut = core.last_applied if is_long and not move.undo else 0
            work = self._work[number] = _Work(move, core.term, cut, core.commit, now_s, now_s)
        target = move.target.member if move.target else None
        held = core.progress[target].held() if target in core.progress else 0
        copy = core.copying(target) if target in core.progress else None
        # Measured against the last order: a distant learner always lacks what is in flight.
        is_recent = now_s - work.ordered_s <= self._election_s
        if not held or held + BEHIND_MAX < (work.commit if is_recent else core.commit):
            work.behind_s = now_s
        work.commit, work.ordered_s = core.commit, now_s
        copied, total = copy or (0, 0)
        if copy and (work.copied is None or 2 * copied < work.copied):
            work.copies += 1
        work.copied = copied if copy else None
        view = LeaderView(
            core.id,
            core.membership,
            self._live(core),
            self._heirs(core, number, map),
            is_copying=not held or (copy is not None and held < core.log.base),
            is_caught_up=now_s - work.behind_s >= self._election_s,
            is_sealed=work.is_sealed,
        )
        due = next_step(move, view)
        if order.term == work.term:
            try:
                self._act(driver, due, work)
            except (ProposalRefused, MembershipError) as error:  # the order comes again
                due = due._replace(why=str(error))
        return MoveOrderReply(
            number, order.epoch, work.term, due.step, due.why, copied, total, work.copies
        )

    def _act(self, driver: Driver, due: NextStep, work: _Work) -> None:
        if due.heir is not None:
            driver.transfer(due.heir)
        elif due.change and (due.step != MoveStep.LEARN or _compacted(driver, work.cut)):
            driver.change_config(due.change)
            work.is_sealed = True

    def _live(self, core: Any) -> set[NodeId]:
        # A new leader calls everybody active, so a voter must also have acknowledged something.
        learners = core.membership.learners
        return {core.id} | {
            name
            for name, peer in core.progress.items()
            if name != core.id
            and peer.active
            and (peer.held() or name in learners)
            and self.host.is_up(node_of(name))
        }

    def _heirs(self, core: Any, number: int, map: ClusterMap) -> tuple[NodeId, ...]:
        live = self._live(core) - {core.id}
        rank = {each.member: at for at, each in enumerate(map.preferred(number))}
        heirs = [name for name in core.membership.voters if name in live]
        heirs.sort(key=lambda name: (not _is_near(core, name), rank.get(name, len(rank))))
        return tuple(heirs)


def _is_settled(core: Any) -> bool:
    """Whether a leader's last change of membership is over, and its voters need no former one."""
    if core.is_changing or core.terms_stay:
        return not core.is_changing
    # In Multi-Paxos the old voters alone choose the slots before the change.  A quorum of the new
    # ones must learn them, or one lost disk could take the last copy.
    last = core.memberships[-1][0] - 1
    knowing = [name for name, peer in core.progress.items() if peer.known >= last]
    return bool(core.quorum.has_quorum([core.id, *knowing]))


def _is_near(core: Any, name: NodeId) -> bool:
    return bool(core.progress[name].held() + BEHIND_MAX >= core.commit)


def _snapshot_index(core: Any) -> int:
    return int(core.snapshot.index) if core.snapshot is not None else 0


def _compacted(driver: Driver, index: int) -> bool:
    """Whether a snapshot covers this index.  If not, take one that cuts off the log's start."""
    core = driver.core
    if _snapshot_index(core) >= index:
        return True
    keep = driver.keep_entries
    driver.keep_entries = min(keep, (core.last_applied - core.log.base) // 2)
    driver.take_snapshot()
    driver.keep_entries = keep
    return False
