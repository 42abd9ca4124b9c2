"""The deadlines of a core, and the slack that lengthens them."""

import math
from pathlib import Path

import pytest

from ringleader.consensus.paxos import Config as PaxosConfig
from ringleader.consensus.paxos import MultiPaxos
from ringleader.consensus.raft import Config, Raft
from ringleader.consensus.timers import (
    BUSY_DISK,
    LARGE_FRAME,
    REASONS,
    ROUND_TRIPS,
    STALL,
    Timers,
)
from ringleader.errors import MisuseError

ELECTION, HEARTBEAT = 10, 2


@pytest.fixture
def timers():
    return Timers(ELECTION, HEARTBEAT)


@pytest.fixture(params=[(Raft, Config), (MultiPaxos, PaxosConfig)], ids=["raft", "paxos"])
def core(request):
    kind, config = request.param
    return kind(1, [1, 2, 3], config=config(election_ticks=ELECTION), seed=1)


def added(timers):
    """The slack of the election timeout, of replies and of the quorum check."""
    timeouts = timers.election_timeout, timers.reply_timeout, timers.quorum_timeout
    return tuple(it - ELECTION for it in timeouts)


@pytest.mark.parametrize(
    ("reason", "expected"),
    [
        (ROUND_TRIPS, (7, 7, 7)),
        (LARGE_FRAME, (7, 7, 7)),
        (BUSY_DISK, (0, 0, 7)),
        (STALL, (7, 0, 0)),
    ],
)
def test_what_each_reason_lengthens(timers, reason, expected):
    timers.set_slack(reason, 7)
    assert (added(timers), timers.slack()) == (expected, {reason.name: 7})
    timers.set_slack(reason, 0)
    assert (added(timers), timers.slack()) == ((0, 0, 0), {})


def test_the_longest_slack_counts_and_no_reason_overwrites_another(timers):
    timers.add_slack(LARGE_FRAME, 30)
    timers.add_slack(LARGE_FRAME, 4)
    timers.set_slack(ROUND_TRIPS, 5)
    timers.set_slack(BUSY_DISK, 100)
    assert added(timers) == (30, 30, 130)
    assert timers.slack() == {"round_trips": 5, "large_frame": 30, "busy_disk": 100}
    timers.set_slack(LARGE_FRAME, 0)
    assert added(timers) == (5, 5, 105)


def test_each_slack_expires_at_its_own_time(timers):
    for ticks, until_s in [(300, 20.0), (300, 10.0), (40, 50.0)]:
        timers.add_slack(STALL, ticks, until_s)
    seen = [(timers.expire_slack(now_s), added(timers)[0]) for now_s in (15.0, 21.0, 22.0, 51.0)]
    assert seen == [(False, 300), (True, 40), (False, 40), (True, 0)]


def test_a_reason_has_a_bound_in_seconds():
    assert [STALL.bounded(ticks, 0.05) for ticks in (7.5, 10**6)] == [7, 1200]


def test_a_quiesced_follower_wakes_with_the_slack_of_that_time(timers):
    timers.set_slack(ROUND_TRIPS, 20)
    timers.restart_election(0, 3, False)
    timers.hear_leader(5)
    timeout = timers.quiesced_timeout()
    timers.set_slack(ROUND_TRIPS, 1)
    timers.wake_follower(90, 100, timeout)
    assert (timers.heard, timers.deadline) == (90, 100 + ELECTION + 3 + 1)


def test_the_quorum_check_of_a_paused_leader_is_extended_once(timers):
    timers.begin_leading(0)
    assert timers.check_quorum(500, 0)
    assert timers.quorum_due == 500 + ELECTION
    timers.schedule_heartbeat(500)
    assert not timers.check_quorum(1000, 0)


def test_a_leader_that_expects_stalls_counts_only_the_ticks_for_which_it_has_run(timers):
    timers.add_slack(STALL, 10_000)
    timers.begin_leading(0)
    goes_on = []
    for now in range(500, 3500, 500):
        goes_on.append(timers.check_quorum(now, 0))
        timers.schedule_heartbeat(now)
    assert goes_on == [True] * (ELECTION // HEARTBEAT) + [False]


def test_the_attributes_of_a_core_can_be_written(core):
    core.slack_ticks, core.disk_slack_ticks, core.heard, core.deadline = 40, 9, 3, 500
    assert (core.slack_ticks, core.disk_slack_ticks, core.heard, core.deadline) == (40, 9, 3, 500)
    assert core.status().slack == {"round_trips": 40, "busy_disk": 9}
    core.tick(499)
    assert core.role == "follower"
    core.tick()
    assert core.role != "follower"
    assert core.deadline >= 500 + ELECTION + 40


@pytest.mark.parametrize("ticks", [-1, 2**41])
def test_an_impossible_slack_is_refused(core, ticks):
    core.slack_ticks = 5
    with pytest.raises(MisuseError, match="outside 0"):
        core.slack_ticks = ticks
    assert core.slack_ticks == 5


def test_the_manual_has_the_bounds_and_the_longest_failover(timers):
    page = (Path(__file__).parents[2] / "docs/reference/failures.md").read_text("utf-8")
    longest_s = {}
    for reason in REASONS:
        (row,) = (it for it in page.splitlines() if it.startswith(f"| `{reason.name}` |"))
        assert f"| {reason.seconds_max:.3g} s |" in row
        timers.set_slack(reason, reason.bounded(math.inf, 0.001))
        election_ms, _, quorum_ms = added(timers)
        longest_s[reason] = math.ceil((quorum_ms + 3 * election_ms) / 1000)
    assert f"plus {longest_s[BUSY_DISK]} s, or plus {longest_s[STALL]} s with replicated" in page


def test_only_the_longest_pause_of_a_silence_is_excused(timers):
    timers.restart_election(0, 0, False)
    for pause, excused in (HEARTBEAT, 0), (7, 5), (7, 5), (4, 5), (9, 7):
        timers.excuse_pause(pause)
        assert timers.deadline == ELECTION + excused
    timers.hear_leader(100)
    timers.excuse_pause(7)
    assert timers.deadline == 100 + ELECTION + 5
