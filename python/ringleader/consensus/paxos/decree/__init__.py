"""Single-decree Paxos without I/O: a set of processes chooses one value.

Source: Lamport, "Paxos Made Simple" (2001), cited as §n; quorums as in Howard, Malkhi and
Spiegelman, "Flexible Paxos" (2016).

Guarantees (§2.1):

    Validity    only a value that has been proposed may be chosen
    Agreement   only a single value is chosen
    Learning    a process never learns that a value has been chosen unless it actually has been

There are three roles (§2.2, §2.3). One process may play all of them:

    proposer    DecreePrepare(b)        phase 1: promise ballot b, tell what you accepted
    acceptor    DecreePromise(b, ...)       durable before it is sent
    proposer    DecreeAccept(b, v)      phase 2: v is the highest-numbered proposal that
                                        an election quorum reports, or else its own value
    acceptor    DecreeAccepted(b, v)        unless it promised higher; durable before it is sent
    learner                             v is chosen once a replication quorum accepted it in b
    acceptor    DecreeNack(b, promised) refuses either, because of a higher promise
    learner     DecreeAsk               what have you accepted?

Each role's `step()` takes a message and returns state to persist and messages to send afterwards.
Roles ignore messages for other roles, so pass every message to all local roles, including those
that a process sends to itself. To choose several values, run several instances and tag each message
with its instance, or use Multi-Paxos.

    step = acceptor.step(message)
    if step.state is not None:
        disk.write(step.state.to_bytes())       # and wait for it
    for answer in step.saved():                 # messages exist only once it is durable
        send(answer)

An acceptor must restart with its last `AcceptorState`, a proposer with its `ProposerState`; a lost
disk is a lost acceptor. Call `tick()` regularly, and give every proposer its own `seed`: duels end
because waiting times differ.

The roles have no clock, thread or socket, and their randomness comes from a seed. The files are
plain Python. The build adds the C types of their .pxd files; RINGLEADER_PURE=1 runs the source.
"""

from ringleader.consensus.paxos.decree import messages, roles, state
from ringleader.consensus.paxos.decree.messages import (
    DecreeAccept,
    DecreeAccepted,
    DecreeAsk,
    DecreeMessage,
    DecreeNack,
    DecreePrepare,
    DecreePromise,
    DecreeProposal,
)
from ringleader.consensus.paxos.decree.roles import (
    PHASES,
    ROUND_JUMP_MAX,
    TICKS_MAX,
    Acceptor,
    Group,
    Learner,
    Proposer,
)
from ringleader.consensus.paxos.decree.state import AcceptorState, ProposerState, Step
from ringleader.kernels import require_compiled

__all__ = [
    "PHASES",
    "ROUND_JUMP_MAX",
    "TICKS_MAX",
    "Acceptor",
    "AcceptorState",
    "DecreeAccept",
    "DecreeAccepted",
    "DecreeAsk",
    "DecreeMessage",
    "DecreeNack",
    "DecreePrepare",
    "DecreePromise",
    "DecreeProposal",
    "Group",
    "Learner",
    "Proposer",
    "ProposerState",
    "Step",
]

require_compiled(messages, state, roles)
