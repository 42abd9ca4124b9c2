# cython: auto_pickle=False
"""Keeps a node's time, which it derives from two clocks of the system and from its peers.

elapsed time    Never goes back. It also runs while the process is stopped and, if the system
                has such a clock, while the machine sleeps. Consensus ticks are counted by it.
wall clock      May jump at any time. Keys expire by it, so `wall_ms` does not follow a jump at
                once. It advances with elapsed time, and approaches the right time by at most
                `CLOCK_SLEW` of that.

The right time is the median of all nodes' system clocks, or the node's own if that is within
`CLOCK_SKEW_MS_MAX` of it. Nodes compare system clocks, not `wall_ms`, so errors do not feed back.

A node that starts does not join consensus until its time is set, to the first of these:

    1  the median, as soon as the clocks that it has not heard cannot change that;
    2  after `CLOCK_WAIT_S`, the time of peers that have set theirs by rule 1 or 2;
    3  a guess: the median of the clocks heard, and of two the earlier, which deletes no key.

A guess steps back as more clocks are heard, and to the right time once that is known. Any other
time steps only if a majority of the nodes use the median and this one does not: its machine was
frozen together with its elapsed time. While the median is not known, the node keeps its time.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from statistics import median_low
from typing import NamedTuple, Protocol

from ringleader.limits import (
    CLOCK_JUMP_MS,
    CLOCK_READING_S,
    CLOCK_SKEW_MS_MAX,
    CLOCK_SLEW,
    CLOCK_WAIT_S,
)


class Ticking(Protocol):
    """Receives consensus ticks from the node's clock. A `consensus.driver.Driver` is an example."""

    def tick(self, count: int = 1) -> None:
        """Advance the object's logical time by `count` ticks."""
        ...


class _Reading(NamedTuple):
    """Records a peer's system clock as an offset from elapsed time, which no local jump affects."""

    asked_s: float
    offset_ms: float
    ahead_ms: int | None


