# cython: auto_pickle=False
"""Executes the commands that other nodes forward to this one (`forwarding.py`), and responds."""

from __future__ import annotations

from collections.abc import Callable, Container, Sequence
from typing import Any, Final, Protocol

from ringleader.consensus.constants import LEADER, NEVER
from ringleader.limits import PEER_LONG_REPLY_BYTES, STREAM_VALUE_BYTES
from ringleader.runtime.base.replies import ReplyError
from ringleader.runtime.base.streams import StoredString, StringStream
from ringleader.runtime.groups.attachments import FORMS, Attachments
from ringleader.runtime.groups.machine import CommandTable, RoutedCommand
from ringleader.runtime.groups.replica import BUSY, Args, Replica
from ringleader.runtime.groups.routing import PENDING
from ringleader.runtime.peers.calls import Responder
from ringleader.runtime.peers.codec import PeerRequest, PeerResponse
from ringleader.runtime.routing import pipelines
from ringleader.runtime.routing.pipelines import PipelineWaiter, ServedPipeline
from ringleader.runtime.routing.relay import NO_SHARD, StreamRelay

#: The bits of a request's epoch from this one on hold the generation of its shard.
GENERATION_SHIFT: Final = 48


class RemoteWaiter:
    """Sends the reply to a forwarded command back to the node that forwarded it."""

    def __init__(
        self, request: PeerRequest, respond: Responder, pack: Callable[[Any], Any]
    ) -> None:
        self._pack = pack
        self.request = request
        self.respond = respond

    def resolve(self, reply: Any) -> None:
        """Encode a forwarded command's reply, and send it back to the node that forwarded it.

        A very long string stays here, for that node to pull in pieces. So does any stored string
        that was not copied, if it would have to wait for the link.
        """
        if reply.__class__ is StoredString and len(reply) <= STREAM_VALUE_BYTES:
            reply = reply if self.respond.is_backed_up else reply.whole()
        is_long = reply.__class__ is bytes and len(reply) > PEER_LONG_REPLY_BYTES
        if is_long and self.respond.is_full:
            response = PeerResponse(self.request.id, "unknown")  # the reply would be dropped
        else:
            if is_long and len(reply) > STREAM_VALUE_BYTES:
                reply = StringStream(reply)
            response = PeerResponse(self.request.id, "done", self._pack(reply), "")
        self.respond(response, self.request.connection)

    @property
    def is_refusable(self) -> bool:
        """Return whether the command is the first of those that its client waits for."""
        return self.request.is_refusable


class ServingRouter(Protocol):
    """The part of `Router` that forwarded commands need. `Router` describes each member."""

    commands: CommandTable
    is_full: bool
    local_replicas: list[Replica | None]
    relay: StreamRelay
    space_errors: dict[int, ReplyError]

    def no_space_error(
        self, number: int, command: RoutedCommand, args: Args, has_reserve: bool
    ) -> ReplyError | None:
        """Return the error for a command that adds data while memory or disk is full, or None."""


class RequestServer:
    """Passes forwarded commands to the local leaders of their shards, or refuses them.

    Args:
        serve_other: answers a request that is no command for a shard's leader.
    """

    def __init__(
        self,
        router: ServingRouter,
        attachments: Attachments,
        serve_other: Callable[[PeerRequest, Responder], None],
    ) -> None:
        self._router = router
        self._attachments = attachments
        self._serve_other = serve_other

    def serve(
        self,
        requests: Sequence[PeerRequest],
        respond: Responder,
        stalled_ms: float,
        refusing: Container[int],
    ) -> None:
        """Execute or refuse the requests of one node, in order.

        Args:
            stalled_ms: the requests may have waited this long, so their sender may have given up.
            refusing: the shards whose earlier commands are still being refused.
        """
        router = self._router
        replicas, find, pack = router.local_replicas, router.commands.find, router.relay.pack
        last_name, last_command = None, None
        for request in requests:
            number, epoch, args = request.shard, request.epoch, request.args
            replica = replicas[number] if 0 <= number < len(replicas) else None
            if args and args[0] != last_name:
                last_name, last_command = args[0], find(args[0])
            command: Any = last_command if args else None
            if command is None and args and args[0] in FORMS:
                args = self._attachments.restored(args)
                command = find(args[0]) if args else None
            writes = pipelines.unpack_commands(args, find) if command is None else None
            if (
                replica is None
                or (command is None and not writes)
                or replica.core.role_number != LEADER
                or stalled_ms > request.budget_ms
                or (
                    (
                        epoch >> GENERATION_SHIFT != replica.generation
                        or respond.refuses(number, epoch)
                        or number in refusing
                    )
                    and not replica.holds.is_urgent(args)
                )
            ):
                if number == NO_SHARD:
                    self._serve_other(request, respond)
                    continue
                leader = replica.leader if replica is not None else None
                respond.refuse(request.id, number, epoch, "" if leader is None else str(leader))
            elif writes:
                self._serve_pipeline(replica, writes, ServedPipeline(request, respond, len(writes)))
            elif not command.is_write and (
                request.mode == "read" or replica.chain.rewriting is not None
            ):
                waiter = RemoteWaiter(request, respond, pack)
                reply = replica.read(command, args, waiter, 0 if request.mode == "read" else NEVER)
                if reply is not PENDING:
                    waiter.resolve(reply)
            else:
                self._enqueue(replica, args, RemoteWaiter(request, respond, pack))

    def _serve_pipeline(self, replica: Replica, writes: list[Args], served: ServedPipeline) -> None:
        """Queue the writes of a forwarded pipeline: all at once, unless some may find no room."""
        waiters = served.waiters()
        may_refuse = self._router.is_full or replica.number in self._router.space_errors
        if may_refuse or not replica.enqueue_all(writes, waiters, None):
            for args, waiter in zip(writes, waiters, strict=True):
                self._enqueue(replica, args, waiter)

    def _enqueue(self, replica: Replica, args: Args, waiter: RemoteWaiter | PipelineWaiter) -> None:
        """Queue another node's command for the log, or answer that there is no room for it."""
        router = self._router
        refusal = None
        if router.is_full or router.space_errors:
            command, has_reserve = router.commands.find(args[0]), waiter.request.has_reserve
            refusal = router.no_space_error(replica.number, command, args, has_reserve)
        if refusal:
            waiter.resolve(refusal)
        elif not replica.enqueue(args, waiter):
            waiter.resolve(BUSY)
