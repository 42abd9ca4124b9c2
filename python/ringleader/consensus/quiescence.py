"""Idle groups rest: they get no ticks, and share one heartbeat for each pair of nodes.

A leader's node sends a `CoalescedHeartbeat` in place of the heartbeats of all its resting
groups, one bit for
each. The `CoalescedResponse` has the bits of the followers that still rest under it.
Neither touches a core.
Before a core is used again, its `Driver` calls back, and the core learns what it missed. So leases
go on, and followers campaign when they would have. Raft and Multi-Paxos rest alike.

 1. A follower begins to rest at a `QuiesceRequest` that names its leader, term and commit
 index. Beats
    repeat the lull until one is echoed, so a bit never speaks of an earlier term.
 2. A follower that wakes has heard its leader at the last beat. It votes for nobody for an election
    timeout after that, as after a heartbeat (dissertation §6.4.1).
 3. A lease counts from when a beat was sent, and only for the groups whose bit came back.
 4. A follower wakes at any request or message, at a beat without its bit, and when beats stop.
 5. A leader wakes when it has work, when it hears no quorum, and at an echo without its bit. That
    also finds a member that was away. A read under the lease is no work.

Echoes that are in flight when a leader wakes are lost to it. If round trips are long, its next
reads may have to ask a quorum. So do all reads of a leader that a failed transfer has left without
a lease. It rests between them.

`raft.groups` serves far more groups, but without leases, drivers or Multi-Paxos.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

from ringleader.consensus.constants import NEVER
from ringleader.consensus.driver import Driver
from ringleader.limits import QUIESCE_CHECKS_MAX, QUIESCE_TIMEOUTS


class QuiesceRequest(NamedTuple):
    """Asks the member `to` to rest."""

    group: int
    leader: str
    to: str
    term: int
    commit: int


class CoalescedHeartbeat(NamedTuple):
    """`boot` and `tick` name the beat. Bit n of `groups` stands for group n."""

    boot: int
    tick: int
    groups: int
    requests: list[QuiesceRequest]


class CoalescedResponse(NamedTuple):
    """The answer to the beat of this name."""

    boot: int
    tick: int
    groups: int


@dataclass(slots=True)
class _Link:
    """Another node, either as a leader or as a follower of the resting `groups`.

    proven      the tick at which its last beat came, or the last beat that it echoed left.
    heard       when it was last heard, plus the delays that are excused. No lease depends on it.
    asked       follower: the groups in which it was asked to rest. In the others it was away.
    lulls       follower: those not echoed yet.
    """

    groups: int = 0
    proven: int = -1
    heard: int = 0
    is_silent: bool = False
    asked: int = 0
    requests: dict[int, QuiesceRequest] = field(default_factory=dict)


@dataclass(slots=True)
class _Group:
    """One replica.

    state, since    what it was at the last visit, and since which tick; or since when it rests.
    links           at rest: to its leader, or to all other members, by their id.
    offset          at rest: the core's time minus `Quiescer.now`.
    timeout         at rest: a follower's election timeout, without slack.
    """

    number: int
    driver: Driver
    core: Any
    state: object = None
    since: int = 0
    links: dict[str, _Link] = field(default_factory=dict)
    offset: int = 0
    timeout: int = 0


class Quiescer:
    """Ticks the drivers of one node, and lets the idle ones rest. Groups need `Config.lease`.

    Args:
        election_ticks, heartbeat_ticks: as in the groups' `Config`. No lease depends on them.
        boot: a number that no earlier start of this node had.
        node_of: the node on which a member runs.
        send: sends to a node. It may lose, delay, duplicate or reorder.
        on_current: is told a group and a tick. The group's machine has every write that was
            acknowledged before the beats of that tick left.
    """

    def __init__(
        self,
        election_ticks: int,
        heartbeat_ticks: int,
        boot: int,
        node_of: Callable[[str], str],
        send: Callable[[str, CoalescedHeartbeat | CoalescedResponse], None],
        on_current: Callable[[int, int], None],
    ) -> None:
        self.now = 0
        self._election_ticks = election_ticks
        self._heartbeat_ticks = heartbeat_ticks
        self._idle_ticks = QUIESCE_TIMEOUTS * election_ticks
        self._boot = boot
        self._node_of = node_of
        self._send = send
        self._on_current = on_current
        self._is_allowed = False
        self._groups: dict[int, _Group] = {}
        self._awake: dict[int, Driver] = {}
        #: Resting leaders that were used in this tick. Their cores are up to date.
        self._used: dict[int, _Group] = {}
        self._leaders: defaultdict[str, _Link] = defaultdict(_Link)
        self._followers: defaultdict[str, _Link] = defaultdict(_Link)
        self._unvisited: list[int] = []
        self._beaten = 0

    @property
    def count(self) -> int:
        """How many groups rest."""
        return len(self._groups) - len(self._awake)

    def add(self, number: int, driver: Driver) -> None:
        """Tick this driver from now on. A beat has as many bits as the highest number."""
        self._groups[number] = _Group(number, driver, driver.core)
        self._awake[number] = driver

    def remove(self, number: int) -> None:
        self._wake(self._groups[number])
        del self._groups[number], self._awake[number]

    def allow(self, is_allowed: bool) -> None:
        """Whether groups may rest. At first they may not."""
        if self._is_allowed and not is_allowed:
            for group in self._groups.values():
                self._wake(group)
        self._is_allowed = is_allowed

    def extend_timeout(self, node: str, ticks: int) -> None:
        """Wait at least this long for the next beat of `node`."""
        if (link := self._leaders.get(node)) is not None:
            link.heard = max(link.heard, self.now + ticks - self._election_ticks)

    def tick(self, count: int = 1) -> None:
        while self._used:
            _, group = self._used.popitem()
            if group.state == _state(group) and _leads_idly(group):
                group.driver.on_wake = partial(self._use, group)
            else:
                self._wake(group)
        self.now += count
        links = [*self._leaders.values(), *self._followers.values()]
        if count > self._heartbeat_ticks:
            for link in links:  # while this node stood still, their messages waited
                link.heard += count - self._heartbeat_ticks
        for driver in list(self._awake.values()):
            driver.tick(count)
        for link in links:
            # One tick early, so that the shortest timeout ends in a core that is awake.
            if not link.is_silent and self.now + 1 - link.heard >= self._election_ticks:
                link.is_silent = True
                for group in self._among(link.groups):
                    group.driver.wake()
        if self._is_allowed and self.now - self._beaten >= self._heartbeat_ticks:
            self._beat()

    def receive(self, node: str, message: CoalescedHeartbeat | CoalescedResponse) -> None:
        """Report all elapsed ticks first."""
        if isinstance(message, CoalescedHeartbeat):
            self._on_beat(node, message)
        elif message.boot == self._boot and node in self._followers:
            self._on_echo(self._followers[node], message)

    def _among(self, bits: int) -> Iterator[_Group]:
        while bits:
            number = bits.bit_length() - 1
            bits ^= 1 << number
            yield self._groups[number]

    def _begin(self, group: _Group, on_wake: Callable[[_Group], None]) -> None:
        del self._awake[group.number]
        group.since, group.offset = self.now, group.core.now - self.now
        group.driver.on_wake = partial(on_wake, group)
        for link in group.links.values():
            link.groups |= 1 << group.number

    def _catch_up(self, group: _Group) -> None:
        """Give the core the ticks that it missed, and fire no timer."""
        group.core.deadline = NEVER
        group.core.tick(self.now + group.offset - group.core.now)

    def _wake(self, group: _Group) -> None:
        group.driver.wake()
        for link in group.links.values():
            link.groups &= ~(1 << group.number)
            link.asked &= link.groups
            link.requests.pop(group.number, None)
        group.links, group.state = {}, None
        self._used.pop(group.number, None)
        self._awake[group.number] = group.driver

    # --- leaders -----------------------------------------------------------------------------

    def _beat(self) -> None:
        share = len(self._groups) * (self.now - self._beaten) // self._idle_ticks + 1
        self._beaten = self.now
        self._unvisited = self._unvisited or list(self._groups)
        for _ in range(min(share, QUIESCE_CHECKS_MAX, len(self._unvisited))):
            group = self._groups.get(self._unvisited.pop())
            if group is not None and group.core.leader == group.core.id:
                self._visit(group)
        for node, link in self._followers.items():
            if link.groups:
                self._send(
                    node,
                    CoalescedHeartbeat(self._boot, self.now, link.asked, [*link.requests.values()]),
                )

    def _visit(self, group: _Group) -> None:
        if group.number not in self._awake:
            group.driver.wake()  # the next tick checks its quorum and its priorities
        elif group.state != (state := _state(group)):
            group.state, group.since = state, self.now
        elif self.now - group.since >= self._idle_ticks:
            self._quiesce(group)

    def _quiesce(self, group: _Group) -> None:
        core = group.core
        if core.now < core.config.election_ticks or not _leads_idly(group):
            return
        members, rank = core.membership.members, core.config.priorities
        if core.is_changing or len({*map(self._node_of, core.membership.voters)}) < len(members):
            return  # a learner is on its way, or one bit would speak for two members
        present = [peer for peer in core.progress.values() if peer.active]
        for peer in present:
            if peer.held() < core.commit or rank.get(peer.id, 0) > rank.get(core.id, 0):
                return
        group.links = {peer: self._followers[self._node_of(peer)] for peer in core.progress}
        self._begin(group, self._use)
        for peer in present:
            link = group.links[peer.id]
            if not link.asked:
                link.heard, link.is_silent = self.now, False
            link.asked |= 1 << group.number
            link.requests[group.number] = QuiesceRequest(
                group.number, core.id, peer.id, core.term, core.commit
            )

    def _on_echo(self, link: _Link, echo: CoalescedResponse) -> None:
        if not link.proven < echo.tick <= self.now:
            return
        for group in self._among(link.groups & ~echo.groups):
            if group.since <= echo.tick:
                self._wake(group)
        link.proven, link.heard, link.is_silent = echo.tick, self.now, False
        for number in [it for it in link.requests if self._groups[it].since <= echo.tick]:
            del link.requests[number]

    def _use(self, group: _Group) -> None:
        """Bring a resting leader up to date. The next tick decides whether it goes on resting."""
        self._catch_up(group)
        core = group.core
        core.deadline = core.now + 1
        # Tick 0 gives no lease: the core is older than an election timeout.
        asked = {core.id: core.now}
        for member, link in group.links.items():
            peer = core.progress[member]
            asked[member] = 0
            if link.proven >= group.since:
                asked[member] = link.proven + group.offset
                peer.heard = link.heard + group.offset
            peer.active = core.now + 1 - peer.heard < self._election_ticks + core.slack_ticks
        core.renew_lease(asked)
        self._used[group.number] = group
        if tick := core.quorum.committed(asked):
            self._on_current(group.number, tick - group.offset)

    # --- followers ---------------------------------------------------------------------------

    def _on_beat(self, node: str, beat: CoalescedHeartbeat) -> None:
        link = self._leaders[node]
        for group in self._among(link.groups & ~beat.groups):
            self._wake(group)
        link.proven, link.heard, link.is_silent = self.now, self.now, False
        for request in beat.requests:
            if self._is_allowed and request.group in self._groups:
                self._on_request(self._groups[request.group], link, request)
        self._send(node, CoalescedResponse(beat.boot, beat.tick, link.groups))

    def _on_request(self, group: _Group, link: _Link, request: QuiesceRequest) -> None:
        self._wake(group)
        core = group.core
        own = QuiesceRequest(group.number, core.leader, core.id, core.term, core.commit)
        if request == own and core.leader != core.id and _is_idle(group):
            # The deadline may include the excuse for a stall, which must not last.
            longest = 3 * (core.config.election_ticks + core.slack_ticks)
            group.timeout = min(core.deadline - core.heard, longest) - core.slack_ticks
            group.links = {request.leader: link}
            self._begin(group, self._wake_follower)

    def _wake_follower(self, group: _Group) -> None:
        self._catch_up(group)
        core, (link,) = group.core, group.links.values()
        core.heard = link.proven + group.offset
        timeout = max(group.timeout, core.config.election_ticks) + core.slack_ticks
        core.deadline = link.heard + group.offset + timeout
        self._wake(group)


def _state(group: _Group) -> object:
    core = group.core
    return core.term, core.commit, core.config.priorities


def _is_idle(group: _Group) -> bool:
    core, driver = group.core, group.driver
    if core.repairing:
        return False
    return driver.failed is None and driver.is_idle and 0 < core.last_applied == core.commit


def _leads_idly(group: _Group) -> bool:
    """This asks for no lease: a short stall ends all leases, and the next echo renews them."""
    core = group.core
    if core.leader != core.id or core.transferee is not None:
        return False
    if core.commit < core.log.last or not _is_idle(group):
        return False
    heard = [peer.id for peer in core.progress.values() if peer.active]
    return len(heard) == len(core.progress) or bool(core.quorum.has_quorum([core.id, *heard]))
