"""Keeps forwarded commands from timing out while their leader runs a long script.

The leader sends `SHARD.BUSY shard leader` to all nodes at each poll. They then give their requests
to it a new timeout. If the leader fails, the notices end, and the requests time out as usual.
"""

from __future__ import annotations

from typing import Final

from ringleader.runtime.base import replies
from ringleader.runtime.base.callbacks import ignore
from ringleader.runtime.peers.calls import Responder
from ringleader.runtime.peers.codec import PeerRequest, PeerResponse
from ringleader.runtime.peers.peers import Peers
from ringleader.runtime.routing.relay import NO_SHARD

REQUEST: Final = b"SHARD.BUSY"
_BUDGET_MS: Final = 1000


def send(peers: Peers, leader: str, number: int) -> None:
    """Tell the other nodes that this one, `leader`, is still working on a batch of a shard."""
    args = [REQUEST, b"%d" % number, leader.encode()]
    for name in peers.names:
        if peers.carries(name, number):
            peers.call(name, PeerRequest(0, NO_SHARD, "read", args, _BUDGET_MS), ignore, number)


def serve(peers: Peers, timeout_s: float, request: PeerRequest, respond: Responder) -> None:
    """Let the requests to a busy leader wait for `timeout_s` from now on."""
    match request.args:
        case [_, digits, leader] if len(digits) < 10 and digits.isdigit():
            peers.prolong(leader.decode(errors="replace"), int(digits), timeout_s)
    respond(PeerResponse(request.id, "done", replies.pack(None)))
