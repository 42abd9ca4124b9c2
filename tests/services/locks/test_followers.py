"""A follower of the lock service waits for nothing while it has clients."""

from types import SimpleNamespace
from typing import Any

import pytest

from ringleader.consensus.log import Block
from ringleader.consensus.raft.messages import AppendEntries, AppendReply
from ringleader.limits import CELL_GROUP, PEER_LAGGING_SECONDS
from ringleader.services.locks.hosting.service import LockService

ENTRY = AppendEntries("a", "c#2", 5, 7, 5, 7, 3, Block.pack(8, 5, [b"x"]))
HEARTBEAT = AppendEntries("a", "c#2", 5, 7, 5, 7, 3, None)
COMMIT = AppendEntries("a", "c#2", 5, 7, 5, 7, 0, None)
REPLY = AppendReply("a", "c#2", 5, 7)


@pytest.mark.parametrize(
    ("idle", "not_needed", "expected"),
    [
        ({"b"}, ["c#2"], [(ENTRY, 0), (HEARTBEAT, 0), (COMMIT, 0), (REPLY, 0)]),
        ({"c"}, [], [(ENTRY, 0), (HEARTBEAT, 0), (REPLY, 0)]),
        ({"c"}, ["c#2"], [(ENTRY, PEER_LAGGING_SECONDS), (HEARTBEAT, 0), (REPLY, 0)]),
    ],
)
def test_only_a_follower_without_clients_may_lag(idle, not_needed, expected) -> None:
    sent = []

    def send(group, messages, delay_s=0.0):
        sent.extend((message, delay_s) for message in messages)

    service: Any = LockService()
    service.peers = SimpleNamespace(send=send)
    service.cell = SimpleNamespace(nodes_without_clients=idle)
    service.replica = SimpleNamespace(
        followers_not_needed=lambda: not_needed, clock=SimpleNamespace(now_s=lambda: 1.0)
    )
    transport = service.transport(CELL_GROUP)
    for message in (ENTRY, HEARTBEAT, COMMIT, REPLY):
        transport.send([message])
    assert sent == expected
