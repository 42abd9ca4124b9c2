"""Confirms the delivery of popped elements to their shard, or has them returned to their queue.

The shard keeps each element until then (`machine/deliveries.py`). RESP has no acknowledgement, and
a worker with a long job sends nothing more. So a delivery is confirmed when all of this holds:

    R1  The client's machine has acknowledged the reply, and the connection has not broken since.
    R2  This node has committed a write that it sent at least `CONFIRM_AFTER_S` after the reply. So
        the worker had time for a write of its own, as with which Celery and RQ record their job.
    R3  The connection is still open, or that write has committed within `CONFIRM_CLOSED_S_MAX` of
        the reply. A worker that leaves during an outage may have dropped its job.

The write of R2 is the POP.SETTLE that confirms earlier deliveries.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from functools import partial
from typing import NamedTuple, Protocol, final

from ringleader.limits import (
    CONFIRM_AFTER_S,
    CONFIRM_CLOSED_S_MAX,
    CONFIRM_PERIOD_S,
    REDELIVERY_MS,
    STORE_STEP_ITEMS,
)
from ringleader.runtime.base.replies import Reply, ReplyError
from ringleader.runtime.base.scheduler import DeferredReply, Job, Steps, yield_point
from ringleader.runtime.base.timers import Timers
from ringleader.runtime.groups.routing import (
    PENDING,
    CommandRouter,
    MappedWaiter,
    Origin,
    ReplyWaiter,
)
from ringleader.runtime.routing.refusals import RefusalKind, refusal_kind
from ringleader.services.store.machine.commands import INTERNAL, DataCommand
from ringleader.services.store.machine.deliveries import DELIVER, ID_BYTES, SETTLE, has_elements
from ringleader.services.store.redis.receipts import Receipt, Receipts


class Consumer(Protocol):
    """The part of a `RedisSession` to which elements are delivered."""

    receipts: Receipts | None


class _Delivery(NamedTuple):
    """A pop that has taken something, and when this node learnt of that."""

    receipts: Receipts
    receipt: Receipt
    popped_s: float


@final
class _Unsettled:
    """The deliveries from one shard that are undecided, and the decisions that it has yet to
    get."""

    def __init__(self) -> None:
        self.open: dict[bytes, _Delivery] = {}
        self.acks: list[bytes] = []
        self.nacks: list[bytes] = []


@final
class Redelivery:
    """Follows the pops of this node's clients in the databases with `redeliver on`.

    Attributes:
        databases: the numbers of those databases.
        unsettled: what is left to do for each shard, if anything is.
        returned_count: the pops that were undone at this node's request.
    """

    def __init__(
        self, router: CommandRouter, timers: Timers, random_bytes: Callable[[int], bytes]
    ) -> None:
        self._router, self._timers, self._random_bytes = router, timers, random_bytes
        self.databases: frozenset[int] = frozenset()
        self.unsettled: dict[int, _Unsettled] = {}
        self.returned_count = 0
        self._nonce = b""
        self._numbers = itertools.count()

    def wrap(
        self, client: Consumer, position: int, pop: list[bytes], shard: int, waiter: ReplyWaiter
    ) -> tuple[DataCommand, list[bytes], int, ReplyWaiter]:
        """Return the command, the arguments, the shard and the waiter with which to run a pop.

        Its reply is sent when the connection has answered `position` commands.
        """
        self._nonce = self._nonce or self._random_bytes(ID_BYTES // 2)
        id = self._nonce + next(self._numbers).to_bytes(ID_BYTES // 2)
        receipts = client.receipts = client.receipts or Receipts(self._timers.now_s)

        def popped(reply: Reply) -> Reply:
            """Follow the reply, or undo a pop that may have happened without one."""
            if has_elements(reply):
                delivery = _Delivery(receipts, receipts.follow(position), self._timers.now_s())
                self._settle_soon(shard).open[id] = delivery
            elif type(reply) is ReplyError and refusal_kind(reply) is RefusalKind.UNKNOWN:
                self._settle_soon(shard).nacks.append(id)
            return reply

        return INTERNAL[DELIVER], [DELIVER, id, *pop], shard, MappedWaiter(waiter, popped)

    def return_overdue(self, shard: int) -> None:
        """Send a shard a POP.SETTLE, because it has deliveries that nobody has confirmed."""
        if not (nacks := self._settle_soon(shard).nacks):
            nacks.append(b"")

    def _settle_soon(self, shard: int) -> _Unsettled:
        """Return what is left to do for a shard, and see to it that a job does it."""
        if shard not in self.unsettled:
            self.unsettled[shard] = _Unsettled()
            self._router.scheduler.add(self._settling(shard, self.unsettled[shard]))
        return self.unsettled[shard]

    def _settling(self, shard: int, left: _Unsettled) -> Job:
        """Send a shard one POP.SETTLE at a time, until all its deliveries are settled."""
        now_s, due_s = self._timers.now_s, self._timers.now_s() + CONFIRM_PERIOD_S
        try:
            while True:
                self._timers.add(due_s, partial((later := DeferredReply()).resolve, None))
                yield later
                due_s = now_s() + CONFIRM_PERIOD_S
                arrived = yield from self._arrived(left)
                if (arrived or left.acks or left.nacks) and (yield from self._sending(shard, left)):
                    for at, id in enumerate(arrived):
                        (left.acks if self._is_confirmed(left.open.pop(id)) else left.nacks).append(
                            id
                        )
                        yield from yield_point(at, STORE_STEP_ITEMS)
                if not (left.open or left.acks or left.nacks):
                    return
        finally:
            del self.unsettled[shard]

    def _arrived(self, left: _Unsettled) -> Steps[list[bytes]]:
        """Return the deliveries that lack only the write of R2, and give up those that fail R1."""
        now_s, arrived = self._timers.now_s(), []
        for at, (id, (receipts, receipt, popped_s)) in enumerate(list(left.open.items())):
            if receipts.has_arrived(receipt):
                if now_s >= receipt.written_s + CONFIRM_AFTER_S:
                    arrived.append(id)
            elif not receipts.is_open or now_s >= popped_s + REDELIVERY_MS / 1000:
                del left.open[id]
                left.nacks.append(id)
            yield from yield_point(at, STORE_STEP_ITEMS)
        return arrived

    def _is_confirmed(self, delivery: _Delivery) -> bool:
        """Return whether R1 and R3 hold, now that the write of R2 has committed."""
        receipts, receipt, _ = delivery
        is_prompt = self._timers.now_s() <= receipt.written_s + CONFIRM_CLOSED_S_MAX
        return receipts.has_arrived(receipt) and (receipts.is_open or is_prompt)

    def _sending(self, shard: int, left: _Unsettled) -> Steps[bool]:
        """Send the decisions so far, and return whether they have committed."""
        later, count = DeferredReply(), len(left.nacks)
        args = [SETTLE, b"".join(left.acks), b"".join(left.nacks)]
        reply = self._router.execute(Origin(0.0), INTERNAL[SETTLE], args, shard, later)
        if reply is PENDING:
            yield later
            reply = later.reply
        if type(reply) is int:
            self.returned_count += reply
            del left.acks[:], left.nacks[:count]
        return type(reply) is int
