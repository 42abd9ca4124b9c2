"""Holds the state of one peer: its connections, queues, unanswered requests and counters."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from ringleader.limits import (
    PEER_UNREAD_BYTES_MAX,
    SHARDS_MAX,
)
from ringleader.runtime.base.deadline import Deadline
from ringleader.runtime.datadir.about import About
from ringleader.runtime.peers.codec import PeerRequest, PeerResponse
from ringleader.runtime.peers.link import Link
from ringleader.runtime.peers.messages import MessagesWriter

#: Number of round trips kept for each peer.
_ROUND_TRIPS = 32

Done = Callable[[PeerResponse], None]


class PeerNode(Protocol):
    """The settings of one node that connections need. `config.cluster.NodeConfig` has them."""

    @property
    def name(self) -> str:
        """The node's unique name."""

    @property
    def dc(self) -> str:
        """The name of the node's datacenter."""

    @property
    def host(self) -> str:
        """The address at which other nodes reach the node."""

    @property
    def listen(self) -> str:
        """The address on which the node listens."""

    @property
    def peer_port(self) -> int:
        """The port on which the node accepts other nodes."""

    @property
    def second_port(self) -> int:
        """The node's port for Redis Cluster clients, or 0 if it has none."""

    @property
    def client_host(self) -> str:
        """The host that the node advertises to clients, or "" if that is `host`."""

    def listen_port(self, kind: str) -> int:
        """Return the port on which the node listens for an advertised one, such as "peer_port"."""


@dataclass(slots=True)
class PeerCounters:
    """Counts the traffic and failures for one peer since this node started. The counts only
    grow.
    """

    bytes_in: int = 0
    bytes_out: int = 0
    frames_in: int = 0
    messages_in: int = 0
    messages_out: int = 0
    messages_dropped: int = 0
    requests_in: int = 0
    requests_out: int = 0
    requests_unsent: int = 0
    requests_lost: int = 0
    #: Requests refused because the peer does not read its responses.
    requests_refused: int = 0
    responses_in: int = 0
    responses_out: int = 0
    responses_dropped: int = 0
    #: Responses to requests that were given up.
    responses_late: int = 0
    connects: int = 0
    failures: int = 0
    #: Connections closed because nothing arrived.
    silent: int = 0


class Peer:
    """This node's state for one other node: connections, send queues, pending calls and round
    trips.
    """

    def __init__(self, node: PeerNode, delay_seconds: float, writer: MessagesWriter) -> None:
        self.node = node
        self.name = node.name
        self.delay_seconds = delay_seconds
        self.writer = writer
        self.counters = PeerCounters()
        #: The connection that this node dialled, after both HELLOs.
        self.out: Link[Peer] | None = None
        #: The connection that the peer dialled.
        self.incoming: Link[Peer] | None = None
        #: The incarnation in its last accepted HELLO; -1: none yet.
        self.incarnation = -1
        #: The `About` in its last HELLO.
        self.about = About()
        self.respond: Responder | None = None
        self.requests: list[PeerRequest] = []
        self.responses: list[PeerResponse] = []
        #: Unanswered requests: id -> (callback, deadline).
        self.calls: dict[int, tuple[Done, float]] = {}
        #: Bytes that may still be queued, as of the last check; 0: not connected.
        self.room = 0
        #: Bytes of the requests, and of the responses, that wait for `flush`.
        self.request_bytes = 0
        self.response_bytes = 0
        #: Responses that the socket has not taken: (end offset in the link's stream, size); and
        #: their total size.
        self.written_answers: deque[tuple[int, int]] = deque()
        self.written_answer_bytes = 0
        #: Ticks for which the peer has not dialled back.
        self.one_way_ticks = 0
        #: Whether something waits for `flush`.
        self.is_dirty = False
        #: When the messages that are not urgent are sent, and their delay; 0: there are none.
        self.flush_deadline: Deadline | None = None
        self.flush_delay_s = 0.0
        self.is_draining = False
        #: Set when there is a reason to dial at once.
        self.wake = asyncio.Event()
        #: The last round trips, each with the clock skew that it measured.
        self.round_trips: deque[tuple[float, float]] = deque(maxlen=_ROUND_TRIPS)  # both in ms
        self.smoothed_ms: float | None = None
        self.is_skewed = False
        #: Why the peer was last unreachable; "" while it is connected or has not been tried.
        self.trouble = ""
        self.trouble_at = 0.0

    @property
    def answering(self) -> Link[Peer] | None:
        """The connection on which responses are sent to this peer: the outgoing one, if it is
        up.
        """
        return self.out if self.out is not None else self.incoming

    def answer_bytes(self) -> int:
        """Return the bytes of the responses to this peer that the socket has not sent yet.

        The amortized cost is O(1).
        """
        link = self.answering
        if link is None:
            return 0
        answers = self.written_answers
        taken_bytes = link.written_bytes - link.queued_bytes()
        while answers and answers[0][0] <= taken_bytes:
            self.written_answer_bytes -= answers.popleft()[1]
        return self.written_answer_bytes + self.response_bytes

    def forget_answers(self) -> None:
        """Reset the count of unsent response bytes, because responses now use another
        connection.
        """
        self.written_answers.clear()
        self.written_answer_bytes = 0

    @property
    def skew_ms(self) -> float | None:
        """How far the peer's clock is ahead of this node's, in ms; None until it has been measured.

        The fastest recent round trip is used, because the error is up to half of a round trip.
        """
        return min(self.round_trips)[1] if self.round_trips else None


class Responder:
    """Sends at most one response to each request that one run of a peer's process has sent.

    Requests for a shard are executed in the order in which they were sent. After a refusal, all
    requests with the same or a lower epoch are refused too. The epoch is a counter that the sender
    raises only when it has seen the refusal.
    """

    __slots__ = ("_incarnation", "_peer", "_refused", "_respond")

    def __init__(
        self, respond: Callable[[Peer, int, PeerResponse], None], peer: Peer, incarnation: int
    ) -> None:
        #: Shard -> the last epoch with a refused request.
        self._refused: dict[int, int] = {}
        self._respond = respond
        self._peer = peer
        self._incarnation = incarnation

    def __call__(self, response: PeerResponse) -> None:
        """Queue the response to a peer's request.

        While the peer has too many unread responses, a reply longer than
        `limits.PEER_LONG_REPLY_BYTES` is replaced by the status "unknown".
        """
        self._respond(self._peer, self._incarnation, response)

    def refuse(self, id: int, shard: int, epoch: int, leader: str = "") -> None:
        """Queue the response that a forwarded command was not executed, naming the `leader`.

        Later commands for the same shard must be refused too, which keeps their order, until the
        peer has seen this refusal and raised its counter `epoch`.
        """
        self.end_epoch(shard, epoch)
        self(PeerResponse(id, "refused", b"", leader))

    def end_epoch(self, shard: int, epoch: int) -> None:
        """Note that a command was refused, so that `refuses` is true for the rest of its epoch."""
        if epoch > self._refused.get(shard, -1) and shard < SHARDS_MAX:
            self._refused[shard] = epoch

    def refuses(self, shard: int, epoch: int) -> bool:
        """Return whether a peer's forwarded command must be refused, as an earlier one was.

        That keeps the order of a shard's commands. `epoch` is a counter that the peer raises once
        it has seen the refusal.
        """
        return epoch <= self._refused.get(shard, -1)

    @property
    def is_full(self) -> bool:
        """True if the peer has so many unread responses that long ones are dropped.

        Callers can check this to avoid encoding such a response.
        """
        return self._peer.answer_bytes() > PEER_UNREAD_BYTES_MAX
