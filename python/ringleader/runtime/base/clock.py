"""A node's time, from two clocks of the system:

elapsed time    Never goes back.  It also runs while the process is stopped and, if the system
                has such a clock, while the machine sleeps.  Consensus ticks are counted by it.
wall clock      May jump at any time.  Keys expire by it, so `wall_ms` does not follow a jump at
                once.  It advances with elapsed time, and approaches the right time by at most
                `CLOCK_SLEW` of that.

The right time is the median of all nodes' system clocks, or the own one if that is within
`CLOCK_SKEW_MS_MAX` of it.  Nodes compare system clocks, not `wall_ms`, so errors do not feed back.

A node that starts takes no part in consensus until its time is set, to the first of these:

    1  the median, as soon as the clocks that it has not heard cannot change that;
    2  after `CLOCK_WAIT_S`, the time of peers that have theirs by 1 or 2;
    3  a guess: the median of the clocks heard, and of two the earlier, which deletes no key.

A guess steps back as more clocks are heard, and to the right time once that is known.  Any other
time steps only if a majority of the nodes use the median and this one does not: its machine was
frozen together with its elapsed time.  While the median is not known, the node keeps its time.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from functools import partial
from statistics import median_low
from typing import NamedTuple, Protocol

from ringleader.limits import (
    CLOCK_JUMP_MS,
    CLOCK_READING_S,
    CLOCK_SKEW_MS_MAX,
    CLOCK_SLEW,
    CLOCK_WAIT_S,
)

_ELAPSED = getattr(time, "CLOCK_BOOTTIME", None)
#: Every request reads this clock, so it runs no Python code.
_system_elapsed_s: Callable[[], float] = (
    time.monotonic if _ELAPSED is None else partial(time.clock_gettime, _ELAPSED)
)


def _system_wall_ms() -> float:
    return time.time_ns() / 1e6


class Ticking(Protocol):
    """An object that counts ticks: a `consensus.driver.Driver`."""

    def tick(self, count: int = 1) -> None: ...


class _Reading(NamedTuple):
    """A peer's system clock, as an offset from elapsed time: no jump here can spoil it."""

    asked_s: float
    offset_ms: float
    ahead_ms: int | None


