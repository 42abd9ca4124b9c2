"""The coordinator: the leader of the map group, for one term.  It picks moves, asks, and records.

A move has three records in the map: it begins (MAKE), its target exists (LEARN), it is over.  In
between, the group's leader derives each step and says how far it is.  So a new coordinator needs
nothing from the old one.

Each round notes the terms and boots that it has heard of, *then* confirms its leadership, and only
then sends orders that name them.  `member` and `replicas` say why.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from ringleader.consensus.driver import Driver
from ringleader.consensus.paxos.ballot import number_of
from ringleader.runtime.membership import split
from ringleader.runtime.membership.map.cluster_map import Group, Map, Move, Replica, Step, title
from ringleader.runtime.membership.map.editor import Editor, map_of
from ringleader.runtime.membership.map.interfaces import AgentEnvironment
from ringleader.runtime.membership.moves.leader import confirm
from ringleader.runtime.membership.moves.liveness import Census
from ringleader.runtime.membership.moves.local_replicas import placed
from ringleader.runtime.membership.moves.messages import Make, Order, Report, Send, WriteOff
from ringleader.runtime.membership.moves.progress import STUCK_S, Progress
from ringleader.runtime.membership.planner import admin_key, goal, reconcile
from ringleader.runtime.membership.planner.balance import yield_point
from ringleader.runtime.membership.planner.capacity import ProjectedUsage, current_usage

TIDY_PERIOD_S: Final = 1.0
#: A move whose copy began more often is put off: its group's log grows faster than it is sent.
COPIES_MAX: Final = 3
PUT_OFF_S: Final = 300.0
#: Each one copies the map's table of groups.
BEGINS_PER_EDIT: Final = 16


class Coordinator:
    """See the module's docstring.

    Attributes:
        put_off: when each of these groups may move again, unless the rate rises before.
    """

    def __init__(
        self,
        host: AgentEnvironment,
        driver: Driver,
        census: Census,
        send: Send,
        on_commit: Callable[[Map], None],
    ) -> None:
        core: Any = driver.core
        self.host = host
        self.driver = driver
        self.term: int = core.term
        self.editor = Editor(driver, on_commit)
        self.progress = Progress()
        self.put_off: dict[int, float] = {}
        self._census = census
        self._send = send
        self._is_editing = False
        self._tidy_due_s = host.now_s()
        self._tidied_epoch = 0
        self._rate = 0
        #: The debts of each leaving node, and since when they have been the same.
        self._debts: dict[str, tuple[set[tuple[int, int]], float]] = {}
        #: The nodes whose lack of room was logged.
        self._full: set[str] = set()

    def observed(self, map: Map) -> goal.Observations:
        """What plans are made from."""
        census = self._census
        return goal.Observations(
            self.host.wall_ms(),
            census.down(map),
            dict(census.sizes),
            census.misplaced(map),
            census.patience_ms(),
            {number for report in census.up().values() for number in report.lost},
            census.capacity(),
            {name: 1000 * (self.host.now_s() - it[1]) for name, it in self._debts.items()},
        )

    def tick(self, draft: Map | None) -> None:
        """One round.  `draft` becomes the first map, if there is none."""
        map = map_of(self.driver)
        self.progress.use(map, self.host.now_s())
        if tracks := self.progress.tracks:
            terms = {number: each.seen.term for number, each in tracks.items() if each.seen}
            confirm(self.driver, partial(self._order, terms, self._census.up()))
        if not self._is_editing:
            self._is_editing = True
            self.editor.add(partial(self._upkeep, draft), self._edited)

    def vouch(self, number: int, lost: Replica) -> None:
        """Let a group's other replicas do without a lost one.

        Not those on a node that was given up: the lost one may have gone on without them.  Only a
        map that is confirmed after the loss tells which these are.

        The lost replica's successor on the same node is told too.  It may have the longest log
        during the swap, and then only it can be elected.  It is not told if a node was given up,
        because it would then take the replica on that node for a quorum.
        """

        def confirmed() -> None:
            map = map_of(self.driver)
            replicas = placed(map.groups[number]) if number in map.groups else []
            gone = {each.node for each in replicas if map.nodes[each.node].is_gone}
            for each in replicas:
                is_told = each.node != lost.node or (each.life > lost.life and not gone)
                if is_told and each.node not in gone:
                    self._send(each.node, WriteOff(number, lost, each))

        confirm(self.driver, confirmed)

    def _edited(self, is_done: bool) -> None:
        self._is_editing = False

    def _order(self, terms: dict[int, int], reports: dict[str, Report]) -> None:
        map = map_of(self.driver)
        for group, move in map.moves():
            number = group.number
            is_halted = map.policy.paused and not move.undo
            if move.step > Step.MAKE:
                order = Order(number, map.epoch, 0 if is_halted else terms.get(number, 0), move)
                for node in sorted({each.node for each in placed(group)}):
                    self._send(node, order)
            elif move.target and move.target.node in reports and not (is_halted or move.undo):
                boot = reports[move.target.node].boot
                self._send(move.target.node, Make(number, move.target.life, boot))

    def _upkeep(self, draft: Map | None, old: Map) -> Generator[None, None, Map]:
        """Record what has happened, and begin what is due."""
        if not old.epoch:
            return draft or old
        map, reports, now_s = old, self._census.up(), self.host.now_s()
        if (level := self.host.active_level()) > old.head.level:
            map = replace(map, head=replace(map.head, level=level))
        self.progress.use(old, now_s)
        for group, move in old.moves():
            map = self._recorded(map, group, move, reports)
        for node, report in reports.items():
            for number, life in report.deleted:
                if number in map.groups and Replica(node, life) in map.groups[number].debts:
                    map = map.deleted(number, Replica(node, life))
        map = split.advance(map, reports)
        if map is old and old.epoch == self._tidied_epoch and now_s < self._tidy_due_s:
            return old
        self._tidy_due_s, self._tidied_epoch = now_s + TIDY_PERIOD_S, old.epoch
        if map.policy.rate > self._rate:
            self.put_off.clear()
        self._rate = map.policy.rate
        self.put_off = {number: due_s for number, due_s in self.put_off.items() if due_s > now_s}
        self._note_debts(map, now_s)
        map = yield from reconcile.reconcile(map, self.observed(map))
        map = admin_key.after_removals(old, map, self.host.make_admin_key)
        if not map.policy.paused:
            map = self._begun(map, _renewals(map, reports))
            yield
            # A group with a lost replica gets that back first.
            observed = self.observed(map)
            waiting = [
                map.groups[n] for n in {*observed.damaged_groups, *self.put_off} if n in map.groups
            ]
            free = map.with_groups(*(replace(group, goal=()) for group in waiting))
            load = yield from current_usage(observed.capacity, map)
            yield from self._log_lack_of_room(map, load)
            map = self._begun(map, goal.next_moves(free, observed, load))
        return map

    def _note_debts(self, map: Map, now_s: float) -> None:
        before, self._debts = self._debts, {}
        for name in sorted(map.leaving):
            groups = map.groups.items()
            debts = {(n, it.life) for n, group in groups for it in group.debts if it.node == name}
            is_same = name in before and before[name][0] == debts
            self._debts[name] = before[name] if is_same else (debts, now_s)

    def _log_lack_of_room(self, map: Map, load: ProjectedUsage) -> Generator[None, None, None]:
        """Log once that moves wait for a node.  Nobody has seen the plan of a repair."""
        full: dict[str, str] = {}
        waiting = (group for group in map.groups.values() if group.goal and not group.move)
        for at, group in enumerate(waiting):
            for name in group.goal:
                if name not in group.nodes and (why := load.obstacle(group.number, name)):
                    full.setdefault(name, why)
            yield from yield_point(at)
        for name in sorted(full.keys() - self._full):
            self.host.log("moves wait for room", target=name, why=full[name])
        self._full = set(full)

    def _recorded(self, map: Map, group: Group, move: Move, reports: dict[str, Report]) -> Map:
        number, target = group.number, move.target
        report = reports.get(target.node) if target else None
        if move.step == Step.MAKE:
            life = report.moving.get(number) if report else None
            is_found = target and life is not None and Replica(target.node, life) == move.source
            if move.undo or is_found:
                return map.undone(number)  # no leader was ever told of it
            if target is None or life == target.life:
                return map.with_step(number, Step.LEARN, self.host.wall_ms())
            return map
        track, now_s = self.progress.tracks[number], self.host.now_s()
        seen = track.seen
        if seen and seen.step == Step.ROUTE:
            return map.routed(number)
        if move.undo:
            return map.undone(number) if seen and seen.step == Step.DELETE else map
        if seen and seen.copies > COPIES_MAX:
            self.put_off[number] = now_s + PUT_OFF_S
            self.host.log("a move is put off: writes outrun its copy", group=title(number))
            return map.undoing(number)
        if seen and seen.step == Step.SWAP and seen.why and now_s - track.moved_s > 2 * STUCK_S:
            return map.undoing(number)  # it would keep repair from the group
        # A lost target never catches up.  A lost voter may block the move, and is more urgent.
        lost = {each for each in placed(group) if _is_lost(number, each, reports)}
        if len(group.replicas) == 2:
            lost.update(each for each in group.replicas if map.nodes[each.node].is_gone)
        if target in lost or (lost and move.source not in lost):
            return map.undoing(number)
        return map

    def _begun(self, map: Map, moves: list[tuple[int, str, str]]) -> Map:
        due = [move for move in moves if move[0] not in self.put_off]
        for number, source, target in due[:BEGINS_PER_EDIT]:
            usable = partial(_has_own_ballots, map.groups[number])
            map = map.begin(number, source, target, self.host.wall_ms(), usable)
        return map


def _has_own_ballots(group: Group, new: Replica) -> bool:
    return all(number_of(each.member) != number_of(new.member) for each in group.replicas)


def _is_lost(number: int, replica: Replica, reports: dict[str, Report]) -> bool:
    return replica.node in reports and reports[replica.node].lost.get(number) == replica.life


def _renewals(map: Map, reports: dict[str, Report]) -> list[tuple[int, str, str]]:
    """Moves that give lost replicas a new life on the same node."""
    found: dict[int, str] = {}
    for node, report in sorted(reports.items()):
        if not report.lost:
            continue
        moves, splitting = [move for _, move in map.moves()], map.splitting
        coming = sum(move.target.node == node for move in moves if move.target)
        going = sum(move.source.node == node for move in moves if move.source)
        room = map.policy.moves - max(coming, going)
        for number, life in sorted(report.lost.items(), reverse=True):  # the cell and the map first
            group = map.groups.get(number)
            if room <= 0 or group is None or group.move or number in found or number in splitting:
                continue
            others = [each for each in group.replicas if each.node in reports]
            whole = sum(not _is_lost(number, each, reports) for each in others)
            is_able = 2 * whole > len(group.replicas) or (whole, len(group.replicas)) == (1, 2)
            if Replica(node, life) in group.replicas and is_able:
                found[number] = node
                room -= 1
    return [(number, node, node) for number, node in found.items()]
