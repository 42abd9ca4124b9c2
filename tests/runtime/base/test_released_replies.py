"""Replies of released nodes, which have no codes, mean the same as today's."""

from __future__ import annotations

import msgspec
import pytest

from ringleader.runtime.base import released
from ringleader.runtime.base.streams import too_large
from ringleader.runtime.groups import request_ids
from ringleader.runtime.membership.planner.requests import AdminReply
from ringleader.runtime.membership.report import ClusterStatus, Findings
from ringleader.services.store.machine import two_phase

#: The sentences are those of release 0.4.0.
REASONS = {
    "needs_level": "users need feature level 6: upgrade all nodes, and then run `ringleader`",
    "sessions_may_last": "clients of the lock service may still rely on their locks for 9 s",
    "not_understood": "this release does not understand the request: Invalid value 'Split'",
}


def received(kind, **fields):
    return msgspec.msgpack.decode(msgspec.msgpack.encode(fields), type=kind)


@pytest.mark.parametrize("code", REASONS)
def test_an_admin_reply_has_its_code_with_or_without_the_field(code):
    old = received(AdminReply, outcome="refused", reason=REASONS[code])
    reworded = received(AdminReply, outcome="refused", reason="other words", code=code)
    for reply in (old, reworded):
        assert [it for it in REASONS if reply.has_code(it)] == [code]
    assert not AdminReply("refused", "there is no such node").has_code(code)


def test_a_status_has_its_findings_with_or_without_the_field():
    remedy = "one of two replicas is on b; if its disk is lost, use --refetch: the map"
    own = ["c has a new address: restart it", "moves wait for room: a is full"]
    problems = [f"b is down; there is no leader for shard 1; {remedy}", "a: it lags", *own]
    assert received(ClusterStatus, problems=problems).found == Findings(own, [remedy], True)
    assert received(ClusterStatus, problems=["a: it lags"]).found == Findings([], [], False)
    found = Findings(["other words"], [], False)
    assert received(ClusterStatus, problems=problems, findings=found).found == found


def test_the_codes_within_error_replies_never_change():
    assert released.EXECUTED == "UNCERTAIN the command was executed"
    assert released.TOO_LARGE == "limits.client_output_bytes_max"
    assert request_ids.EXECUTED.text.startswith(released.EXECUTED)
    assert too_large(2, 1).text.startswith(released.EXECUTED)
    assert released.TOO_LARGE in too_large(2, 1).text


def test_the_errors_that_nodes_compare_keep_their_texts():
    """A leader sends each as text, and another node, perhaps a released one, then tries again."""
    errors = request_ids.NO_SESSION, request_ids.SPLIT, request_ids.GIVEN_UP
    errors += two_phase.LOCKED, two_phase.PAUSED, two_phase.ABANDONED, two_phase.WATCH_FAILED
    assert [it.text for it in errors] == [
        "TRYAGAIN the shard has ended its session with this node",
        "TRYAGAIN the shard was split before it executed this command",
        "TRYAGAIN the node no longer waits for this request",
        "TRYAGAIN a transaction across shards has locked a key: this command was not executed",
        "TRYAGAIN a split or a backup has paused transactions across shards: this one was not "
        "executed",
        "TRYAGAIN the transaction was aborted before it reached all of its shards: it was not "
        "executed",
        "ERR a watched key was modified",
    ]
