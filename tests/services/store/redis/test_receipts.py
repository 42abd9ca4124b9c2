"""A worker's writes confirm its pop only when the last of them has succeeded."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from ringleader.runtime.base.callbacks import ignore
from ringleader.runtime.base.replies import Reply, ReplyError
from ringleader.runtime.groups.routing import CallbackWaiter
from ringleader.runtime.host import SYSTEM
from ringleader.services.store.redis.peer_watch import PeerWatch
from ringleader.services.store.redis.receipts import Receipts
from ringleader.services.store.redis.redelivery import Redelivery


@pytest.mark.parametrize("outcome", [1, ReplyError("CLUSTERDOWN no leader")])
def test_a_heartbeat_before_the_record_of_a_job_confirms_nothing(outcome: Reply) -> None:
    now_s = 0.0
    receipts = Receipts(SYSTEM, lambda: now_s)
    receipts.note_pop()
    receipt = receipts.follow(1)
    receipt.sent_count = receipts.sent_count

    receipts.following_write(CallbackWaiter(ignore)).resolve(1)
    assert not receipts.has_moved_on(receipt)
    record = receipts.following_write(CallbackWaiter(ignore))
    now_s += 5
    assert not receipts.has_moved_on(receipt)
    record.resolve(outcome)
    now_s += 1
    assert receipts.has_moved_on(receipt) == (outcome == 1)
    receipts.note_pop()
    assert receipts.has_moved_on(receipt)


@pytest.mark.parametrize("has_heartbeat", [False, True])
@pytest.mark.parametrize(("pop", "confirmed_s"), [(b"LPOP", 1), (b"LMOVE", 3), (b"blmove", 3)])
def test_a_move_leaves_its_worker_time_to_fork(pop, confirmed_s, has_heartbeat):
    """RQ records its job on the child's connection, while that of the move is quiet."""
    now_s = 0
    router = Mock(clock=Mock(now_s=lambda: now_s))
    watch = PeerWatch(router, None, Mock())
    redelivery = Redelivery(router, router.clock, Mock(random_bytes=bytes), watch)
    receipts = Receipts(Mock(progress_of=lambda transport: None), lambda: now_s)
    client = Mock(receipts=receipts, database=1, blocker=None)
    *_, waiter = redelivery.wrap(client, 1, [pop, b"queue"], 0, CallbackWaiter(ignore))
    waiter.resolve(b"job")
    receipts.will_write(Mock(get_write_buffer_size=lambda: 0), 9, 1)
    if has_heartbeat:
        receipts.following_write(CallbackWaiter(ignore)).resolve(1)
    (delivery,) = redelivery.unsettled[0].open.values()
    for now_s in range(confirmed_s + 1):
        verdict = redelivery._verdict(delivery, committed_s=now_s, heard_s=now_s)
        assert verdict is (True if now_s == confirmed_s else None)


@pytest.mark.parametrize(
    ("blocks", "host", "closed_s", "returns"),
    [(True, "a", 1, True), (False, "a", 1, False), (True, "b", 1, False), (True, "a", 0, False)],
)
def test_an_unanswered_command_returns_only_what_its_own_worker_may_have_dropped(
    blocks, host, closed_s, returns
):
    now_s = 0
    router = Mock(clock=Mock(now_s=lambda: now_s))
    watch = PeerWatch(router, None, Mock())
    redelivery = Redelivery(router, router.clock, Mock(random_bytes=bytes), watch)
    receipts = Receipts(Mock(progress_of=lambda transport: None), lambda: now_s)
    client = Mock(receipts=receipts, database=1, host="a", blocker=blocks or None)
    redelivery.wrap(client, 1, [b"LPOP", b"queue"], 0, CallbackWaiter(ignore))[-1].resolve(b"job")
    receipts.will_write(Mock(get_write_buffer_size=lambda: 0), 9, 1)
    now_s = closed_s
    receipts.end()
    now_s = 1
    watch.note_failure(1, host)
    (delivery,) = redelivery.unsettled[0].open.values()
    assert redelivery._verdict(delivery, committed_s=1, heard_s=1) is not returns


def test_the_nodes_are_watched_until_the_last_delivery_is_settled():
    router, watch = Mock(clock=Mock(now_s=lambda: 0)), Mock()
    redelivery = Redelivery(router, router.clock, Mock(random_bytes=bytes), watch)
    client = Mock(receipts=None, database=0, blocker=None)
    redelivery.wrap(client, 1, [b"LPOP", b"queue"], 0, CallbackWaiter(ignore))[-1].resolve(b"job")
    assert not redelivery.databases  # as after the request for a split
    redelivery.poll()
    assert watch.poll.called


@pytest.mark.parametrize(("nearly_full", "due_s"), [({1}, 0.1), ({0}, 0.02)])
def test_deliveries_are_settled_sooner_while_they_take_the_room_of_workers(nearly_full, due_s):
    router = Mock(clock=Mock(now_s=lambda: 0), nearly_full=nearly_full)
    redelivery = Redelivery(router, router.clock, Mock(random_bytes=bytes), Mock())
    client = Mock(receipts=None, database=0, blocker=None)
    redelivery.wrap(client, 1, [b"LPOP", b"queue"], 0, CallbackWaiter(ignore))[-1].resolve(b"job")
    next(router.scheduler.add.call_args.args[0])
    assert router.clock.add.call_args.args[0] == due_s