class NodeClock:
    """See the module docstring.

    Args:
        tick_s: the length of a tick.
        nodes: the size of the cluster.
        leads_alone: the node has the only replica of a group, so it must begin without peers too.
        elapsed_s, system_wall_ms: the clocks of the system.

    `jumps` counts the jumps of the wall clock.  `behind_ms` is how far `wall_ms` is behind the
    system's clock.  Until `is_set`, drivers get no ticks, and must get no messages.
    """

    def __init__(
        self,
        tick_s: float,
        *,
        nodes: int = 1,
        leads_alone: bool = False,
        elapsed_s: Callable[[], float] = _system_elapsed_s,
        system_wall_ms: Callable[[], float] = _system_wall_ms,
    ) -> None:
        self.now_s = elapsed_s
        self.drivers: list[Ticking] = []
        self.jumps = 0
        self.behind_ms = 0.0
        self.is_set = self._is_sure = nodes == 1
        self._majority = nodes // 2 + 1
        self._leads_alone = leads_alone
        self._readings: dict[str, _Reading] = {}
        #: When to stop waiting for more clocks.
        self._enough_s: float | None = None
        self._told_ms = 0
        self._tick_s = tick_s
        self._system_wall_ms = system_wall_ms
        self._start_s = self._seen_s = elapsed_s()
        self._ticks = 0
        self._next_s = self._start_s + tick_s
        #: wall_ms() = this + elapsed milliseconds.
        self._offset_ms = system_wall_ms() - self._start_s * 1000

    def set_nodes(self, names: Collection[str], *, leads_alone: bool) -> None:
        """These are all nodes of the cluster now, this one included."""
        self._majority = len(names) // 2 + 1
        self._leads_alone = leads_alone
        self._readings = {name: each for name, each in self._readings.items() if name in names}

    def wall_ms(self) -> int:
        """Milliseconds since 1970."""
        return int(self.now_s() * 1000 + self._offset_ms)

    def catch_up(self) -> float:
        """Report all ticks that have passed to every driver.  Returns `now_s()`."""
        now_s = self.now_s()
        if now_s >= self._next_s:
            ticks = int((now_s - self._start_s) / self._tick_s)
            passed, self._ticks = ticks - self._ticks, ticks
            self._next_s = self._start_s + (ticks + 1) * self._tick_s
            for driver in self.drivers:
                driver.tick(passed if self.is_set else 0)  # with 0, it still applies its log
        return now_s

    def slew(self) -> float:
        """Move `wall_ms` towards the right time.  Returns the ms by which the system's clock has
        just jumped, or 0.  Called several times per second."""
        now_s = self.now_s()
        self._set()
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
        """Words for the operator, if the system's clock is not the node's time."""
        if abs(self.behind_ms) <= CLOCK_SKEW_MS_MAX:
            return None
        how = f"{abs(self.behind_ms) / 1000:.1f} s {'ahead of' if self.behind_ms > 0 else 'behind'}"
        if not self._is_sure:
            return f"its clock is {how} another, and no majority says which is right: check NTP"
        return f"its clock is {how} the cluster's time, which it uses instead: check NTP"

    # --- the clocks of peers ----------------------------------------------------------------------

    def advertised_ahead_ms(self) -> int | None:
        """For peers: about how far the system's clock is ahead of `wall_ms`; None for a guess."""
        ahead_ms = self._own_ms() - self._offset_ms
        if abs(ahead_ms - self._told_ms) > CLOCK_SKEW_MS_MAX / 5:  # each change costs a HELLO
            self._told_ms = round(ahead_ms)
        return self._told_ms if self._is_sure else None

    def record_peer_clock(
        self, peer: str, wall_ms: int, rtt_ms: float, ahead_ms: int | None
    ) -> None:
        """A peer's system clock at some moment of the last `rtt_ms`, and its
        `advertised_ahead_ms()`."""
        self._set()  # after a stall, the wait begins again
        now_s, own_ms = self.now_s(), self._own_ms()
        offset_ms = wall_ms + rtt_ms / 2 - now_s * 1000
        if abs(offset_ms - own_ms) <= rtt_ms / 2:
            offset_ms = own_ms  # the delay explains the difference
        self._readings[peer] = _Reading(now_s - rtt_ms / 1000, offset_ms, ahead_ms)
        self._set()

    def _own_ms(self) -> float:
        return self._system_wall_ms() - self.now_s() * 1000

    def _fresh(self) -> list[_Reading]:
        since_s = self.now_s() - CLOCK_READING_S
        return [each for each in self._readings.values() if each.asked_s >= since_s]

    def _median_ms(self, own_ms: float) -> float | None:
        """The median of all clocks; None if it depends on those that are not heard, or if two
        halves disagree."""
        clocks = sorted([own_ms, *(each.offset_ms for each in self._fresh())])
        if len(clocks) < self._majority:
            return None
        least_ms, most_ms = clocks[-self._majority], clocks[self._majority - 1]
        return (least_ms + most_ms) / 2 if most_ms - least_ms <= CLOCK_SKEW_MS_MAX else None

    def _set(self) -> None:
        """Apply the three rules of the module docstring."""
        now_s, own_ms, fresh = self.now_s(), self._own_ms(), self._fresh()
        times = [each.offset_ms - each.ahead_ms for each in fresh if each.ahead_ms is not None]
        right_ms = self._median_ms(own_ms)
        if self._is_sure:
            if right_ms is not None:
                agree = sum(abs(each - right_ms) <= CLOCK_SKEW_MS_MAX for each in times)
                # Nodes that slew together reach the bound at slightly different moments.
                is_far = abs(self._offset_ms - right_ms) > 2 * CLOCK_SKEW_MS_MAX
                if is_far and agree >= self._majority:
                    self._step(own_ms, right_ms)
            return
        if self._enough_s is None or not (fresh or self._leads_alone):
            self._enough_s = now_s + CLOCK_WAIT_S
        has_waited = now_s >= self._enough_s
        if right_ms is not None:
            self._is_sure = True
        elif has_waited and times:
            right_ms, self._is_sure = median_low(times), True
        elif has_waited or (self.is_set and fresh):
            right_ms = median_low([own_ms, *(each.offset_ms for each in fresh)])
            if self.is_set:
                right_ms = min(right_ms, self._offset_ms)
        else:
            return
        self._step(own_ms, right_ms)

    def _step(self, own_ms: float, right_ms: float) -> None:
        step_ms = _prefer(self._offset_ms, _prefer(own_ms, right_ms)) - self._offset_ms
        self._offset_ms += step_ms
        self.behind_ms -= step_ms
        self.is_set = True


def _prefer(near_ms: float, right_ms: float) -> float:
    """The first time, unless it is too far from the second."""
    return near_ms if abs(near_ms - right_ms) <= CLOCK_SKEW_MS_MAX else right_ms
