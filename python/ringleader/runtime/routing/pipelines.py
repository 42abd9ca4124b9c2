# cython: auto_pickle=False
"""Carries a pipeline of writes to a shard's leader in one request, and their outcomes back in one
response. docs/formats/wire.md has the format.

The leader queues the writes in order, as if each had come in a request of its own. They may end in
different log entries, and so have different outcomes. The response leaves when all have one. It
holds their replies, and the status of each write that has no reply.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Annotated, Any, Final, Literal, TypeAlias

import msgspec

from ringleader.errors import FormatError
from ringleader.limits import (
    CLIENT_STEP_COMMANDS,
    NODE_ID_BYTES_MAX,
    PEER_PIPELINE_COMMANDS_MAX,
    REQUEST_ARGS_MAX,
)
from ringleader.runtime.base import replies
from ringleader.runtime.base.replies import OK, Reply
from ringleader.runtime.groups.routing import ReplyWaiter
from ringleader.runtime.peers.calls import Responder
from ringleader.runtime.peers.codec import PeerRequest, PeerResponse

#: The first argument of the request. The second holds the commands.
PIPELINE: Final = b"PIPELINE"

#: A write without a reply: its position, its status, and the node to ask instead or "".
Failure: TypeAlias = tuple[
    int, Literal["refused", "unknown"], Annotated[str, msgspec.Meta(max_length=NODE_ID_BYTES_MAX)]
]
_Command: TypeAlias = Annotated[
    list[bytes], msgspec.Meta(min_length=1, max_length=REQUEST_ARGS_MAX)
]

_encode = msgspec.msgpack.Encoder().encode
_decode_commands = msgspec.msgpack.Decoder(
    Annotated[list[_Command], msgspec.Meta(min_length=1, max_length=PEER_PIPELINE_COMMANDS_MAX)]
).decode
_decode_outcomes = msgspec.msgpack.Decoder(tuple[bytes, list[Failure]]).decode


def pack_commands(commands: list[list[bytes]]) -> list[bytes]:
    """Return the arguments of the request that carries these commands."""
    return [PIPELINE, _encode(commands)]


def unpack_commands(args: list[bytes], find: Callable[[bytes], Any]) -> list[list[bytes]] | None:
    """Return the writes in a request's arguments, or None if these are not a valid pipeline.

    `find` returns the command with a given name, or None.
    """
    if len(args) != 2 or args[0] != PIPELINE:
        return None
    try:
        writes: list[list[bytes]] = _decode_commands(args[1])
    except msgspec.DecodeError:
        return None
    name = None
    for write in writes:
        if name is None or write[0] != name:
            name = write[0]
            command = find(name)
            if command is None or not command.is_write:
                return None
    return writes


@lru_cache(maxsize=CLIENT_STEP_COMMANDS)
def _all_ok(count: int) -> bytes:
    """Return the most common response: each of `count` writes has the reply OK."""
    return _encode((replies.pack([OK] * count), []))


def unpack_outcomes(data: bytes, count: int) -> tuple[list[Reply], dict[int, PeerResponse]]:
    """Decode the response to a pipeline of `count` writes.

    Returns:
        The replies, and by position the response of each write that has no reply.

    Raises:
        FormatError: the bytes are not the outcomes of that many writes.
    """
    if data == _all_ok(count):
        return [OK] * count, {}
    try:
        packed, failures = _decode_outcomes(data)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise FormatError(f"invalid outcomes of a pipeline: {error}") from None
    answers = replies.unpack(packed)
    if type(answers) is not list or len(answers) != count:
        raise FormatError(f"the response to a pipeline does not have {count} replies")
    failed = {}
    for at, status, leader in failures:
        if not 0 <= at < count:
            raise FormatError("the response to a pipeline names a write that is not in it")
        failed[at] = PeerResponse(0, status, b"", leader)
    return answers, failed


def deliver(
    waiters: Sequence[ReplyWaiter], answers: list[Reply], failed: dict[int, PeerResponse]
) -> None:
    """Pass each write's reply to its waiter, except at the positions in `failed`."""
    for at, waiter in enumerate(waiters):
        if not failed or at not in failed:
            waiter.resolve(answers[at])


class ServedPipeline:
    """Collects the outcomes of a forwarded pipeline's writes, and responds when it has all."""

    __slots__ = ("failures", "missing_count", "replies", "request", "respond")

    def __init__(self, request: PeerRequest, respond: Responder, count: int) -> None:
        self.request = request
        self.respond = respond
        self.missing_count = count
        self.replies: list[Reply] = [None] * count
        self.failures: list[Failure] = []

    def waiters(self) -> list[PipelineWaiter]:
        """Return a receiver for the outcome of each write."""
        return [PipelineWaiter(self, at) for at in range(len(self.replies))]

    def finish(self) -> None:
        """Send the response."""
        count = len(self.replies)
        if self.replies.count(OK) == count:  # a write that has failed has the reply None
            outcomes = _all_ok(count)
        else:
            outcomes = _encode((replies.pack(self.replies), self.failures))
        self.respond(PeerResponse(self.request.id, "done", outcomes), self.request.connection)


class PipelineWaiter:
    """Receives the outcome of the write at position `at` of a forwarded pipeline."""

    __slots__ = ("_at", "_pipeline")

    def __init__(self, pipeline: ServedPipeline, at: int) -> None:
        self._pipeline = pipeline
        self._at = at

    @property
    def request(self) -> PeerRequest:
        """Return the request that has carried the write."""
        return self._pipeline.request

    @property
    def respond(self) -> Responder:
        """Return the object that responds to the node which has sent the write."""
        return self._pipeline.respond

    @property
    def is_refusable(self) -> bool:
        """Return whether the write is the first of those that its client waits for."""
        return not self._at and self._pipeline.request.is_refusable

    def resolve(self, reply: Reply) -> None:
        """Record the write's reply."""
        pipeline = self._pipeline
        pipeline.replies[self._at] = reply
        pipeline.missing_count -= 1
        if not pipeline.missing_count:
            pipeline.finish()

    def refuse(self, leader: str) -> None:
        """Record that the write was not executed. From now on, later requests are refused too."""
        pipeline = self._pipeline
        pipeline.respond.end_epoch(pipeline.request.shard, pipeline.request.epoch)
        pipeline.failures.append((self._at, "refused", leader))
        self.resolve(None)

    def give_up(self) -> None:
        """Record that the write may have taken effect, or still may."""
        self._pipeline.failures.append((self._at, "unknown", ""))
        self.resolve(None)