class NodeClock:
    """Delivers consensus ticks, and keeps a wall clock that follows the cluster's median time.

    Args:
        tick_s: the length of a tick.
        nodes: the number of nodes in the cluster.
        leads_alone: whether the node has the only replica of a group, and so must set its time even
            without peers.
        elapsed_s, system_wall_ms: the clocks of the system.

    Attributes:
        drivers: the objects that get the ticks, in order.
        ticks: the number of ticks that have been delivered.
        jumps: how often the system's wall clock has jumped.
        behind_ms: how far `wall_ms` is behind the system's wall clock.
        is_set: whether the time is set. Until it is, drivers get no ticks and must get no messages.
    """

    def __init__(
        self,
        tick_s: float,
        *,
        nodes: int = 1,
        leads_alone: bool = False,
        elapsed_s: Callable[[], float],
        system_wall_ms: Callable[[], float],
    ) -> None:
        self.now_s = elapsed_s
        self.drivers: list[Ticking] = []
        self.jumps = 0
        self.behind_ms = 0.0
        self.is_set = self._is_confirmed = nodes == 1
        self._majority = nodes // 2 + 1
        self._leads_alone = leads_alone
        self._readings: dict[str, _Reading] = {}
        #: The time at which the node stops waiting for the clocks of more peers.
        self._wait_until_s: float | None = None
        self._advertised_ms = 0
        self.tick_s = tick_s
        self._system_wall_ms = system_wall_ms
        self._start_s = self._seen_s = elapsed_s()
        self.ticks = 0
        self._next_s = self._start_s + tick_s
        #: `wall_ms()` is this offset plus the elapsed time in milliseconds.
        self._offset_ms = system_wall_ms() - self._start_s * 1000

    def set_nodes(self, names: Collection[str], *, leads_alone: bool) -> None:
        """Set the nodes whose clocks count for the median. `names` includes this node."""
        self._majority = len(names) // 2 + 1
        self._leads_alone = leads_alone
        self._readings = {name: each for name, each in self._readings.items() if name in names}

    def wall_ms(self) -> int:
        """Return the node's time in milliseconds since 1970."""
        return int(self.now_s() * 1000 + self._offset_ms)

    def age_s(self) -> float:
        """Return the seconds since this clock was made. Tick n is due at n * `tick_s`."""
        return self.now_s() - self._start_s

    def catch_up(self) -> float:
        """Deliver all elapsed ticks to every consensus driver, and return the monotonic seconds."""
        now_s = self.now_s()
        if now_s >= self._next_s:
            ticks = int((now_s - self._start_s) / self.tick_s)
            passed, self.ticks = ticks - self.ticks, ticks
            self._next_s = self._start_s + (ticks + 1) * self.tick_s
            for driver in self.drivers:
                driver.tick(passed if self.is_set else 0)  # with 0, it still applies its log
        return now_s

    def slew(self) -> float:
        """Move the node's time gradually towards the median of all nodes' system clocks.

        Call this several times a second.

        Returns:
            The milliseconds by which the system's clock has jumped since the last call, or 0.
        """
        now_s = self.now_s()
        self._decide_time()
        own_ms = self._own_ms()
        behind_ms = own_ms - self._offset_ms
        jumped_ms = behind_ms - self.behind_ms
        most_ms = (now_s - self._seen_s) * 1000 * CLOCK_SLEW
        median_ms = self._median_ms(own_ms)
        right_ms = _prefer(own_ms, self._offset_ms if median_ms is None else median_ms)
        step_ms = max(-most_ms, min(most_ms, right_ms - self._offset_ms))
        self._seen_s = now_s
        self._offset_ms += step_ms
        self.behind_ms = behind_ms - step_ms
        if abs(jumped_ms) < CLOCK_JUMP_MS:
            return 0.0
        self.jumps += 1
        return jumped_ms

    @property
    def warning(self) -> str | None:
        """Return a warning for the operator if the system's clock is far from the node's time."""
        if abs(self.behind_ms) <= CLOCK_SKEW_MS_MAX:
            return None
        how = f"{abs(self.behind_ms) / 1000:.1f} s {'ahead of' if self.behind_ms > 0 else 'behind'}"
        if not self._is_confirmed:
            return f"its clock is {how} another, and no majority says which is right: check NTP"
        return f"its clock is {how} the cluster's time, which it uses instead: check NTP"

    # --- the clocks of peers ----------------------------------------------------------------------

    def advertised_ahead_ms(self) -> int | None:
        """Return roughly how many ms the system's clock is ahead of the node's time, to tell peers.

        The node's time follows the median of all nodes' clocks. The result is None while too few
        clocks have been heard to confirm that time.
        """
        ahead_ms = self._own_ms() - self._offset_ms
        if abs(ahead_ms - self._advertised_ms) > CLOCK_SKEW_MS_MAX / 5:  # each change costs a HELLO
            self._advertised_ms = round(ahead_ms)
        return self._advertised_ms if self._is_confirmed else None

    def record_peer_clock(
        self, peer: str, wall_ms: int, rtt_ms: float, ahead_ms: int | None
    ) -> None:
        """Record a peer's system clock, which read `wall_ms` at some moment in the last `rtt_ms`.

        `ahead_ms` is how far that clock is ahead of the time that the peer uses, or None if the
        peer is not sure of its time yet.
        """
        if not self._is_confirmed:
            self._decide_time()  # after a stall, the wait begins again
        now_s, own_ms = self.now_s(), self._own_ms()
        offset_ms = wall_ms + rtt_ms / 2 - now_s * 1000
        if abs(offset_ms - own_ms) <= rtt_ms / 2:
            offset_ms = own_ms  # the delay explains the difference
        self._readings[peer] = _Reading(now_s - rtt_ms / 1000, offset_ms, ahead_ms)
        self._decide_time()

    def _own_ms(self) -> float:
        """Return this system's wall clock as an offset from elapsed time."""
        return self._system_wall_ms() - self.now_s() * 1000

    def _fresh(self) -> list[_Reading]:
        """Return the readings of peers' clocks that are at most `CLOCK_READING_S` old."""
        since_s = self.now_s() - CLOCK_READING_S
        return [each for each in self._readings.values() if each.asked_s >= since_s]

    def _median_ms(self, own_ms: float) -> float | None:
        """Return the median of all nodes' clocks, as an offset from elapsed time.

        The result is None if it depends on clocks that were not heard, or if two halves disagree.
        """
        clocks = sorted([own_ms, *(each.offset_ms for each in self._fresh())])
        if len(clocks) < self._majority:
            return None
        least_ms, most_ms = clocks[-self._majority], clocks[self._majority - 1]
        return (least_ms + most_ms) / 2 if most_ms - least_ms <= CLOCK_SKEW_MS_MAX else None

    def _decide_time(self) -> None:
        """Set the node's time from its peers' clocks at startup, or jump to it if it is far off.

        The module's docstring has the exact rules.
        """
        now_s, own_ms, fresh = self.now_s(), self._own_ms(), self._fresh()
        times = [each.offset_ms - each.ahead_ms for each in fresh if each.ahead_ms is not None]
        right_ms = self._median_ms(own_ms)
        if self._is_confirmed:
            if right_ms is not None:
                agree = sum(abs(each - right_ms) <= CLOCK_SKEW_MS_MAX for each in times)
                # Nodes that slew together reach the bound at slightly different moments.
                is_far = abs(self._offset_ms - right_ms) > 2 * CLOCK_SKEW_MS_MAX
                if is_far and agree >= self._majority:
                    self._step(own_ms, right_ms)
            return
        if self._wait_until_s is None or not (fresh or self._leads_alone):
            self._wait_until_s = now_s + CLOCK_WAIT_S
        has_waited = now_s >= self._wait_until_s
        if right_ms is not None:
            self._is_confirmed = True
        elif has_waited and times:
            right_ms, self._is_confirmed = median_low(times), True
        elif has_waited or (self.is_set and fresh):
            right_ms = median_low([own_ms, *(each.offset_ms for each in fresh)])
            if self.is_set:
                right_ms = min(right_ms, self._offset_ms)
        else:
            return
        self._step(own_ms, right_ms)

    def _step(self, own_ms: float, right_ms: float) -> None:
        """Jump to the time `right_ms`, unless the node's time is close enough to it already.

        The system's own clock is used in place of `right_ms` if the two are close.
        """
        step_ms = _prefer(self._offset_ms, _prefer(own_ms, right_ms)) - self._offset_ms
        self._offset_ms += step_ms
        self.behind_ms -= step_ms
        self.is_set = True


def _prefer(near_ms: float, right_ms: float) -> float:
    """Return `near_ms` if it is within the allowed clock skew of `right_ms`, or else `right_ms`."""
    return near_ms if abs(near_ms - right_ms) <= CLOCK_SKEW_MS_MAX else right_ms
