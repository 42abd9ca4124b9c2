"""A caller's commands apply once and in order, whatever happens to its requests."""

import sys
from dataclasses import dataclass, field
from random import Random
from typing import Any

import pytest
from support.object_shard import Shard, Shop, restored

from ringleader.errors import DeadlineExceeded, OutcomeUnknown, Unavailable
from ringleader.limits import OBJECT_RUN_CALLS_MAX, SESSION_IDLE_MS, SESSION_RESULTS_MAX
from ringleader.runtime.groups.sessions import Session, SessionTable
from ringleader.services.objects.caller import Call, ClientSession, Request
from ringleader.services.objects.decorators import command
from ringleader.services.objects.results import refusal


@dataclass
class Journal:
    lines: list[int] = field(default_factory=list)

    @command
    def write(self, line: int) -> int:
        self.lines.append(line)
        return len(self.lines) - 1


class Forgetful(ClientSession):
    """Takes a lost request for a refused one."""

    def lost(self, request: Request, now_s: float, reason: str = "") -> None:
        self.refused(request, now_s, reason)


def run_with_faults(seed: int) -> set[type]:
    """Lose, delay, refuse and reorder requests, check the promises, and return the outcomes."""
    random = Random(seed)
    shard = Shard(Journal, sessions=SessionTable(idle_ms=400))
    write = shard.leader.catalog.schema.newest.methods["write"]
    session = ClientSession(lambda: random.getrandbits(64), attempt_timeout_s=0.1)
    calls: list[Call] = []
    ended: list[Call] = []
    cancelled: list[Call] = []
    network: list[Request] = []
    delayed: list[Request] = []
    now_s = 0.0
    while len(calls) < 60 or session.pending or network or delayed:
        now_s += random.choice([0.001] * 30 + [0.02] * 8 + [0.5])
        shard.time_ms = int(now_s * 1000)
        if len(calls) < 60 and random.random() < 0.4:
            deadline_s = now_s + random.choice([0.05, 2, 2])
            calls.append(Call(write, "", write.pack((len(calls),), {}), deadline_s, ended.append))
            session.submit(calls[-1])
        if calls and random.random() < 0.03 and not (call := random.choice(calls[-4:])).is_ended:
            session.cancel(call)
            cancelled.append(call)
        network += session.take(now_s)
        if network and random.random() < 0.6:
            request = network.pop(random.choice([0, 0, random.randrange(len(network))]))
            fate = random.choice(["answered"] * 8 + ["refused", "lost", "unanswered", "late"])
            if fate == "refused":
                session.refused(request, now_s)
            elif fate == "answered":
                session.answered(request, shard.commit(request.args)[0], now_s)
            elif fate == "unanswered":
                shard.commit(request.args)
            else:
                session.lost(request, now_s)
                delayed += [request] * (fate == "late")
        if delayed and random.random() < 0.05:
            shard.commit(delayed.pop().args)
        session.expire(now_s)
    lines = restored(shard.leader).replay.objects.get("", Journal()).lines
    assert lines == sorted({*lines}), "a command applied twice, or after a later one"
    assert sorted(map(id, ended + cancelled)) == sorted(map(id, calls))
    for line, call in enumerate(calls):
        if call.reply is not None:
            assert lines[call.result()] == line
        elif isinstance(call.error, Unavailable):
            assert line not in lines, "a command applied although it was reported as unavailable"
    return {type(call.error) for call in calls}


@pytest.mark.ci
def test_commands_apply_at_most_once_and_in_order_under_faults() -> None:
    outcomes = set().union(*map(run_with_faults, range(40)))
    assert outcomes == {type(None), Unavailable, OutcomeUnknown}


def create_unknown_sessions(table: SessionTable[bytes], id: Any, now_ms: int) -> Any:
    return table._sessions[table.open(*id, now_ms)]


