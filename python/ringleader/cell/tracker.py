"""The leader's part: it confirms news (S3), expires sessions (S4), and reaps what is due."""

from __future__ import annotations

from functools import partial

from ringleader.cell import commands as c
from ringleader.cell.group import Group, Settings
from ringleader.cell.machine import Machine
from ringleader.limits import CELL_REMOVALS_MAX, CELL_STALL_S, CELL_SWEEP_ZNODES


class Tracker:
    """Runs on every replica, and acts while that one leads."""

    def __init__(self, settings: Settings, machine: Machine, group: Group) -> None:
        self.settings = settings
        self.machine = machine
        self.group = group
        #: The term in which the next three fields were filled.
        self._term = -1
        #: Attachment -> when it expires.
        self._until_s: dict[int, float] = {}
        #: Attachments whose `Expire` may be on its way.  Their news is refused.
        self._doomed: set[int] = set()
        #: Encoded commands that are still due -> when they were first proposed, and when last.
        self._proposed_s: dict[bytes, tuple[float, float]] = {}
        self._confirmed_s = group.now_s()
        #: Placeholder and its czxid -> when its delay ends.  Followers keep this too, so that an
        #: election does not start the delay again.
        self._delays: dict[tuple[bytes, int], float] = {}
        #: Containers and TTL znodes that this sweep has not seen yet.
        self._unswept: list[bytes] = []

    def announce(self) -> None:
        """As a new leader, propose `Lead`."""
        leader, term = self.group.leadership()
        if leader == self.settings.name and term > self.machine.term:
            self._propose([c.Lead(term, self.settings.bounds)], self.group.now_s())

    def _is_in_office(self) -> bool:
        """Whether this replica leads, and no earlier leader can expire a session any more."""
        if self.group.leadership() != (self.settings.name, self.machine.term):
            return False
        if self._term != self.machine.term:
            self._term = self.machine.term
            self._until_s, self._doomed, self._proposed_s = {}, set(), {}
        return True

    def left_s(self, attachment: int) -> float | None:
        """Until a session expires without further news.  None: this replica cannot tell."""
        if self.group.leadership() != (self.settings.name, self._term):
            return None
        if attachment in self._doomed:
            return 0.0
        until_s = self._until_s.get(attachment)
        return None if until_s is None else max(0.0, until_s - self.group.now_s())

    def hear(self, node: str, news: c.News) -> None:
        if self._is_in_office():
            self.group.when_current(partial(self._confirm, node, news))

    def _confirm(self, node: str, news: c.News) -> None:
        if not self._is_in_office():
            return
        now_s = self.group.now_s()
        self._excuse_stall(now_s)
        self._confirmed_s = now_s
        refused = []
        for attachment in news.attachments:
            session = self.machine.attached.get(attachment)
            if session is None or attachment in self._doomed:
                refused.append(attachment)
            else:
                self._until_s[attachment] = now_s + session.timeout_ms / 1000
        self.group.send(node, c.Confirmed(news.round, self.machine.tree.zxid, refused))

    def _excuse_stall(self, now_s: float) -> None:
        """A leader confirms at least its own news.  If not, it stood still or had no quorum, so
        that nobody could be heard."""
        if now_s - self._confirmed_s > max(CELL_STALL_S, self.settings.election_s):
            self._until_s.clear()

    def attend(self) -> None:
        """Propose what is due.  Called every `CELL_NEWS_S`."""
        now_s, tree = self.group.now_s(), self.machine.tree
        self._excuse_stall(now_s)
        known, self._delays = self._delays, {}
        for path in tree.placeholders:
            node = tree.nodes[path]
            key = path, node.czxid
            self._delays[key] = known.get(key, now_s + node.life_ms / 1000)
        if self._is_in_office():
            self._propose([*self._expiries(now_s), *self._reaps(now_s)], now_s)
        else:
            self.announce()

    def _propose(self, due: list[c.Command], now_s: float) -> None:
        """Repeat a command ever more rarely.  Copies would clog a slow log, so that clients could
        not attach, and still more sessions would expire."""
        known, self._proposed_s = self._proposed_s, {}
        patience_s = self.settings.election_s / 2
        for command in due:
            first_s, last_s = known.get(key := c.encode(command), (now_s, now_s))
            if key not in known or now_s - last_s > last_s - first_s + patience_s:
                last_s = now_s
                self.group.propose([command])
            self._proposed_s[key] = first_s, last_s

    def _expiries(self, now_s: float) -> list[c.Expire]:
        attached, until_s = self.machine.attached, self._until_s
        for new in attached.keys() - until_s.keys():
            until_s[new] = now_s + attached[new].timeout_ms / 1000
        for late in [each for each, end_s in until_s.items() if end_s < now_s]:
            del until_s[late]
            self._doomed.add(late)
        self._doomed = {each for each in self._doomed if each in attached}
        expiries, removals = [], 0
        for attachment in sorted(self._doomed):
            expiries.append(c.Expire(attachment, self._term))
            removals += 1 + len(self.machine.tree.ephemerals.get(attached[attachment].id, ()))
            if removals >= CELL_REMOVALS_MAX:
                break
        return expiries

    def _reaps(self, now_s: float) -> list[c.Reap]:
        tree, time_ms = self.machine.tree, self.group.time_ms()
        due = [path for (path, _), end_s in self._delays.items() if end_s <= now_s]
        unswept = self._unswept = self._unswept or list(tree.timed)
        due += [path for path in unswept[-CELL_SWEEP_ZNODES:] if tree.is_due(path, time_ms)]
        del unswept[-CELL_SWEEP_ZNODES:]
        return [c.Reap(path, tree.nodes[path].czxid) for path in due[:CELL_REMOVALS_MAX]]
