"""The coordinator answers after one round, retries what was aborted, and never guesses."""

from typing import Any

import pytest
from support.node_group import NAMES, Answer
from support.transaction_group import TransactionGroup, key

from ringleader.limits import SESSION_IDLE_MS
from ringleader.runtime.base.callbacks import ignore
from ringleader.runtime.base.replies import NULL_ARRAY
from ringleader.runtime.groups.routing import Origin
from ringleader.runtime.peers.codec import PeerResponse
from ringleader.runtime.routing import requests
from ringleader.runtime.routing.pending import UNCERTAIN
from ringleader.runtime.routing.router import FULL
from ringleader.services.store.machine import two_phase
from ringleader.services.store.transactions import coordinator
from ringleader.services.store.transactions.sender import Sender

both = pytest.mark.parametrize("consensus", ["raft", "paxos"])


def warm(group: TransactionGroup, name: str = "a") -> TransactionGroup:
    """Let a node open its sessions."""
    group.count(name, 0, 1, 2, number=99)
    group.until(group.is_clean)
    return group


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch) -> list[tuple[int, list[bytes]]]:
    """The commands that coordinators send, with their shards."""
    found: list[tuple[int, list[bytes]]] = []
    send = Sender.send

    def noting(self: Sender, shard: int, args: list[bytes], *rest: Any) -> None:
        found.append((shard, args))
        send(self, shard, args, *rest)

    monkeypatch.setattr(Sender, "send", noting)
    return found


def names(sent: list[tuple[int, list[bytes]]], shard: int) -> list[bytes]:
    return [args[0].removeprefix(b"TXN.") for to, args in sent if to == shard]


@both
def test_the_client_is_answered_before_any_commit_is_applied(consensus: str) -> None:
    group, seen = TransactionGroup(consensus), []

    class Looking(Answer):
        def resolve(self, reply: Any) -> None:
            seen.append((reply, group.values(2, 0)))

    origin = Origin(0.0)
    origin.is_closed = True  # which changes nothing
    commands = [b"INCR", key(2)], [b"INCRBY", key(0), b"5"], [b"GET", key(2)]
    group.begin("a", *commands, answer=Looking(), origin=origin)
    group.until(group.is_clean, 30)
    assert seen == [([[1, b"1"], [5]], [0, 0])]
    assert group.values(2, 0) == [1, 5]


def test_one_report_frees_the_records_of_many_transactions(sent: Any) -> None:
    group = warm(TransactionGroup())
    sent.clear()
    for number in range(20):
        group.count("a", 0, 1, number=number)
    group.until(group.is_clean, 30)
    assert names(sent, 1) == [b"PREPARE"] * 20 + [b"COMMIT"] * 20 + [b"FORGET"]


def test_a_failed_watch_on_one_shard_aborts_all() -> None:
    group = TransactionGroup()
    version = group["a"].ask("WATCH", key(1))
    group["a"].ask("SET", key(1), "7")
    group.tick(3)
    got = group.begin("a", [b"INCR", key(0)], watches=[(key(1), version[0])])
    group.until(group.is_clean, 30)
    assert (got, group.values(0, 1)) == ([NULL_ARRAY], [0, 7])


def test_a_refusal_is_reported_only_after_the_shard_has_recorded_an_abort(sent: Any) -> None:
    group = warm(TransactionGroup())
    sent.clear()
    group["b"].router.is_full = True
    got = group.count("a", 0, 1)
    group.until(group.is_clean, 30)
    assert (got, group.values(0, 1)) == ([FULL], [0, 0])
    assert [args[0] for _, args in sent[2:]] == [two_phase.QUERY, two_phase.ABORT]


@both
def test_a_prepare_whose_reply_is_lost_is_repeated_with_its_id(consensus: str, sent: Any) -> None:
    group = warm(TransactionGroup(consensus))
    sent.clear()
    group.mute.add("b")
    got = group.count("a", 0, 1)
    group.settle()
    group.kill("b")
    group.until(group.is_clean, 100)
    assert (got, group.values(0, 1)) == ([[[1], [1]]], [1, 1])
    ids = [args[1] for shard, args in sent if shard == 1 and args[0] == two_phase.PREPARE]
    assert len(ids) > 1
    assert len(set(map(two_phase.key_of, ids))) == 1
    assert group["a"].router.uncertain == 0


def test_a_pause_is_retried_with_new_ids_and_the_same_age(sent: Any) -> None:
    group = warm(TransactionGroup())
    sender = group.coordinators["b"].sender
    sender.send(1, two_phase.pause_args(b"p"), ignore)
    group.tick(2)
    sent.clear()
    got = group.count("a", 0, 1)
    group.tick(130)  # longer than the router's timeout
    assert not got
    sender.send(1, two_phase.resume_args(b"p"), ignore)
    group.until(group.is_clean, 30)
    assert (got, group.values(0, 1)) == ([[[1], [1]]], [1, 1])
    prepares = [args for shard, args in sent if shard == 1 and args[0] == two_phase.PREPARE]
    assert len({two_phase.key_of(args[1]) for args in prepares}) == len(prepares) > 2
    assert len(set(map(two_phase.age_in, prepares))) == 1
    assert group.coordinators["a"].retried == len(prepares) - 1


