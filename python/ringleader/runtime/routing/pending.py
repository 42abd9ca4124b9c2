# cython: auto_pickle=False
"""Tracks the commands that a `Router` has parked or forwarded, and handles their responses."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from ringleader.errors import FormatError
from ringleader.runtime.base import replies
from ringleader.runtime.base.replies import CommandError, ReplyError, ReplyStream
from ringleader.runtime.base.scheduler import Job, Scheduler
from ringleader.runtime.base.streams import ARRAY
from ringleader.runtime.groups.interfaces import ReplicaClock
from ringleader.runtime.groups.machine import CommandTable, RoutedCommand
from ringleader.runtime.groups.replica import Args
from ringleader.runtime.groups.routing import DirectWaiter, Origin, ReplyWaiter
from ringleader.runtime.peers.codec import PeerResponse
from ringleader.runtime.routing.leader_cache import LeaderCache
from ringleader.runtime.routing.nearest import IN_FLIGHT, NearestReads
from ringleader.runtime.routing.relay import StreamRelay

UNCERTAIN = ReplyError(
    "UNCERTAIN the outcome of this command is not known: it may have taken effect, or may yet"
)
REMOVED = ReplyError("TRYAGAIN this node was removed from the cluster: ask another one")
USERS_CHANGED = ReplyError("TRYAGAIN users have changed while this command waited for a leader")
UNANSWERED = ReplyError("TRYAGAIN the leader was lost before it answered this read")


class PendingRouter(Protocol):
    """The part of `Router` that its pending commands use. `Router` describes each member."""

    clock: ReplicaClock
    commands: CommandTable
    end_epoch: Callable[[str, int, int], None]
    in_flight: dict[str, dict[int, PendingCommand]]
    leaders: LeaderCache
    nearest: NearestReads
    next_order: Callable[[], int]
    pipelined_count: int
    relay: StreamRelay
    scheduler: Scheduler
    successes: dict[int, tuple[str, float]]
    timeout_s: float
    uncertain: int

    def park(self, pending: PendingCommand) -> None:
        """Hold a command until it can be sent again."""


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
                is_array = isinstance(reply, ReplyStream) and reply.kind == ARRAY
                if is_array and type(self.waiter) is not DirectWaiter:
                    router.scheduler.add(self._collect(reply))
                    return
            if self.command.is_write and type(reply) is not ReplyError:
                router.successes[self.number] = peer, self.deadline_s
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
            open_remote = partial(self.router.relay.open_remote, peer, self.number, self.args)
            return replies.unpack(packed, open_remote)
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
