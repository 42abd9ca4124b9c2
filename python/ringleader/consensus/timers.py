# cython: auto_pickle=False, nonecheck=False
"""The deadlines of a core's elections, heartbeats and quorum check, and their slack.

 1. One timer runs at a time. On a leader it ends at the next heartbeat, and on any other node at
    the next election.
 2. A leader checks its quorum at the first heartbeat from `quorum_due` on (dissertation §6.2).
 3. Slack lengthens timeouts for a delay that is no failure. Each reason has its own slack, which
    lengthens only the timeouts that its row of `REASONS` names.
 4. A leader's own stall never delays how soon it notices a lost majority, once it runs again. The
    time for which it was paused is excused, but its timeout stays the same.
 5. Slack may change at any time and differ between nodes, because nothing that is needed for
    safety uses it. Leases, and the promise not to vote while a leader is heard, use
    `election_ticks` and `heard` alone.

Times are ticks of the core's clock. The core's public setters assign `deadline` and `heard`, and
all other code calls methods.
"""

from __future__ import annotations

from math import inf
from typing import NamedTuple

from ringleader import limits
from ringleader.consensus.constants import NEVER
from ringleader.errors import MisuseError

#: The timeouts that slack can lengthen. `Timers` describes them.
ELECTION = "election"
REPLY = "reply"
QUORUM = "quorum"
#: `Timers._excused` is an `int` of C.
_EXCUSED_MAX = 2**31 - 1


class Reason(NamedTuple):
    """A reason for slack.

    Attributes:
        name: its name in a status.
        lengthens: the timeouts that it lengthens.
        seconds_max: its bound.
        is_added: whether it is added to the other slack. Otherwise only the longest slack counts.
    """

    name: str
    lengthens: tuple[str, ...]
    seconds_max: float
    is_added: bool = False

    def bounded(self, ticks: float, tick_s: float) -> int:
        """Return `ticks`, or the bound if that is less. A core does not know how long a tick is."""
        return int(min(ticks, self.seconds_max / tick_s))


#: Round trips are longer than configured. This expires at their next measurement.
ROUND_TRIPS = Reason("round_trips", (ELECTION, REPLY, QUORUM), limits.ROUND_TRIP_SLACK_S_MAX)
#: Heartbeats wait behind a very large frame. This expires at the first measurement of round trips
#: after the frame's time and `PEER_BULK_SECONDS` have passed.
LARGE_FRAME = Reason("large_frame", (ELECTION, REPLY, QUORUM), limits.PEER_BULK_SLACK_S_MAX)
#: Replies wait for a busy disk. This expires at most two `DISK_SILENT_S` after the heavy writes.
BUSY_DISK = Reason("busy_disk", (QUORUM,), limits.DISK_SILENT_S, is_added=True)
#: A method has stalled this process, so it waits longer for a successor that runs the method too.
#: This expires at the first measurement of round trips after the time that
#: `OBJECT_STALL_KEPT_FACTOR` gives.
STALL = Reason("stall", (ELECTION,), limits.OBJECT_STALL_SLACK_S_MAX)
REASONS = (ROUND_TRIPS, LARGE_FRAME, BUSY_DISK, STALL)


def further_excuse(pause_ticks: int, heartbeat_ticks: int, excused_ticks: int) -> int:
    """Return the ticks by which a pause of this process lengthens the wait for a silent peer.

    The peer's messages have waited in the sockets, so a pause counts as one missed heartbeat. But
    only the longest pause of a silence does, or a busy process would never see that silence end.

    Args:
        excused_ticks: what earlier pauses of the same silence have added.
    """
    return max(0, pause_ticks - heartbeat_ticks - excused_ticks)


class _Slack(NamedTuple):
    """A slack that is in effect. One reason can have several, which expire at different times."""

    reason: Reason
    ticks: int
    until_s: float


