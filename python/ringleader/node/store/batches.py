"""The payload of a shard's log entry: the leader's clock, and commands, in msgpack."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final, TypeAlias

import msgspec

from ringleader.errors import FormatError
from ringleader.limits import BATCH_COMMANDS_MAX, CLOCK_MS_MAX

Args: TypeAlias = Annotated[list[bytes], msgspec.Meta(min_length=1)]
Commands: TypeAlias = Annotated[list[Args], msgspec.Meta(max_length=BATCH_COMMANDS_MAX)]
Now: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=CLOCK_MS_MAX)]

#: The errors that `decoded` raises for an invalid batch.
BAD_BATCH: Final = (msgspec.DecodeError, ValueError, RecursionError)

_encode = msgspec.msgpack.Encoder().encode
#: Like `decode_batch`, but raises `BAD_BATCH`.
decoded = msgspec.msgpack.Decoder(tuple[Now, Commands]).decode


def encode_batch(now_ms: int, commands: Sequence[Sequence[bytes]]) -> bytes:
    """The payload of one log entry.

    Args:
        now_ms: the leader's clock, in ms since 1970; clamped to 0 ... `CLOCK_MS_MAX`.
        commands: each with its name and arguments.  An empty batch only advances the time.
    """
    return _encode((max(0, min(now_ms, CLOCK_MS_MAX)), commands))


def decode_batch(payload: bytes) -> tuple[int, list[list[bytes]]]:
    """The inverse of `encode_batch`.

    Raises:
        FormatError: the payload is not a batch, or exceeds `ringleader.limits`.
    """
    try:
        return decoded(payload)
    except BAD_BATCH as error:
        raise FormatError(f"invalid batch of commands: {error}") from None
