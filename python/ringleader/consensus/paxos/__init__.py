"""Paxos. Multi-Paxos is in `core`, with its `messages` and `config`. Single-decree Paxos
(`Proposer`, `Acceptor`, `Learner`) is in `decree`.

`log.term(slot)` is the ballot in which the entry was accepted *here*. It can differ between nodes;
committed values cannot. Entries after a gap or a replaced entry are kept *aside*. Persist
`Ready.aside`, and forget older ones after the rest of a `Ready` with `clears_aside` is durable.
Pass `Recovered.aside` to `MultiPaxos` after a restart.
"""

from ringleader.consensus import core as core_base
from ringleader.consensus import message, ready
from ringleader.consensus import progress as progress_base
from ringleader.consensus.membership import ConfChange, Membership
from ringleader.consensus.message import Message
from ringleader.consensus.paxos import ballot, core, messages, progress
from ringleader.consensus.paxos.ballot import describe
from ringleader.consensus.paxos.config import Config
from ringleader.consensus.paxos.core import MultiPaxos
from ringleader.consensus.paxos.decree import (
    Acceptor,
    AcceptorState,
    DecreeMessage,
    Group,
    Learner,
    Proposer,
    ProposerState,
    Step,
)
from ringleader.consensus.paxos.status import PeerStatus, Status
from ringleader.kernels import require_compiled

__all__ = [
    "Acceptor",
    "AcceptorState",
    "ConfChange",
    "Config",
    "DecreeMessage",
    "Group",
    "Learner",
    "Membership",
    "Message",
    "MultiPaxos",
    "PeerStatus",
    "Proposer",
    "ProposerState",
    "Status",
    "Step",
    "describe",
]

require_compiled(message, ready, progress_base, core_base, ballot, messages, progress, core)
