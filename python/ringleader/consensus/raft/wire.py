"""Wire encoding of Raft's messages; see `ringleader.consensus.wire`."""

from __future__ import annotations

from ringleader.consensus import repair
from ringleader.consensus.message import Message
from ringleader.consensus.raft import messages as m
from ringleader.consensus.wire import MESSAGE_BYTES_MAX, VERSION, Codec

__all__ = ["CODEC", "KINDS", "MESSAGE_BYTES_MAX", "VERSION", "decode", "encode"]

CODEC = Codec(
    "Raft",
    {
        1: m.RequestVote,
        2: m.VoteReply,
        3: m.AppendEntries,
        4: m.AppendReply,
        5: m.InstallSnapshot,
        6: m.SnapshotReply,
        7: m.TimeoutNow,
        8: m.Quiesce,
        9: m.ReadRequest,
        10: m.ReadReply,
        11: m.Propose,
        12: m.ProposeReply,
        13: repair.LossNotice,
        14: repair.RepairRequest,
        15: repair.RepairReply,
        16: repair.Abstention,
    },
)
KINDS = CODEC.kinds


def encode(message: Message) -> bytes:
    """Encode `message`.

    Raises:
        FormatError: it is not a Raft message, or a field is out of range.
    """
    return CODEC.encode(message)


def decode(data: bytes) -> Message:
    """Decode one message, in O(len(data)) time and memory.

    Raises:
        VersionError: a newer version wrote it.
        FormatError: the data is truncated, corrupt, not a Raft message, or has an invalid block.
    """
    return CODEC.decode(data)
