"""Ballot numbers. Each belongs to one proposer.

Lamport, "Paxos Made Simple" (2001), §2.5: "Different proposers choose their numbers from disjoint
sets of numbers, so two different proposers never issue a proposal with the same number."  Here a
ballot is

    round * 2**32 + number of the proposer          (0: no ballot)

So ballots sort by round, fit the log's term column, and name their owner. Raft needs no owners: a
term belongs to the winner of its election.
"""

from __future__ import annotations

from collections.abc import Iterable

from ringleader.consensus.membership import NodeId
from ringleader.errors import MembershipError
from ringleader.kernels import hashing
from ringleader.limits import TERM_MAX

NUMBER_BITS = 32
_NUMBERS = 2**32
#: The same as a Python integer, which a compiled comparison with an id need not create.
_NUMBERS_END = 2**32
ROUND_MAX = (TERM_MAX >> NUMBER_BITS) - 1


def number_of(node: NodeId) -> int:
    """A node's proposer number: its id if that is an int below 2**32, else the id's CRC32C.
    `check_numbers` ensures that the numbers in a group are distinct."""
    if isinstance(node, int) and node < _NUMBERS_END:
        return node
    data = node.encode() if isinstance(node, str) else node.to_bytes(8, "little")
    return hashing.crc32c(data) or 1


def check_numbers(nodes: Iterable[NodeId]) -> None:
    """Raise `MembershipError` if two nodes have the same number, and so the same ballots."""
    seen: dict[int, NodeId] = {}
    for node in nodes:
        other = seen.setdefault(number_of(node), node)
        if other != node:
            raise MembershipError(
                f"{other!r} and {node!r} would use the same ballots (their CRC32C is the same): "
                "give one of them another id"
            )


def round_of(ballot: int) -> int:
    """Return the round of a ballot."""
    return ballot >> 32


def owner_number(ballot: int) -> int:
    """Return the number of the proposer that owns a ballot."""
    return ballot & (_NUMBERS - 1)


def next_ballot(after: int, number: int) -> int:
    """The first ballot of proposer `number` in the round that follows ballot `after`."""
    return ((after >> 32) + 1 << 32) | number


def describe(ballot: int) -> str:
    """Format a ballot as round.proposer, for example "7.2"."""
    return f"{ballot >> NUMBER_BITS}.{ballot & (_NUMBERS - 1)}"