class Timers:
    """The timers of one core.

    deadline            when the timer fires, or `NEVER` while it is stopped.
    quorum_due          when a leader next checks its quorum.
    heard               when this node last heard a leader.
    election_ticks      the configured election timeout. The next three add their slack to it.
    election_timeout    a node that hears no leader campaigns after one to three times this long.
    reply_timeout       a member that is silent for this long is not active. A transfer of
                        leadership has this long too.
    quorum_timeout      a leader that hears no quorum for this long steps down. A disk that finishes
                        no write for this long hangs.
    """

    __slots__ = (
        "_excused",
        "_extended_for",
        "_heartbeat_ticks",
        "_jitter",
        "_multiple",
        "_slack",
        "deadline",
        "election_ticks",
        "election_timeout",
        "heard",
        "quorum_due",
        "quorum_timeout",
        "reply_timeout",
    )

    def __init__(self, election_ticks: int, heartbeat_ticks: int) -> None:
        self.deadline = self.quorum_due = NEVER
        self.heard = -NEVER
        self.election_ticks = election_ticks
        self.election_timeout = self.reply_timeout = self.quorum_timeout = election_ticks
        self._heartbeat_ticks = heartbeat_ticks
        # The two parts of the randomized election timeout.
        self._jitter, self._multiple = 0, 1
        #: The ticks that pauses have added to the running election timeout.
        self._excused = 0
        #: The last contact with a quorum for which the quorum check was extended after a pause.
        self._extended_for = -1
        self._slack: tuple[_Slack, ...] = ()

    # --- any role ----------------------------------------------------------------------------

    def stop(self) -> None:
        """Let the timer not fire until it is set again."""
        self.deadline = NEVER

    def hasten(self, tick: int) -> None:
        """Let the timer fire at `tick` at the latest."""
        self.deadline = min(self.deadline, tick)

    # --- elections ---------------------------------------------------------------------------

    def restart_election(self, now: int, jitter: int, defers: bool) -> None:
        """Begin a new election timeout, which the random number `jitter` makes up to twice as long.
        A node that `defers` to others waits for a further `election_timeout`."""
        self._jitter, self._multiple = jitter, 2 if defers else 1
        self.deadline = now + self.randomized_timeout()
        self._excused = 0

    def randomized_timeout(self) -> int:
        """The timeout that `restart_election` has chosen, with the slack that is now in effect."""
        return self._multiple * self.election_timeout + self._jitter % self.election_timeout

    def hear_leader(self, now: int) -> None:
        """Record a message of the leader, and begin the same election timeout again."""
        self.deadline = now + self.randomized_timeout()
        self._excused = 0
        self.heard = now

    def postpone_election(self, tick: int) -> None:
        """Campaign at `tick` at the earliest, unless the timeout begins again before that."""
        self.deadline = max(self.deadline, tick)

    def delay_election(self, ticks: int) -> None:
        """Do not count `ticks` toward the running election timeout."""
        self.deadline += ticks

    def excuse_pause(self, ticks: int) -> None:
        """Allow for `ticks` for which this process stood still; see `further_excuse`.

        Call this on a node that does not lead, before it gets those ticks.
        """
        further = further_excuse(ticks, self._heartbeat_ticks, self._excused)
        self._excused = min(self._excused + further, _EXCUSED_MAX)
        self.deadline += further

    def quiesced_timeout(self) -> int:
        """The running election timeout without slack, for a follower that quiesces."""
        # The election may have been postponed, which must not last.
        ticks = min(self.deadline - self.heard, 3 * self.election_timeout)
        return max(ticks - (self.election_timeout - self.election_ticks), self.election_ticks)

    def wake_follower(self, heard: int, since: int, timeout: int) -> None:
        """Record that the leader was last heard at `heard`, and let a `quiesced_timeout` run from
        `since`, with the slack that is now in effect."""
        self.heard, self._excused = heard, 0
        self.deadline = since + timeout + self.election_timeout - self.election_ticks

    # --- leaders -----------------------------------------------------------------------------

    def begin_leading(self, now: int) -> None:
        """Start the heartbeats and the quorum check of a leader that was elected or has woken."""
        self.quorum_due = now + self.reply_timeout
        self.schedule_heartbeat(now)

    def schedule_heartbeat(self, now: int) -> None:
        """Let the timer fire after a heartbeat interval."""
        self.deadline = now + self._heartbeat_ticks

    def check_quorum(self, now: int, since: int) -> bool:
        """Return whether a leader that last heard a quorum at `since` may go on, and schedule the
        next check. Call this when the timer has fired at or after `quorum_due`."""
        late = now - self.deadline
        if since + self.quorum_timeout > now:
            self.quorum_due = since + self.quorum_timeout
        elif since != self._extended_for:
            # A late timer means that the process was paused and could not receive.
            self._extended_for = since
            self.quorum_due = now + min(late, self.reply_timeout)
        elif STALL.name in self.slack():
            # A method can stall its process again before a reply is read. The ticks up to the
            # missed heartbeat still count, so a leader that always stalls steps down in the end.
            self.quorum_due += late
        return self.quorum_due > now

    # --- slack -------------------------------------------------------------------------------

    def slack(self) -> dict[str, int]:
        """The ticks of each slack that is in effect, by the name of its reason."""
        return {it.reason.name: it.ticks for it in sorted(self._slack)}  # the longest is last

    def set_slack(self, reason: Reason, ticks: int) -> None:
        """Replace all slack of a reason. With 0, it has none.

        Raises:
            MisuseError: `ticks` is negative or too large.
        """
        self._replace([it for it in self._slack if it.reason != reason], reason, ticks, inf)

    def add_slack(self, reason: Reason, ticks: int, until_s: float = inf) -> None:
        """Give a reason at least `ticks` of slack, until `until_s` on the caller's clock.

        Raises:
            MisuseError: as in `set_slack`.
        """
        kept = []
        for it in self._slack:
            if it.reason == reason and it.ticks == ticks:
                until_s = max(until_s, it.until_s)
            else:
                kept.append(it)
        self._replace(kept, reason, ticks, until_s)

    def expire_slack(self, now_s: float) -> bool:
        """End the slack whose time has passed on the caller's clock. Return whether any has."""
        count = len(self._slack)
        self._use([it for it in self._slack if now_s <= it.until_s])
        return len(self._slack) < count

    def _replace(self, kept: list[_Slack], reason: Reason, ticks: int, until_s: float) -> None:
        """Use the slack that is `kept` and a new one, unless that is 0."""
        if not 0 <= ticks <= limits.SLACK_TICKS_MAX:
            raise MisuseError(f"a slack of {ticks} ticks is outside 0 ... {limits.SLACK_TICKS_MAX}")
        self._use([*kept, _Slack(reason, ticks, until_s)] if ticks else kept)

    def _use(self, slack: list[_Slack]) -> None:
        """Put exactly this slack into effect."""
        if tuple(slack) != self._slack:
            self._slack = tuple(slack)
            self.election_timeout = self._lengthened(ELECTION)
            self.reply_timeout = self._lengthened(REPLY)
            self.quorum_timeout = self._lengthened(QUORUM)

    def _lengthened(self, timeout: str) -> int:
        """`election_ticks` plus the slack for one of the timeouts."""
        slack, longest, added = self.slack(), 0, 0
        for reason in REASONS:
            ticks = slack.get(reason.name, 0) if timeout in reason.lengthens else 0
            if reason.is_added:
                added += ticks
            else:
                longest = max(longest, ticks)
        return self.election_ticks + longest + added
