"""Stalls, elections and restarts extend sessions and lock-delays by their own length only."""

from collections.abc import Callable

import pytest
from services.locks import frames as f
from services.locks.lone import Client, Lone, restored

from ringleader.consensus.ready import BytesSource
from ringleader.node.backup.restore import cell_without_sessions
from ringleader.services.locks import commands as c


def stall(lone: Lone) -> None:
    lone.seconds += 0.7


def election(lone: Lone) -> None:
    lone.seconds += 0.7
    lone.term += 1


def restart(lone: Lone) -> None:
    lone.seconds += 0.7
    lone.restart()


def uptime_until(
    lone: Lone, is_over: Callable[[], bool], outage: Callable, every_s: float
) -> float:
    for eighth in range(1, 30 * 8):
        lone.wait(1 / 8)
        if is_over():
            return eighth / 8
        if not eighth % (every_s * 8):
            outage(lone)
    raise AssertionError("it never ends")


@pytest.mark.parametrize("outage", [stall, election, restart])
@pytest.mark.parametrize("every_s", [2, 7])
def test_a_dead_client_expires_in_spite_of_outages(outage: Callable, every_s: int) -> None:
    lone = Lone()
    (dead := lone.connect(timeout_ms=10_000)).close()
    took_s = uptime_until(lone, lambda: dead.session not in lone.machine.sessions, outage, every_s)
    assert 9.5 <= took_s <= 10.5 + 0.4 * (10 // every_s)


@pytest.mark.parametrize(("every_s", "most_s"), [(3, 14.5), (7, 10.75)])
def test_a_silent_client_gains_from_the_first_election_only(every_s: int, most_s: float) -> None:
    lone = Lone()
    dead = lone.connect(timeout_ms=10_000)
    dead.is_silent = True
    took_s = uptime_until(lone, lambda: not lone.machine.sessions, election, every_s)
    assert 10 <= took_s <= most_s


def test_clients_that_ping_in_time_cost_no_writes(lone: Lone, ann: Client) -> None:
    before = len(lone.log)
    lone.wait(10)
    assert len(lone.log) == before


def test_a_ping_waits_until_the_recorded_deadline_is_removed(lone: Lone) -> None:
    late = lone.connect(timeout_ms=10_000)
    late.is_silent = True
    lone.wait(6)
    assert list(lone.machine.recorded.deadlines) == [late.connection.attachment]
    with lone.losing(c.Checkpoint):
        late.ping()
        lone.wait(3 / 8)
        assert not late.received
    lone.wait(1)
    assert late.xids() == [-2]
    election(lone)
    assert uptime_until(lone, lambda: not lone.machine.sessions, stall, 100) >= 10


def test_no_session_expires_while_the_log_is_stuck(lone: Lone, ann: Client) -> None:
    """A sole replica still confirms heartbeats then, but no client can reconnect."""
    with lone.losing(c.Checkpoint):
        ann.close()
        lone.wait(10)
    lone.wait(1 / 2)
    assert lone.connect(ann.session, ann.password).session == ann.session


def test_restarts_do_not_start_a_lock_delay_again(lone: Lone, ann: Client) -> None:
    ann.do(f.create("/lock"), f.create("/ringleader/delay/lock", b"10000"))
    ann.claim()
    lone.expire(ann)
    took_s = uptime_until(lone, lambda: not lone.machine.tree.placeholders, restart, 3)
    assert 9.75 <= took_s <= 11.5
    lone.wait(1)
    assert not lone.machine.recorded.deadlines


def test_a_restored_backup_has_no_deadlines(lone: Lone, ann: Client) -> None:
    ann.close()
    lone.wait(1)
    assert lone.machine.recorded.deadlines
    assert not restored(
        cell_without_sessions(BytesSource(lone.machine.snapshot()), 1)
    ).recorded.number
