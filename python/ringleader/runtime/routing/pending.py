"""Tracks the commands that a `Router` has parked or forwarded, and handles their responses."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any, Protocol

from ringleader.errors import FormatError
from ringleader.runtime.base import replies
from ringleader.runtime.base.replies import CommandError, ReplyError, ReplyStream
from ringleader.runtime.base.scheduler import Job, Scheduler
from ringleader.runtime.groups.interfaces import ReplicaClock
from ringleader.runtime.groups.machine import CommandTable, RoutedCommand
from ringleader.runtime.groups.replica import Args
from ringleader.runtime.groups.routing import Origin, ReplyWaiter
from ringleader.runtime.peers.codec import PeerResponse
from ringleader.runtime.routing import pipelines
from ringleader.runtime.routing.leader_cache import LeaderCache
from ringleader.runtime.routing.nearest import IN_FLIGHT, NearestReads
from ringleader.runtime.routing.relay import ARRAY, StreamRelay

UNCERTAIN = ReplyError(
    "UNCERTAIN the outcome of this command is not known: it may have taken effect, or may yet"
)
REMOVED = ReplyError("TRYAGAIN this node was removed from the cluster: ask another one")
UNANSWERED = ReplyError("TRYAGAIN the leader was lost before it answered this read")


class PendingRouter(Protocol):
    """The part of `Router` that its pending commands use. `Router` describes each member."""

    clock: ReplicaClock
    commands: CommandTable
    in_flight: dict[str, dict[int, PendingCommand]]
    leaders: LeaderCache
    nearest: NearestReads
    pipelined_count: int
    relay: StreamRelay
    scheduler: Scheduler
    timeout_s: float
    uncertain: int

    def next_order(self, count: int = 1) -> int:
        """Take the next `count` numbers that order the retries of commands, and return the last."""

    def park(self, pending: PendingCommand) -> None:
        """Hold a command until it can be sent again."""

    def end_epoch(self, peer: str, number: int, epoch: int) -> None:
        """Let `peer` accept forwarded commands for a shard again, after it has refused one."""


class PendingCommand:
    """Tracks a command that waits for a leader or is forwarded, until it is answered or times out.

    It also receives the reply if the local replica executes the command after all.

    Attributes:
        number: the command's shard.
        order: the commands that wait for a shard's leader are retried in the order of this number.
        deadline_s: when the command times out. Retries do not extend this.
        peer: the node that the command was sent to, or "" while it is here.
        epoch: the counter that was sent with the command. It rises after each refusal by that node,
            to keep commands in order.
        attempt: how often the command was sent. Responses to earlier attempts are ignored.
    """

    __slots__ = (
        "args",
        "attempt",
        "command",
        "deadline_s",
        "epoch",
        "number",
        "order",
        "origin",
        "peer",
        "router",
        "waiter",
    )

    def __init__(
        self,
        router: PendingRouter,
        origin: Origin,
        command: RoutedCommand,
        args: Args,
        number: int,
        waiter: ReplyWaiter,
        since_s: float,
    ) -> None:
        self.router = router
        self.origin = origin
        self.command = command
        self.args = args
        self.number = number
        self.waiter = waiter
        self.order = router.next_order()
        self.deadline_s = since_s + router.timeout_s
        self.peer = ""
        self.epoch = 0
        self.attempt = 0

    @property
    def is_local(self) -> bool:
        """Return whether this is a read on a READONLY connection, which any replica may answer."""
        return self.origin.readonly and not self.command.is_write

    def resolve(self, reply: Any) -> None:
        """Pass the reply of the local replica on to the client."""
        self.waiter.resolve(reply)

    def answered(self, attempt: int, response: PeerResponse) -> None:
        """Handle the response to a forwarded command: reply to the client, or queue it for a retry.

        This node's own transport makes up a response with the status "lost" (possibly executed) or
        "unsent" if the leader gives none.
        """
        router = self.router
        if not self.peer or attempt != self.attempt:
            return  # it was given up before
        del router.in_flight[self.peer][self.order]
        self.peer = ""
        remote = self.origin.remote
        count, peer, epoch = remote.pop(self.number)
        if count > 1:
            remote[self.number] = count - 1, peer, epoch
        if epoch == IN_FLIGHT:
            now_s = router.clock.now_s()
            packed = router.nearest.accept(self.origin, self.number, peer, response, now_s)
            if packed is None:
                router.park(self)
                return
            response = PeerResponse(0, "done", packed)
        self.settle(peer, response, count > 1)

    def settle(self, peer: str, response: PeerResponse, has_others: bool) -> None:
        """Reply to the client, or queue the command for a retry, as the response of `peer` demands.

        `has_others` says whether the connection has more forwarded commands for this shard.
        """
        router = self.router
        status = response.status
        if status == "done":
            try:
                reply = replies.unpack(response.reply)
            except FormatError:
                reply = self._with_streams(peer, response.reply)
                if isinstance(reply, ReplyStream) and reply.kind == ARRAY:
                    router.scheduler.add(self._collect(reply))
                    return
            self.waiter.resolve(reply)
        elif status in ("refused", "unsent"):
            router.leaders.learn_refusal(self.number, response.leader)
            if status == "refused":
                router.end_epoch(peer, self.number, self.epoch)
            router.park(self)
        elif self.command.is_write:
            router.uncertain += 1
            self.waiter.resolve(UNCERTAIN)
        elif has_others:
            self.waiter.resolve(UNANSWERED)  # a retry could see later writes
        else:
            router.park(self)

    def _with_streams(self, peer: str, packed: bytes) -> Any:
        """Decode a forwarded command's reply whose long parts must still be pulled from `peer`.

        Return the UNCERTAIN error if the reply is invalid. This is tried only after plain decoding
        has failed, because it is slower and few replies have such parts.
        """
        try:
            return replies.unpack(packed, partial(self.router.relay.open_remote, peer, self.args))
        except FormatError:
            self.router.uncertain += 1
            return UNCERTAIN

    def _collect(self, stream: ReplyStream) -> Job:
        """Pull a long array reply from the leader, and deliver it to the command's client."""
        reply: Any
        try:
            reply = yield from self.router.relay.collected(stream)
        except (CommandError, FormatError):
            self.router.uncertain += self.command.is_write
            reply = UNCERTAIN if self.command.is_write else UNANSWERED
        self.waiter.resolve(reply)


