"""Wire encoding of Multi-Paxos messages; see `ringleader.consensus.wire`."""

from __future__ import annotations

from ringleader.consensus import repair
from ringleader.consensus.message import Message
from ringleader.consensus.paxos import messages as m
from ringleader.consensus.wire import MESSAGE_BYTES_MAX, VERSION, Codec

__all__ = ["CODEC", "KINDS", "MESSAGE_BYTES_MAX", "VERSION", "decode", "encode"]

CODEC = Codec(
    "Multi-Paxos",
    {
        33: m.Prepare,
        34: m.Promise,
        35: m.Nack,
        36: m.Accept,
        37: m.Accepted,
        38: m.Fetch,
        39: m.Learn,
        40: m.SnapshotPart,
        41: m.TimeoutNow,
        42: m.ReadRequest,
        43: m.ReadReply,
        44: m.Propose,
        45: m.ProposeReply,
        46: repair.LossNotice,
        47: repair.RepairRequest,
        48: repair.RepairReply,
        49: repair.Abstention,
    },
)
KINDS = CODEC.kinds


def encode(message: Message) -> bytes:
    """Encode `message`.

    Raises:
        FormatError: it is not a Multi-Paxos message, or a field is out of range.
    """
    return CODEC.encode(message)


def decode(data: bytes) -> Message:
    """Decode one message, in O(len(data)) time and memory.

    Raises:
        VersionError: a newer version wrote it.
        FormatError: the data is truncated, corrupt, not of Multi-Paxos, or has an invalid block.
    """
    return CODEC.decode(data)