@pytest.mark.parametrize(
    ("owner", "name", "broken"),
    [
        (SessionTable, "find", create_unknown_sessions),
        (Session, "may_apply", lambda self, n: n <= self.watermark or n - 1 in self.results),
        (Session, "may_apply", lambda self, n: n >= self.watermark),
        (sys.modules[__name__], "ClientSession", Forgetful),
    ],
    ids=["unknown session", "below the watermark", "gap", "unknown outcome"],
)
def test_breaking_a_rule_is_noticed(
    monkeypatch: pytest.MonkeyPatch, owner: object, name: str, broken: Any
) -> None:
    monkeypatch.setattr(owner, name, broken)
    with pytest.raises(AssertionError, match="a command applied"):
        [*map(run_with_faults, range(40))]


def test_after_expiry_only_commands_that_cannot_have_applied_move_on() -> None:
    shard = Shard(Shop)
    shard.call("add", 1)
    doubtful = shard.submit("add", 10)
    [request] = shard.session.take(0)
    shard.commit(request.args)
    shard.session.lost(request, 0)
    fresh = shard.submit("add", 100)
    shard.time_ms += SESSION_IDLE_MS + 1
    shard.settle()
    assert isinstance(doubtful.error, OutcomeUnknown)
    assert fresh.result() == 111


def test_a_timeout_says_whether_the_command_may_have_applied() -> None:
    shard = Shard(Shop)
    session = shard.session
    shard.call("add")
    refused = shard.submit("add")
    [first] = session.take(0)
    sent, asked = shard.submit("add"), shard.submit("value")
    session.take(0)
    session.refused(first, 0, "the disk is full")
    unsent = shard.submit("add")
    assert session.take(0) == []
    session.expire(10)
    errors = [type(call.error) for call in (refused, sent, asked, unsent)]
    assert errors == [Unavailable, OutcomeUnknown, Unavailable, Unavailable]
    assert "the disk is full" in str(refused.error)
    assert session.pending == 0


def test_pauses_grow_while_failures_continue() -> None:
    shard = Shard(Shop)
    shard.session = session = ClientSession(lambda: 1, retry_s=1)
    shard.submit("value")
    times = [0.0]
    for _ in range(6):
        [request] = session.take(times[-1])
        session.answered(request, b"", times[-1])
        assert session.take(times[-1]) == []
        times.append(session.retry_at_s or 0)
    assert times == [0, 1, 3, 7, 15, 31, 47]


@pytest.mark.parametrize("is_sent_again", [False, True])
def test_a_query_takes_its_first_answer_even_if_that_is_late(is_sent_again: bool) -> None:
    shard = Shard(Shop)
    session, call = shard.session, shard.submit("value")
    [first] = session.take(0)
    session.lost(first, 0)
    later = session.take(1) if is_sent_again else []
    session.answered(first, b"", 1)  # a replica that has diverged gives no result
    session.answered(first, refusal(DeadlineExceeded, "the leader was paused"), 1)
    assert not call.is_ended
    session.answered(first, b"first", 1)
    for request in later:
        session.answered(request, b"second", 1)
    assert (call.reply, session.pending, session.take(2)) == (b"first", 0, [])


def test_many_calls_travel_in_runs_within_the_window() -> None:
    shard = Shard(Shop)
    shard.call("add", 0)
    calls = [shard.submit("add") for _ in range(SESSION_RESULTS_MAX + 5)]
    requests = shard.session.take(0)
    assert len(requests) == SESSION_RESULTS_MAX // OBJECT_RUN_CALLS_MAX
    for request in requests:
        shard.session.answered(request, shard.commit(request.args)[0], 0)
    shard.settle()
    assert [call.result() for call in calls] == [*range(1, len(calls) + 1)]
    assert (shard.session.retries, shard.session.index) == (0, shard.leader.index)


def test_closing_fails_the_calls_and_ends_the_session() -> None:
    shard = Shard(Shop)
    shard.call("add")
    call = shard.submit("add")
    request = shard.session.close("the member was stopped")
    assert request is not None
    shard.commit(request.args)
    assert len(shard.leader.sessions) == 0
    with pytest.raises(Unavailable, match="the member was stopped"):
        call.result()
    assert shard.call("add") == 2
