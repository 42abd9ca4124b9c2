"""A worker's writes confirm its pop only when the last of them has succeeded."""

from __future__ import annotations

import pytest

from ringleader.runtime.base.callbacks import ignore
from ringleader.runtime.base.replies import Reply, ReplyError
from ringleader.runtime.groups.routing import CallbackWaiter
from ringleader.runtime.host import SYSTEM
from ringleader.services.store.redis.receipts import Receipts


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
