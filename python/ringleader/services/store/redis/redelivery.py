"""Confirms the delivery of popped elements to their shard, or has them returned to their queue.

The shard keeps each element until then (`machine/deliveries.py`). RESP has no acknowledgement, and
that of TCP does not prove that the job is safe. Celery and RQ first record it with a write of their
own, and drop it if that write fails. Celery sends that write on another connection, which may lead
to another node. So a delivery is confirmed if the client's machine has acknowledged the reply, and
one of these holds:

    R1  The client has since sent another pop on that connection, or writes of which the last was
        acknowledged `CONFIRM_AFTER_S` ago, and so has dealt with this one.
    R2  Nothing has kept the client from recording its job (`peer_watch.py`). No involved node has
        failed since `CONFIRM_DOUBT_S` before the reply, and each has been heard `CONFIRM_AFTER_S`
        after it. No command of the database has gone unanswered since the reply. And a write that
        this node sent after that time has committed within `CONFIRM_COMMIT_S_MAX` of the reply, or
        of a long script's end. This covers a worker with a long job, and a client that pops once
        and leaves.
    R3  The connection is still open `CONFIRM_DOUBT_S` after the reply, and such a write has
        committed. A worker whose write has failed closes its connections before that.

A move gets `CONFIRM_MOVE_EXTRA_S` more in R1 and R2, because RQ records its job only after a fork,
on a new connection. That repeats no job which has left the move's destination meanwhile.

An element returns when its connection has closed, and neither R1 nor R2 can still hold. The write
of R2 and R3 is a POP.CONFIRM, or below its feature level a POP.SETTLE. It also carries the earlier
decisions.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterable
from functools import partial
from typing import NamedTuple, Protocol, final

from ringleader.limits import (
    CONFIRM_AFTER_S,
    CONFIRM_COMMIT_S_MAX,
    CONFIRM_DOUBT_S,
    CONFIRM_MOVE_EXTRA_S,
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
from ringleader.runtime.host import Host
from ringleader.runtime.routing.refusals import RefusalKind, refusal_kind
from ringleader.services.store.machine.commands import INTERNAL, DataCommand
from ringleader.services.store.machine.deliveries import (
    CONFIRM,
    DELIVER,
    ID_BYTES,
    MOVES,
    SENDER_BYTES,
    SETTLE,
    has_elements,
)
from ringleader.services.store.redis.peer_watch import PeerWatch
from ringleader.services.store.redis.receipts import Receipt, Receipts


class Consumer(Protocol):
    """The part of a `RedisSession` to which elements are delivered."""

    receipts: Receipts | None
    database: int

    def update_is_plain(self) -> None:
        """Take the connection off the fast path while its receipts follow a reply."""

    @property
    def blocker(self) -> object:
        """Return the blocking command that waits, or None."""


class _Delivery(NamedTuple):
    """A pop that has taken something, and when this node learnt of that."""

    receipts: Receipts
    receipt: Receipt
    popped_s: float
    database: int
    extra_s: float

    @property
    def due_s(self) -> float:
        """The time by which the worker should have recorded its job."""
        return self.receipt.written_s + CONFIRM_AFTER_S + self.extra_s


@final
class _Unsettled:
    """The deliveries from one shard that are undecided, and the decisions that it has yet to
    get.

    Attributes:
        committed_s: when the last decisions that have committed were sent.
        has_overdue: whether the shard should also return the deliveries that are overdue.
    """

    def __init__(self) -> None:
        self.open: dict[bytes, _Delivery] = {}
        self.acks: list[bytes] = []
        self.nacks: list[bytes] = []
        self.committed_s = -math.inf
        self.has_overdue = False


@final
class Redelivery:
    """Follows the pops of this node's clients in the databases with `redeliver on`.

    Attributes:
        databases: the numbers of those databases.
        unsettled: what is left to do for each shard, if anything is.
        returned_count: the pops that were undone at this node's request.
    """

    def __init__(self, router: CommandRouter, timers: Timers, host: Host, watch: PeerWatch) -> None:
        self._router, self._timers, self._host = router, timers, host
        self._peers = watch
        self.databases: frozenset[int] = frozenset()
        self.unsettled: dict[int, _Unsettled] = {}
        self.returned_count = 0
        self._nonce = b""
        self._numbers = itertools.count()

    def poll(self) -> None:
        """Look for nodes that have failed. Call this also when a link has broken."""
        if self.databases:
            self._peers.poll(self.databases)

    def note_client(self, database: int) -> None:
        """Note that a client has selected a database."""
        if database in self.databases:
            self._peers.note_client(database)

    def note_clients(self, databases: Iterable[int]) -> None:
        """Note the databases of all connections. Call this periodically."""
        self._peers.sweep(self.databases, databases)

    def note_failure(self, database: int) -> None:
        """Note that a client's command has got no answer. It may have been the record of a job."""
        if database in self.databases:
            self._peers.note_failure(database)

    def receipts_of(self, client: Consumer) -> Receipts:
        """Return the receipts of a connection, which has none before its first pop."""
        client.receipts = client.receipts or Receipts(self._host, self._timers.now_s)
        return client.receipts

    def wrap(
        self, client: Consumer, position: int, pop: list[bytes], shard: int, waiter: ReplyWaiter
    ) -> tuple[DataCommand, list[bytes], int, ReplyWaiter]:
        """Return the command, the arguments, the shard and the waiter with which to run a pop.

        Its reply is sent when the connection has answered `position` commands.
        """
        self._nonce = self._nonce or self._host.random_bytes(SENDER_BYTES)
        id = self._nonce + next(self._numbers).to_bytes(ID_BYTES - SENDER_BYTES)
        receipts, database = self.receipts_of(client), client.database
        if client.blocker is None:  # otherwise this is one of the attempts of that command
            receipts.note_pop()

        def popped(reply: Reply) -> Reply:
            """Follow the reply, or undo a pop that may have happened without one."""
            if has_elements(reply):
                receipt = receipts.follow(position)
                client.update_is_plain()
                extra_s = CONFIRM_MOVE_EXTRA_S if pop[0].upper() in MOVES else 0.0
                delivery = _Delivery(receipts, receipt, self._timers.now_s(), database, extra_s)
                self._settle_soon(shard).open[id] = delivery
            elif type(reply) is ReplyError and refusal_kind(reply) is RefusalKind.UNKNOWN:
                self._settle_soon(shard).nacks.append(id)
            return reply

        return INTERNAL[DELIVER], [DELIVER, id, *pop], shard, MappedWaiter(waiter, popped)

    def return_overdue(self, shard: int) -> None:
        """Send a shard a POP.SETTLE, because it has deliveries that nobody has confirmed."""
        self._settle_soon(shard).has_overdue = True

    def _settle_soon(self, shard: int) -> _Unsettled:
        """Return what is left to do for a shard, and see to it that a job does it."""
        if shard not in self.unsettled:
            self.unsettled[shard] = _Unsettled()
            self._router.scheduler.add(self._settling(shard, self.unsettled[shard]))
        return self.unsettled[shard]

    def _settling(self, shard: int, left: _Unsettled) -> Job:
        """Send a shard one write at a time, until all its deliveries are settled."""
        now_s, due_s = self._timers.now_s, self._timers.now_s() + CONFIRM_PERIOD_S
        try:
            while True:
                self._timers.add(due_s, partial((later := DeferredReply()).resolve, None))
                yield later
                due_s = now_s() + CONFIRM_PERIOD_S
                needs_write = yield from self._deciding(shard, left)
                if needs_write or left.acks or left.nacks or left.has_overdue:
                    yield from self._sending(shard, left)
                    yield from self._deciding(shard, left)
                if not (left.open or left.acks or left.nacks):
                    return
        finally:
            for delivery in self.unsettled.pop(shard).open.values():
                delivery.receipts.forget()

    def _deciding(self, shard: int, left: _Unsettled) -> Steps[bool]:
        """Decide what can be decided, and return whether a delivery waits for the write of R2."""
        self.poll()
        needs_write, busy_s = False, self._router.busy_s(shard)
        for at, (id, delivery) in enumerate(list(left.open.items())):
            is_confirmed = self._verdict(delivery, left.committed_s, busy_s)
            if is_confirmed is None:
                needs_write |= left.committed_s < delivery.due_s <= self._timers.now_s()
            else:
                left.open.pop(id).receipts.forget()
                (left.acks if is_confirmed else left.nacks).append(id)
            yield from yield_point(at, STORE_STEP_ITEMS)
        return needs_write

    def _verdict(self, delivery: _Delivery, committed_s: float, busy_s: float) -> bool | None:
        """Return whether a delivery is confirmed, or None if that is still open."""
        receipts, receipt, popped_s, database, extra_s = delivery
        now_s, written_s = self._timers.now_s(), receipt.written_s
        due_s = delivery.due_s
        if not receipts.has_arrived(receipt):
            is_on_its_way = receipts.is_open or written_s <= now_s < written_s + CONFIRM_AFTER_S
            return None if is_on_its_way and now_s < popped_s + REDELIVERY_MS / 1000 else False
        if receipts.has_moved_on(receipt, extra_s):
            return True
        peers = self._peers
        if (
            peers.failed_s[database] <= written_s - CONFIRM_DOUBT_S
            and peers.unanswered_s[database] < written_s
            and now_s <= max(written_s + extra_s, busy_s) + CONFIRM_COMMIT_S_MAX
        ):
            return True if min(committed_s, peers.heard_s[database]) >= due_s else None
        if not receipts.is_open:
            return False
        return True if committed_s >= due_s and now_s >= written_s + CONFIRM_DOUBT_S else None

    def _sending(self, shard: int, left: _Unsettled) -> Steps[None]:
        """Send the decisions so far, and forget them if they commit."""
        later, count, sent_s = DeferredReply(), len(left.nacks), self._timers.now_s()
        name = CONFIRM if self._peers.is_shared() and not left.has_overdue else SETTLE
        args = [name, b"".join(left.acks), b"".join(left.nacks)]
        reply = self._router.execute(Origin(0.0), INTERNAL[name], args, shard, later)
        if reply is PENDING:
            yield later
            reply = later.reply
        left.has_overdue = False  # the leader asks again if that is still so
        if type(reply) is int:
            self.returned_count += reply
            del left.acks[:], left.nacks[:count]
            left.committed_s = sent_s