class PendingPipeline(PendingCommand):
    """Tracks several writes of one connection that are forwarded in one request.

    The inherited attributes describe the first write. The others have the next numbers of `order`.
    """

    __slots__ = ("commands", "waiters")

    def __init__(
        self,
        router: PendingRouter,
        origin: Origin,
        commands: list[Args],
        number: int,
        waiters: Sequence[ReplyWaiter],
    ) -> None:
        first, now_s = commands[0], router.clock.now_s()
        command = router.commands.find(first[0])
        super().__init__(router, origin, command, first, number, waiters[0], now_s)
        router.next_order(len(commands) - 1)
        router.pipelined_count += len(commands)
        self.commands = commands
        self.waiters = waiters

    def settle(self, peer: str, response: PeerResponse, has_others: bool) -> None:
        """Deliver the replies of the writes, and settle each of the others as a single command."""
        count = len(self.commands)
        self.router.pipelined_count -= count
        answers: list[Any] = []
        if response.status == "done":
            try:
                answers, failed = pipelines.unpack_outcomes(response.reply, count)
            except FormatError:
                response = PeerResponse(0, "unknown")
        if not answers:
            failed = dict.fromkeys(range(count), response)
        pipelines.deliver(self.waiters, answers, failed)
        for at, outcome in failed.items():
            self._single(at).settle(peer, outcome, has_others)

    def _single(self, at: int) -> PendingCommand:
        """Return the write at position `at` as it would be if it had been forwarded alone."""
        router, args = self.router, self.commands[at]
        command = router.commands.find(args[0])
        single = PendingCommand(
            router, self.origin, command, args, self.number, self.waiters[at], 0.0
        )
        single.order, single.deadline_s, single.epoch = self.order + at, self.deadline_s, self.epoch
        return single
