"""Ctrl-C reaches the program wherever it comes in a call, and the member goes on."""

import signal
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from replicated.members import Counter
from runtime.counter import wait_for

from ringleader.replicated import Member, query, replicate


@dataclass
class Slow(Counter):
    @query
    def interrupted(self) -> int:
        signal.default_int_handler(signal.SIGINT, None)


@dataclass
class Replayed(Slow):
    __replay__ = True


@pytest.fixture(params=[Slow, Replayed])
def member(request: pytest.FixtureRequest) -> Iterator[Member[Slow]]:
    with replicate(request.param) as started:
        started.get().add(1)
        yield started


def interrupt_after(builtin: str, function: str, call: Callable[[], object]) -> None:
    """Make a call, and press Ctrl-C just as a built-in method returns to this function."""

    def profile(frame: Any, event: str, called: Any) -> None:
        if event == "c_return" and (called.__name__, frame.f_code.co_name) == (builtin, function):
            raise KeyboardInterrupt

    sys.setprofile(profile)
    try:
        with pytest.raises(KeyboardInterrupt):
            call()
    finally:
        sys.setprofile(None)


def test_inside_a_local_query(member: Member[Slow]) -> None:
    with pytest.raises(KeyboardInterrupt):
        member.get().interrupted.local()


def test_as_a_local_query_gets_the_lock(member: Member[Slow]) -> None:
    place = ("acquire", "read_local") if member._service.catalog.wants_replay else ("copy", "view")
    interrupt_after(*place, member.get().value.local)
    with pytest.raises(RuntimeError, match="un-acquired"):
        member._calls.machines[0].lock.release()
    assert (member.get().add(1), member.get().value.local()) == (2, 2)


def test_a_command_does_not_wait_for_the_next_call(member: Member[Slow]) -> None:
    interrupt_after("append", "submit", lambda: member.get().add(1))
    wait_for(lambda: not member.status()["objects"]["pending"], "the end of the call")
    assert member.get().add(10) in (11, 12)