def test_an_ended_session_is_replaced() -> None:
    group = warm(TransactionGroup())
    group.skip(SESSION_IDLE_MS / 1000 + 1)
    got = group.count("a", 0, 1)
    group.until(group.is_clean, 50)
    assert (got, group.values(0, 1)) == ([[[1], [1]]], [1, 1])


def test_a_commit_that_its_shards_have_forgotten_is_not_run_again() -> None:
    group = warm(TransactionGroup(leaders="bbb"))
    group.held["b"] = lost = []
    got = group.count("a", 0, 1)
    prepares = [request for _, _, request, _ in group.wire]
    group.settle()
    del group.held["b"]
    for request in prepares:
        group.coordinators["b"].sender.send(request.shard, request.args, ignore)
    for seconds in (0, 3, SESSION_IDLE_MS / 1000 + 1):
        group.skip(seconds)
        group.tick(20)
    for done in lost:
        done(PeerResponse(0, "lost"))
    group.until(group.is_clean, 50)
    assert (got, group.values(0, 1)) == ([UNCERTAIN], [1, 1])


def test_after_a_split_the_caller_routes_again_and_no_prepare_moves(sent: Any) -> None:
    group = warm(TransactionGroup())
    sent.clear()
    group.store(1).generation = 1
    group["b"].router.local_replicas[1].generation = 1
    got = group.count("b", 0, 1)
    group.tick(10)
    assert not got
    group["b"].router.shard_count += 1
    group.until(group.is_clean, 30)
    assert got[0] is coordinator.ROUTE_AGAIN
    assert ({shard for shard, _ in sent}, group.values(0, 1)) == ({0, 1}, [0, 0])


def test_nothing_begins_while_a_participant_has_no_leader(sent: Any) -> None:
    group = warm(TransactionGroup(hosts=(NAMES, ("b",), NAMES)))
    group.kill("b")
    sent.clear()
    refused = group.count("a", 0, 1)
    other = group.count("a", 0, 2)
    group.until(lambda: other, 3)
    group.until(lambda: refused, 120)
    assert refused[0].text.startswith("CLUSTERDOWN")
    assert (names(sent, 1), group.values(0, 2)) == ([], [1, 1])


def test_without_an_answer_the_outcome_is_uncertain_and_the_watermark_stays() -> None:
    group = warm(TransactionGroup(hosts=(NAMES, ("b",), NAMES)))
    session = group["a"].router.requests._sessions[1]
    group.mute.add("b")
    got = group.count("a", 0, 1)
    group.settle()
    group.mute.clear()
    group.cut("b")
    group.until(lambda: got, 170)
    assert (got, session.watermark, group["a"].router.uncertain) == ([UNCERTAIN], session.last, 1)
    assert group.store(0).locked
    group.cuts.clear()
    group.until(group.is_clean, 50)
    assert (group.values(0, 1), session.watermark) == ([1, 1], session.last + 1)


def test_transactions_wait_for_room_in_their_sessions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(requests, "SESSION_RESULTS_MAX", 2)
    group = TransactionGroup()
    got = [group.count("a", it % 3, (it + 1) % 3, number=it) for it in range(12)]
    group.until(group.is_clean, 60)
    assert got == [[[[1], [1]]]] * 12


@pytest.mark.parametrize(
    ("limit", "value"), [("COORDINATED_MAX", 1), ("COORDINATED_BYTES_MAX", 60)]
)
def test_open_transactions_are_bounded(
    monkeypatch: pytest.MonkeyPatch, limit: str, value: int
) -> None:
    monkeypatch.setattr(coordinator, limit, value)
    group = TransactionGroup()
    got = [group.count("a", 0, 1, number=it) for it in range(2)]
    group.until(group.is_clean, 30)
    assert got == [[[[1], [1]]], [coordinator.TOO_MANY]]
    assert group.values(0, 1, number=1) == [0, 0]


def test_wait_counts_only_a_quorum_if_another_node_leads_a_participant() -> None:
    group = TransactionGroup(hosts=(NAMES, NAMES, ("c",)), leaders="aac")
    counts = []
    for shards in ((0, 1), (0, 2)):
        origin = Origin(0.0)
        group.begin("a", *([b"INCR", key(it)] for it in shards), origin=origin)
        group.until(group.is_clean, 30)
        counts.append(group["a"].waits.execute(origin, 2, 0, Answer()))
    assert counts == [2, 0]


def test_a_busy_participant_does_not_prolong_the_wait_for_one_without_a_leader() -> None:
    group = TransactionGroup(hosts=(NAMES, ("b",), NAMES))
    group.kill("b")
    group.tick(50)
    answer = group.count("a", 0, 1)
    for _ in range(110):
        group["a"].router.busy_notices.send(0)
        group.tick()
    assert answer[0].text.startswith("CLUSTERDOWN")
