# cython: auto_pickle=False
"""The interfaces between work that runs a user's methods, and the threads that do that work."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Protocol, TypeAlias

from ringleader.errors import DeadlineExceeded
from ringleader.limits import OBJECT_CONVERSION_S, OBJECT_SLOW_METHOD_S
from ringleader.services.objects import results
from ringleader.services.objects.copies import Abandoned

#: A running method: when it began, its deadline in seconds, and its name for messages.
Ticket: TypeAlias = tuple[float, float, str]

_FAILED: Final = results.FAILED[0]


class MethodCounters:
    """Counts how often one replica has run a method, how often it failed, and how long it took."""

    __slots__ = ("calls", "errors", "seconds")

    def __init__(self) -> None:
        self.calls = self.errors = 0
        self.seconds = 0.0

    def add(self, result: bytes, seconds: float) -> None:
        """Count one call."""
        self.calls += 1
        if result[0] == _FAILED:
            self.errors += 1
        self.seconds += seconds


class Guard:
    """Lets another thread take a job away from one whose method has exceeded its deadline.

    Between `begin` and `end`, a job touches nothing but its own live copy. Of `end` and `revoke`,
    only the first succeeds. So a thread that has lost its job can be interrupted anywhere, or go on
    for ever, without any effect.

    Attributes:
        is_local: whether the method runs on its caller's thread, which can still ask the leader.
    """

    __slots__ = ("_paused_s", "_running", "_slow", "is_local", "is_revoked", "timer")

    def __init__(self, timer: Callable[[], float], *, is_local: bool = False) -> None:
        self.timer = timer
        self.is_local, self.is_revoked = is_local, False
        #: The running method by its start. Whoever removes it decides, in one atomic step.
        self._running: dict[float, Ticket] = {}
        #: The time that does not count towards the deadline of that method.
        self._paused_s = 0.0
        #: The start, the end and the name of the last method that was slow.
        self._slow: tuple[float, float, str] | None = None

    def begin(self, deadline_s: float, where: str) -> Ticket:
        """Note that a method begins."""
        ticket = self.timer(), deadline_s, where
        self._paused_s = 0.0
        self._running[ticket[0]] = ticket
        return ticket

    def pause(self) -> float:
        """Stop the method's clock, though not for ever, and return the time for `resume`."""
        self._paused_s += OBJECT_CONVERSION_S
        return self.timer()

    def resume(self, began: float) -> float:
        """Let the method's clock go on, and return the duration of the pause."""
        seconds = self.timer() - began
        self._paused_s += seconds - OBJECT_CONVERSION_S
        return seconds

    def restart(self) -> None:
        """Give the method its whole deadline again, or raise `Abandoned` if it was revoked."""
        if self.is_revoked:
            raise Abandoned
        for began in self._running.copy():
            self._paused_s = self.timer() - began

    def end(self, ticket: Ticket) -> float:
        """Return the time at which a method ends, or raise `Abandoned` if it was revoked."""
        if self._running.pop(ticket[0], None) is None:
            raise Abandoned
        ended = self.timer()
        if ended - ticket[0] > OBJECT_SLOW_METHOD_S:
            self._slow = ticket[0], ended, ticket[2]
        return ended

    def recent(self) -> list[tuple[float, float, str]]:
        """Return the start, the end and the name of the running method and of the last slow one."""
        running = [(it[0], self.timer(), it[2]) for it in self._running.copy().values()]
        return running if self._slow is None else [*running, self._slow]

    def revoke(self, *, at_once: bool = False) -> Ticket | None:
        """Take the job away if its method is overdue, and return that method."""
        for ticket in self._running.copy().values():
            is_due = at_once or self.timer() > ticket[0] + ticket[1] + self._paused_s
            if is_due and (taken := self._running.pop(ticket[0], None)) is not None:
                self.is_revoked = True
                return taken
        return None


def overdue(ticket: Ticket) -> bytes:
    """Return the result of a method that was stopped."""
    _, deadline_s, where = ticket
    return results.refusal(
        DeadlineExceeded,
        f"{where} was stopped at its deadline of {deadline_s:g} s, and changed nothing: make it "
        "faster, or pass a longer `deadline=` to its decorator",
    )


class Job(Protocol):
    """Work that runs a user's methods, on any thread."""

    #: Whether this is a query, of which only so many run at once.
    is_query: bool

    @property
    def is_quick(self) -> bool:
        """Whether the job certainly ends at once, so that it needs no other thread."""
        ...

    def run(self, guard: Guard) -> None:
        """Do the work. After `give_up`, this is called again on another thread, and goes on."""

    def give_up(self, ticket: Ticket) -> None:
        """Note that the running method was revoked."""


class Runner(Protocol):
    """Runs jobs away from the thread that drives consensus."""

    def run(self, job: Job, done: Callable[[Exception | None], None]) -> None:
        """Run a job. Call `done` on this thread, at once or later, with the job's own error."""
