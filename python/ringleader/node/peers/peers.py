"""The other nodes: consensus messages, requests and pings, over one connection per direction.

Each node dials every other one, so a pair of nodes has two connections.  On the dialled one, a node
sends its messages, requests, responses and pings.  On the accepted one it sends pongs, and also
responses while the dialled one is down.

    flush()     once per loop turn: one frame of each kind to each peer with something waiting
    send()      never fails: a message that cannot leave now is dropped, as consensus allows
    call()      reports the outcome of a request exactly once

Both sides first send a `codec.Hello`.  A peer is refused if it has another cluster name, protocol,
consensus or shard layout, is not in the cluster file, claims this node's name, is an outdated
incarnation, does not know the level in force, or has a certificate for another name.  The refusal
is sent as a `codec.Bye` with the reason, logged and counted.  Such a peer is retried slowly.

The memory used for each peer is bounded by `limits.PEER_*`.
"""

from __future__ import annotations

import asyncio
import random
import socket
import ssl
import time
from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass
from functools import partial
from typing import Any, Protocol

import structlog

from ringleader.consensus.message import Message
from ringleader.consensus.paxos.wire import CODEC as PAXOS
from ringleader.consensus.raft.wire import CODEC as RAFT
from ringleader.errors import (
    FormatError,
    NodeNotFound,
    RingleaderError,
    SettingError,
    VersionError,
)
from ringleader.limits import (
    CLOCK_SKEW_MS_MAX,
    PEER_ANSWER_BYTES_MAX,
    PEER_CALLS_MAX,
    PEER_HANDSHAKE_SECONDS,
    PEER_LONG_REPLY_BYTES,
    PEER_PING_SECONDS,
    PEER_QUEUE_BYTES_MAX,
    PEER_QUIET_TICKS,
    PEER_REFUSED_SECONDS,
    PEER_REQUESTS_TOGETHER,
    PEER_RETRY_SECONDS_MAX,
    PEER_RETRY_SECONDS_MIN,
    PEER_SILENT_SECONDS,
    PEER_STRANGERS_MAX,
    PEER_UNTAKEN_BYTES_MAX,
    SHARDS_MAX,
)
from ringleader.node import replies
from ringleader.node.accept import TlsListener
from ringleader.node.cluster.about import About
from ringleader.node.cluster.disks import Disks
from ringleader.node.cluster.identity import Identity
from ringleader.node.cluster.level import FIRST, NEWEST, Level
from ringleader.node.handshake import names_of, reasoned, verdict
from ringleader.node.peers import codec as c
from ringleader.node.peers.codec import Request, Response
from ringleader.node.peers.link import Link

__all__ = ["Counters", "Peer", "PeerConfig", "PeerNode", "Peers", "Responder"]

CODECS = {"raft": RAFT, "paxos": PAXOS}

#: Number of round trips kept for each peer.
_ROUND_TRIPS = 32
#: Weight of a new round trip in the smoothed one (RFC 6298, section 2).
_ALPHA = 0.125
#: Number of unanswered pings kept for each link.
_PINGS_MAX = 64
#: How long a closing node waits for its last bytes to leave.
_STOP_SECONDS = 1.0
_DROPPED = "message dropped"
#: UNCERTAIN, because this module does not know whether the command was a write.
_TOO_LARGE = replies.pack(
    replies.ReplyError(
        "UNCERTAIN the command was executed, and its reply is too large to be passed on between "
        "nodes: ask the leader of the shard itself"
    )
)
_STRANGERS = "too many connections without a HELLO"
#: Turns of the event loop until an accepted connection has become a link.
_ACCEPT_TURNS = 5
#: Reasons for refusal that an immediate retry would meet again.
_LASTING = frozenset(
    {
        *("certificate", "cluster", "consensus", "disk", "duplicate", "layout", "misdirected"),
        *("record", "self", "unknown", "version"),
    }
)
#: The interval at which the same problem with the same peer is logged.
_REPEAT_SECONDS = 60.0
#: Approximate size of a request without its arguments.
_REQUEST_BYTES = 64

Done = Callable[[Response], None]


class PeerNode(Protocol):
    """The part of `config.NodeConfig` that connections need."""

    @property
    def name(self) -> str: ...
    @property
    def dc(self) -> str: ...
    @property
    def host(self) -> str: ...
    @property
    def listen(self) -> str: ...
    @property
    def peer_port(self) -> int: ...


class PeerConfig(Protocol):
    """The part of `config.ClusterConfig` that connections need."""

    @property
    def name(self) -> str: ...
    @property
    def consensus(self) -> str: ...
    @property
    def nodes(self) -> Sequence[PeerNode]: ...
    @property
    def wan(self) -> Mapping[frozenset[str], float]: ...
    def identity(self) -> Identity: ...


@dataclass(slots=True)
class Counters:
    """Totals for one peer since the start.  They only grow."""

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
    """One other node, as this one sees it; made and used by `Peers`."""

    def __init__(self, node: PeerNode, delay_seconds: float, writer: c.MessagesWriter) -> None:
        self.node = node
        self.name = node.name
        self.delay_seconds = delay_seconds
        self.writer = writer
        self.counters = Counters()
        #: The connection that this node dialled, after both HELLOs.
        self.out: Link[Peer] | None = None
        #: The connection that the peer dialled.
        self.incoming: Link[Peer] | None = None
        #: The incarnation in its last accepted HELLO; -1: none yet.
        self.incarnation = -1
        #: The `About` in its last HELLO.
        self.about = About()
        self.respond: Responder | None = None
        self.requests: list[Request] = []
        self.responses: list[Response] = []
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
        self.is_dirty = False
        self.is_draining = False
        #: Set when there is a reason to dial at once.
        self.wake = asyncio.Event()
        self.round_trips: deque[tuple[float, float]] = deque(maxlen=_ROUND_TRIPS)  # both in ms
        self.smoothed_ms: float | None = None
        self.is_skewed = False
        self.trouble = ""
        self.trouble_at = 0.0

    @property
    def answering(self) -> Link[Peer] | None:
        """The link that responses leave on."""
        return self.out if self.out is not None else self.incoming

    def answer_bytes(self) -> int:
        """Bytes of responses that wait, here or in the socket.  O(1), amortized."""
        link = self.answering
        if link is None:
            return 0
        answers = self.written_answers
        taken_bytes = link.written_bytes - link.queued_bytes()
        while answers and answers[0][0] <= taken_bytes:
            self.written_answer_bytes -= answers.popleft()[1]
        return self.written_answer_bytes + self.response_bytes

    def forget_answers(self) -> None:
        """Reset the count of written responses, because `answering` changes."""
        self.written_answers.clear()
        self.written_answer_bytes = 0

    @property
    def skew_ms(self) -> float | None:
        """How far the peer's clock is ahead.  Uses the fastest recent round trip, because the error
        is up to half of a round trip."""
        return min(self.round_trips)[1] if self.round_trips else None


class Responder:
    """Sends responses to one incarnation of one peer, at most one for each request.

    Requests for a shard are executed in the order in which they were sent.  After a refusal, all
    requests of that epoch or an earlier one are refused too.  The caller begins a new epoch only
    when it has seen the refusal.
    """

    __slots__ = ("_incarnation", "_peer", "_peers", "_refused")

    def __init__(self, peers: Peers, peer: Peer, incarnation: int) -> None:
        #: Shard -> the last epoch with a refused request.
        self._refused: dict[int, int] = {}
        self._peers = peers
        self._peer = peer
        self._incarnation = incarnation

    def __call__(self, response: Response) -> None:
        """Queues a response.  While `is_full`, a reply longer than `limits.PEER_LONG_REPLY_BYTES`
        is replaced by the status "unknown"."""
        self._peers._respond(self._peer, self._incarnation, response)

    def refuse(self, id: int, shard: int, epoch: int, leader: str = "") -> None:
        """Queues the response that a request was not executed."""
        if epoch > self._refused.get(shard, -1) and shard < SHARDS_MAX:
            self._refused[shard] = epoch
        self(Response(id, "refused", b"", leader))

    def refuses(self, shard: int, epoch: int) -> bool:
        """Whether a request must be refused because an earlier one was."""
        return epoch <= self._refused.get(shard, -1)

    @property
    def is_full(self) -> bool:
        """Whether the peer has so many unread responses that long ones are dropped.  Callers can
        check this to avoid encoding them."""
        return self._peer.answer_bytes() > PEER_UNTAKEN_BYTES_MAX


class Peers:
    """The connections of one node to all others.

    All callbacks but `on_call` run on the loop, never within `send`, `call` or `flush`.

    Args:
        config: the cluster.
        name: this node.
        loop: the event loop.
        on_messages: called with a peer's name and its consensus messages, [(group, message), ...].
        on_requests: called with a peer's name, a few of its requests, and their `Responder`.
            Responses leave with the next `flush`.  If they pile up, the remaining requests are
            refused without a call.
        on_data: called with a peer's name and its node data.
        on_peer: called when a peer becomes reachable (True) or unreachable.
        on_call: called within `call`, when a request waits for `flush`.
        level: the cluster's level.  It rises when a peer reports a higher one.
        disks: the disk ids of all nodes; None: they are not checked.
        incarnation: grows with each start of this node; the default is the time in ms.
        server_ssl, client_ssl: for mutual TLS; both or none.
        verify_names: with TLS, a peer's certificate must have its node's name as a DNS name in
            subjectAltName or, if there is none, as the common name.
        queue_bytes_max: limit of queued bytes for one peer.
        silent_seconds: a connection is closed if nothing arrives for this long.
        listen: a socket to accept on, in place of the address in `config`.
        wall_ms: the clock, in ms since 1970.

    Raises:
        NodeNotFound: `config` has no node of this name.
        SettingError: an unknown consensus, or one SSL context without the other.
    """

    def __init__(
        self,
        config: PeerConfig,
        name: str,
        loop: asyncio.AbstractEventLoop,
        on_messages: Callable[[str, list[tuple[int, Message]]], None],
        on_requests: Callable[[str, list[Request], Responder], None],
        *,
        on_data: Callable[[str, bytes], None] = lambda name, data: None,
        on_peer: Callable[[str, bool], None] = lambda name, connected: None,
        on_call: Callable[[], None] = lambda: None,
        level: Level | None = None,
        disks: Disks | None = None,
        incarnation: int | None = None,
        server_ssl: ssl.SSLContext | None = None,
        client_ssl: ssl.SSLContext | None = None,
        verify_names: bool = False,
        queue_bytes_max: int = PEER_QUEUE_BYTES_MAX,
        silent_seconds: float = PEER_SILENT_SECONDS,
        listen: socket.socket | None = None,
        wall_ms: Callable[[], int] = lambda: time.time_ns() // 1_000_000,
    ) -> None:
        if config.consensus not in CODECS:
            raise SettingError(f"unknown consensus {config.consensus!r}: use raft or paxos")
        if (server_ssl is None) != (client_ssl is None):
            raise SettingError("TLS between nodes needs two contexts: server_ssl and client_ssl")
        own = next((node for node in config.nodes if node.name == name), None)
        if own is None:
            raise NodeNotFound(f"the cluster {config.name!r} has no node {name!r}")
        self.config = config
        self.name = name
        self.loop = loop
        self.level = Level() if level is None else level
        self.disks = disks
        self.incarnation = wall_ms() if incarnation is None else incarnation
        #: Connections refused, by reason.
        self.refused: Counter[str] = Counter()
        self._own = own
        self._codec = CODECS[config.consensus]
        self._on_messages = on_messages
        self._on_requests = on_requests
        self._on_data = on_data
        self._on_peer = on_peer
        self._on_call = on_call
        self._server_ssl = server_ssl
        self._client_ssl = client_ssl
        self._verify_names = verify_names and server_ssl is not None
        self._queue_bytes_max = queue_bytes_max
        self._quiet_ticks_max = max(2, round(silent_seconds / PEER_PING_SECONDS))
        self._listen = listen
        self._wall_ms = wall_ms
        self._peers: dict[object, Peer] = {}
        for node in config.nodes:
            if node.name != name:
                round_trip_ms = config.wan.get(frozenset((own.dc, node.dc)), 0.0)
                delay_seconds = round_trip_ms / 2000 if node.dc != own.dc else 0.0
                self._peers[node.name] = Peer(node, delay_seconds, c.MessagesWriter(self._codec))
        self._dirty: list[Peer] = []
        self._links: set[Link[Peer]] = set()
        #: Accepted links without a HELLO; oldest first.
        self._strangers: dict[Link[Peer], None] = {}
        self._next_request = 1
        self._next_ping = 1
        self._server: asyncio.AbstractServer | TlsListener | None = None
        self._dialling: list[asyncio.Task[None]] = []
        self._ticking: asyncio.TimerHandle | None = None
        self._is_draining = False
        self._is_stopping = False
        self._random = random.Random()
        self._log = structlog.get_logger("ringleader.peers").bind(node=name)
        self._logged: dict[tuple[str, str], float] = {}

    # --- start and stop -------------------------------------------------------------------------

    async def start(self) -> None:
        """Listens, and begins to dial the others; does not wait for them.

        Raises:
            OSError: the address cannot be listened on.
        """
        accept = partial(Link, self, self._codec, None)
        host, port = self._own.listen, self._own.peer_port
        if self._server_ssl is not None:
            self._server = listener = TlsListener(
                accept,
                self._server_ssl,
                seconds=PEER_HANDSHAKE_SECONDS,
                admits=self._admits,
                failed=self._on_no_handshake,
            )
            if self._listen is not None:
                listener.listen_on(self._listen)
            else:
                await listener.listen(host, port, PEER_STRANGERS_MAX)
        elif self._listen is not None:
            self._server = await self.loop.create_server(accept, sock=self._listen)
        else:
            self._server = await self.loop.create_server(accept, host, port)
        for peer in self._peers.values():
            task = self.loop.create_task(self._dial(peer), name=f"dial {peer.name}")
            task.add_done_callback(self._on_dial_end)
            self._dialling.append(task)
        self._ticking = self.loop.call_later(PEER_PING_SECONDS, self._tick)

    async def stop(self) -> None:
        """Sends the queues and a BYE, and closes everything.  Unanswered calls end as "lost"."""
        if self._is_stopping:
            return
        self.flush()
        self._is_stopping = True
        if self._ticking is not None:
            self._ticking.cancel()
        if self._server is not None:
            self._server.close()
        for task in self._dialling:
            task.cancel()
        await asyncio.gather(*self._dialling, return_exceptions=True)
        for _ in range(_ACCEPT_TURNS):
            await asyncio.sleep(0)
        bye = c.frame(c.BYE, c.Bye("drain"))
        links = list(self._links)
        for link in links:
            link.close(*([bye] if link.ready else []))
        if links:
            await asyncio.wait([link.done for link in links], timeout=_STOP_SECONDS)
        rest = list(self._links)
        for link in rest:
            link.abort()
        if rest:
            await asyncio.wait([link.done for link in rest], timeout=_STOP_SECONDS)
        if self._server is not None:
            await self._server.wait_closed()
        for peer in self._peers.values():
            self._lose_calls(peer)
        await asyncio.sleep(0)  # lets their callbacks run

    def drain(self) -> None:
        """Tells the peers that this node is stopping, so that none hands leadership to it."""
        self._is_draining = True
        for peer in self._peers.values():
            if peer.out is not None:
                self._ping(peer, peer.out)

    # --- sending --------------------------------------------------------------------------------

    def send(self, group: int, messages: Sequence[Message]) -> None:
        """Queues the messages of one group, each for the node that it names.

        If that node is not connected or its queue is full, the message is dropped and counted.
        """
        for message in messages:
            peer = self._peers.get(message.to)
            if peer is None:
                self._complain(str(message.to), "unknown", "it is not in the cluster", _DROPPED)
                continue
            writer = peer.writer
            if writer.bytes >= peer.room and not self._find_room(peer):
                peer.counters.messages_dropped += 1
                continue
            try:
                writer.add(group, message)
            except FormatError as error:
                peer.counters.messages_dropped += 1
                self._complain(peer.name, "message", str(error), _DROPPED)
                continue
            if not peer.is_dirty:
                peer.is_dirty = True
                self._dirty.append(peer)

    def send_data(self, peer_name: str, data: bytes) -> bool:
        """Queues node data, which travels with the messages.  Returns False if it was dropped.

        Raises:
            FormatError: it is too large for any frame.
            NodeNotFound: there is no such peer.
        """
        peer = self._peer(peer_name)
        if peer.writer.bytes >= peer.room and not self._find_room(peer):
            peer.counters.messages_dropped += 1
            return False
        peer.writer.add_data(data)
        self._mark(peer)
        return True

    def call(self, peer_name: str, request: Request, done: Done) -> bool:
        """Queues a request and sets `request.id`.  Returns False if it cannot be queued.

        `done` is called exactly once, in a later turn of the loop, with the peer's response.  If
        the connection breaks or the budget runs out, the status is "unsent" (certainly not
        executed) or "lost" (possibly executed).

        Raises:
            NodeNotFound: there is no such peer.
        """
        peer = self._peer(peer_name)
        request.id = self._next_request
        self._next_request += 1
        has_room = peer.request_bytes < peer.room or self._find_room(peer)
        if not has_room or len(peer.calls) >= PEER_CALLS_MAX:
            peer.counters.requests_unsent += 1
            self.loop.call_soon(done, Response(request.id, "unsent"))
            return False
        peer.calls[request.id] = done, self.loop.time() + request.budget_ms / 1000
        peer.requests.append(request)
        peer.request_bytes += sum(map(len, request.args)) + _REQUEST_BYTES
        self._mark(peer)
        self._on_call()
        return True

    def flush(self) -> None:
        """Sends all queues.  Call it once at the end of each turn of the loop that queued
        something.  O(peers with a non-empty queue)."""
        dirty, self._dirty = self._dirty, []
        for peer in dirty:
            peer.is_dirty = False
            self._flush(peer)

    def _flush(self, peer: Peer) -> None:
        counters = peer.counters
        link = peer.out
        pieces: list[bytes] = []
        if link is not None:
            if peer.writer.count:
                counters.messages_out += peer.writer.count
                pieces = peer.writer.take()
            if peer.requests:
                requests, peer.requests = peer.requests, []
                made, too_large = c.frames(c.REQUESTS, requests)
                pieces += made
                counters.requests_out += len(requests) - len(too_large)
                for request in too_large:
                    self._settle_soon(peer, request.id, "unsent")
            peer.request_bytes = 0
            if pieces:
                self._write(peer, link, pieces)
        if peer.responses:
            self._flush_responses(peer)
        if link is not None:
            peer.room = self._queue_bytes_max - link.queued_bytes()

    def _flush_responses(self, peer: Peer) -> None:
        responses, peer.responses = peer.responses, []
        peer.response_bytes = 0
        link = peer.answering
        if link is None:
            peer.counters.responses_dropped += len(responses)
            return
        made, too_large = c.frames(c.RESPONSES, responses)
        if too_large:
            peer.counters.responses_dropped += len(too_large)
            self._complain(peer.name, "response", "it is too large for any frame", _DROPPED)
            # Send an error, so that the caller neither waits nor retries.
            more, _ = c.frames(
                c.RESPONSES, [Response(each.id, "done", _TOO_LARGE) for each in too_large]
            )
            made += more
        peer.counters.responses_out += len(responses) - len(too_large)
        if not made:
            return
        self._write(peer, link, made)
        size = sum(map(len, made))
        peer.written_answers.append((link.written_bytes, size))
        peer.written_answer_bytes += size

    def _write(self, peer: Peer, link: Link[Peer], pieces: list[bytes]) -> None:
        peer.counters.bytes_out += sum(map(len, pieces))
        link.write(pieces, peer.delay_seconds)

    def _mark(self, peer: Peer) -> None:
        if not peer.is_dirty:
            peer.is_dirty = True
            self._dirty.append(peer)

    def _find_room(self, peer: Peer) -> bool:
        """Updates `peer.room`, as the socket may have drained.  Returns whether more fits."""
        if peer.out is None:
            return False
        peer.room = self._queue_bytes_max - peer.out.queued_bytes()
        return max(peer.writer.bytes, peer.request_bytes) < peer.room

    def _respond(self, peer: Peer, incarnation: int, response: Response) -> None:
        link = peer.answering
        if (
            peer.incarnation != incarnation
            or link is None
            or peer.response_bytes + link.queued_bytes() >= self._queue_bytes_max
        ):
            peer.counters.responses_dropped += 1
            return
        is_long = len(response.reply) > PEER_LONG_REPLY_BYTES
        if is_long and peer.answer_bytes() > PEER_UNTAKEN_BYTES_MAX:
            # Replies from the log come in bursts, long after `_serve` admitted their requests.
            peer.counters.responses_dropped += 1
            response = Response(response.id, "unknown")
        peer.responses.append(response)
        peer.response_bytes += len(response.reply) + _REQUEST_BYTES
        self._mark(peer)

    def _serve(self, peer: Peer, requests: list[Request]) -> None:
        """Passes requests to `on_requests`, as long as the peer reads the responses."""
        assert peer.respond is not None
        for start in range(0, len(requests), PEER_REQUESTS_TOGETHER):
            if peer.answer_bytes() > PEER_ANSWER_BYTES_MAX:
                rest = requests[start:]
                peer.counters.requests_refused += len(rest)
                for request in rest:
                    peer.respond.refuse(request.id, request.shard, request.epoch)
                return
            self._on_requests(
                peer.name, requests[start : start + PEER_REQUESTS_TOGETHER], peer.respond
            )

    # --- status of peers ------------------------------------------------------------------------

    def _peer(self, name: str) -> Peer:
        peer = self._peers.get(name)
        if peer is None:
            raise NodeNotFound(f"the node {self.name!r} has no peer {name!r}")
        return peer

    @property
    def names(self) -> tuple[str, ...]:
        """All other nodes, in the order of the cluster file."""
        return tuple(peer.name for peer in self._peers.values())

    def connected(self, peer_name: str) -> bool:
        """Whether messages and requests can leave for this peer now."""
        peer = self._peers.get(peer_name)
        return peer is not None and peer.out is not None

    def silent(self, peer_name: str) -> bool:
        """Whether nothing has arrived for `PEER_QUIET_TICKS`.  A working peer answers pings, so
        this one is cut off or stalled."""
        peer = self._peer(peer_name)
        links = [link for link in (peer.out, peer.incoming) if link is not None]
        return all(link.quiet >= PEER_QUIET_TICKS for link in links)

    def draining(self, peer_name: str) -> bool:
        """Whether the peer said that it is stopping, and has not reconnected since."""
        return self._peer(peer_name).is_draining

    def rtt_ms(self, peer_name: str) -> float | None:
        """The smoothed round trip time in ms; None: none was measured yet."""
        return self._peer(peer_name).smoothed_ms

    def rtt_max_ms(self, peer_name: str) -> float | None:
        """The longest of the last round trips (about 8 seconds of them), in ms."""
        round_trips = self._peer(peer_name).round_trips
        return max(round_trips)[0] if round_trips else None

    def skew_ms(self, peer_name: str) -> float | None:
        """How far the peer's clock is ahead of this node's, in ms; see `Peer.skew_ms`."""
        return self._peer(peer_name).skew_ms

    def abouts(self) -> dict[str, About | None]:
        """The last `About` of each peer; None if it is unreachable."""
        return {
            peer.name: None if peer.out is None else peer.about for peer in self._peers.values()
        }

    def tried(self, peer_name: str) -> bool:
        """Whether this peer is connected, or an attempt to connect has failed."""
        peer = self._peer(peer_name)
        return peer.out is not None or bool(peer.trouble)

    def counters(self, peer_name: str) -> Counters:
        """The totals for this peer."""
        return self._peer(peer_name).counters

    def status(self) -> list[dict[str, Any]]:
        """The state and counters of each peer, ready for JSON."""
        return [
            {
                "name": peer.name,
                "dc": peer.node.dc,
                "connected": peer.out is not None,
                "accepted": peer.incoming is not None,
                "draining": peer.is_draining,
                "paused": peer.out is not None and peer.out.paused,
                "incarnation": peer.incarnation if peer.incarnation >= 0 else None,
                "queued_bytes": peer.out.queued_bytes() if peer.out is not None else 0,
                "waiting_calls": len(peer.calls),
                "rtt_ms": peer.smoothed_ms,
                "rtt_max_ms": self.rtt_max_ms(peer.name),
                "skew_ms": peer.skew_ms,
                "trouble": peer.trouble,
                "level": peer.about.level if peer.incarnation >= 0 else None,
                "knows": peer.about.knows if peer.incarnation >= 0 else None,
                **asdict(peer.counters),
            }
            for peer in self._peers.values()
        ]

    # --- dialling -------------------------------------------------------------------------------

    async def _dial(self, peer: Peer) -> None:
        """Keeps one connection to `peer` open, until cancelled."""
        wait_seconds = PEER_RETRY_SECONDS_MIN
        while True:
            peer.wake.clear()
            link = await self._connect(peer)
            began = self.loop.time()
            await asyncio.wait([link.done])
            if link.was_ready and self.loop.time() - began > PEER_RETRY_SECONDS_MAX:
                wait_seconds = PEER_RETRY_SECONDS_MIN
            pause = PEER_REFUSED_SECONDS if link.slow else wait_seconds
            wait_seconds = min(2 * wait_seconds, PEER_RETRY_SECONDS_MAX)
            try:
                async with asyncio.timeout(pause * self._random.uniform(0.5, 1.0)):
                    await peer.wake.wait()
            except TimeoutError:
                pass

    def _on_dial_end(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None:  # the peer is never dialled again, so report it
            self.loop.call_exception_handler(
                {"message": f"{task.get_name()} ended", "exception": error, "task": task}
            )

    async def _connect(self, peer: Peer) -> Link[Peer]:
        """Dials once.  If that fails, the returned link is already closed."""
        tls: dict[str, Any] = {}
        if self._client_ssl is not None:
            name = peer.name if self._verify_names else peer.node.host
            tls = {
                "ssl": self._client_ssl,
                "server_hostname": name,
                "ssl_handshake_timeout": PEER_HANDSHAKE_SECONDS,
            }
        link = Link(self, self._codec, peer)
        try:
            with reasoned():
                async with asyncio.timeout(PEER_HANDSHAKE_SECONDS):
                    await self.loop.create_connection(
                        lambda: link, peer.node.host, peer.node.peer_port, **tls
                    )
        except asyncio.CancelledError:
            link.abort()
            link.connection_lost(None)  # uvloop may not call it
            raise
        except Exception as error:  # an invalid host name does not raise OSError
            peer.counters.failures += 1
            link.abort()
            link.connection_lost(error if str(error) else OSError("connection timed out"))
        return link

    # --- called by links ------------------------------------------------------------------------

    def on_link(self, link: Link[Peer]) -> None:
        """A connection is open.  Its other end is not identified yet."""
        self._links.add(link)
        if not link.dialled:
            self._strangers[link] = None
        if self._is_stopping:
            link.abort()
            return
        link.deadline = self.loop.call_later(PEER_HANDSHAKE_SECONDS, self._on_deadline, link)
        if link.dialled:
            assert link.peer is not None
            self._say_hello(link.peer, link)
            return
        if len(self._strangers) > PEER_STRANGERS_MAX:
            link = next(iter(self._strangers))  # silent connections must not keep peers out
            self._refuse(link, "strangers", _STRANGERS)

    def _admits(self, handshakes_count: int) -> bool:
        """Whether one more unidentified connection is allowed."""
        if len(self._strangers) + handshakes_count < PEER_STRANGERS_MAX:
            return True
        self.refused["strangers"] += 1
        self._complain("the port", "strangers", _STRANGERS)
        return False

    def on_link_lost(self, link: Link[Peer], error: Exception | None) -> None:
        """A connection is gone."""
        self._links.discard(link)
        why = str(error) if error is not None else "closed by the other side"
        peer = link.peer
        if link.dialled and peer is not None and not (link.was_ready or link.ended):
            reason, text = self._judge(peer.name, error)
            if reason:
                link.slow = reason.endswith("certificate")
                why = peer.trouble = f"{reason}: {text}"
        self._end(link, why)

    def _on_no_handshake(self, address: Any, error: Exception) -> None:
        """The TLS handshake of an accepted connection has failed."""
        self._judge(f"{address[0]} port {address[1]}", error)

    def _judge(self, where: str, error: Exception | None) -> tuple[str, str]:
        """Returns `verdict(error)`, and counts and logs it as a refusal."""
        reason, text = verdict(error)
        if reason:
            self.refused["by peer" if reason.startswith("by peer") else reason] += 1
            self._complain(where, reason, text)
        return reason, text

    def _end(self, link: Link[Peer], why: str) -> None:
        """Handles the end of a link, only once."""
        if link.ended:
            return
        link.ended = True
        peer = link.peer
        self._strangers.pop(link, None)
        if peer is None:
            return
        if peer.answering is link:
            peer.forget_answers()
        if peer.incoming is link:
            peer.incoming = None
        if peer.out is link:
            peer.out = None
            peer.room = 0
            peer.counters.messages_dropped += peer.writer.count
            peer.writer.take()
            peer.request_bytes = 0
            self._trouble(peer, why)
            self._lose_calls(peer)
            self._on_peer(peer.name, False)
        elif link.dialled:
            self._trouble(peer, why)

    def on_bytes(self, link: Link[Peer], count: int) -> None:
        """Counts received bytes."""
        if link.peer is not None:
            link.peer.counters.bytes_in += count

    def on_bad_bytes(self, link: Link[Peer], error: FormatError) -> None:
        """Refuses a link that sent an invalid frame, or one of a newer version."""
        self._refuse(link, "version" if isinstance(error, VersionError) else "format", str(error))

    def _on_deadline(self, link: Link[Peer]) -> None:
        link.deadline = None
        self._refuse(link, "timeout", "sent no HELLO in time")

    def on_frame(self, link: Link[Peer], kind: int, value: Any) -> None:
        """Handles a received frame."""
        peer = link.peer
        if not link.ready:
            if kind == c.HELLO:
                self._on_hello(link, value)
            elif kind == c.BYE and link.dialled:
                self._on_bye(link, value)
            else:
                self._refuse(link, "format", f"the first frame is of kind {kind}, not a HELLO")
            return
        assert peer is not None
        counters = peer.counters
        counters.frames_in += 1
        if kind == c.MESSAGES:
            messages, data = value
            if messages:
                counters.messages_in += len(messages)
                self._on_messages(peer.name, messages)
            for piece in data:
                self._on_data(peer.name, piece)
        elif kind == c.REQUESTS:
            counters.requests_in += len(value)
            self._serve(peer, value)
        elif kind == c.RESPONSES:
            counters.responses_in += len(value)
            for response in value:
                call = peer.calls.pop(response.id, None)
                if call is None:
                    counters.responses_late += 1
                else:
                    self._tell(call[0], response)
        elif kind == c.PING:
            peer.is_draining = value.draining
            self._write(peer, link, [c.frame(c.PONG, c.Pong(value.number, self._wall_ms()))])
        elif kind == c.PONG:
            self._on_pong(peer, link, value)
        elif kind == c.BYE:
            self._on_bye(link, value)
        else:
            self._on_news(link, peer, value)

    # --- HELLO and BYE --------------------------------------------------------------------------

    def _about(self, peer: Peer) -> About:
        """This node's `About` for a peer."""
        level, disks = self.level, self.disks
        more = {} if disks is None else disks.about(peer.name)
        return About(level.in_force, NEWEST, level.made_at, level.is_old, **more)

    def _say_hello(self, peer: Peer, link: Link[Peer]) -> None:
        link.told = self._about(peer)
        hello = c.Hello(
            protocol=c.PROTOCOL,
            cluster=self.config.name,
            consensus=self.config.consensus,
            name=self.name,
            to=peer.name,
            incarnation=self.incarnation,
            wall_ms=self._wall_ms(),
            cluster_id=self.config.identity().cluster_id,
            about=link.told,
        )
        link.write([c.frame(c.HELLO, hello)], peer.delay_seconds)

    def announce(self) -> None:
        """If this node's `About` has changed, send it to all connected peers before anything else.
        Releases without levels are skipped: they refuse a second HELLO."""
        for peer in self._peers.values():
            if peer.about.knows == FIRST:
                continue
            for link in (peer.out, peer.incoming):
                if link is not None and link.told != self._about(peer):
                    self._say_hello(peer, link)

    def _on_hello(self, link: Link[Peer], hello: c.Hello) -> None:
        peer = self._peers.get(hello.name)
        reason, text = self._problem(link, hello, peer)
        if not reason:
            assert peer is not None
            reason, text = self._heed(peer, hello.about)
        if reason:
            self._refuse(link, reason, text)
            return
        assert peer is not None
        if hello.incarnation != peer.incarnation:
            peer.incarnation = hello.incarnation
            peer.respond = Responder(self, peer, hello.incarnation)
            peer.responses.clear()
            peer.response_bytes = 0
            for old in (peer.out, peer.incoming):  # to a process that is gone
                if old is not None:
                    old.abort()
                    self._end(old, "was restarted")
        self._strangers.pop(link, None)
        link.was_ready = True
        link.introduce(peer, peer.name)
        peer.is_draining = False
        if link.dialled:
            peer.forget_answers()
            peer.out = link
            peer.room = self._queue_bytes_max
            peer.counters.connects += 1
            peer.trouble = ""
            self.announce()  # changes since our HELLO
            clock_ms = hello.wall_ms - self._wall_ms()
            self._log.info("connected", peer=peer.name, clock_ms=clock_ms)
            self._ping(peer, link)
            self._on_peer(peer.name, True)
            return
        if peer.incoming is not None:  # half open: the peer gave it up
            old, peer.incoming = peer.incoming, None
            old.abort()
            self._end(old, "was dialled again")
        peer.incoming = link
        self._say_hello(peer, link)
        self.announce()
        if peer.out is None:
            peer.wake.set()

    def _on_news(self, link: Link[Peer], peer: Peer, hello: c.Hello) -> None:
        """Handles a further HELLO on a ready link."""
        reason, text = self._problem(link, hello, peer)
        if not reason and hello.incarnation != peer.incarnation:
            reason, text = "format", "a second HELLO, from another process"
        if not reason:
            reason, text = self._heed(peer, hello.about)
        if reason:
            self._refuse(link, reason, text)
        else:
            self.announce()

    def _heed(self, peer: Peer, about: About) -> tuple[str, str]:
        """Record a peer's `About` durably, before anything else is read from it.  Returns a reason
        for refusal, like `_problem`."""
        peer.about = about
        try:
            self.raise_level(about.level)
            problem = self.disks.hear(peer.name, about) if self.disks is not None else ""
        except (OSError, RingleaderError) as error:
            return "record", f"cannot record the HELLO of {peer.name!r}: {error}"
        if problem:
            return "disk", f"{peer.name!r} {problem}"
        return "", ""

    def raise_level(self, to: int) -> None:
        """Raise the level here, and tell all connected peers before anything else is sent to them.
        From now on, peers that do not know this level are refused.

        Raises:
            RingleaderError, OSError: it could not be made durable; nothing has changed.
        """
        if not self.level.rise(to):
            return
        self._log.info("a higher level is in force", in_force=to)
        for peer in self._peers.values():
            for link in (peer.out, peer.incoming):
                if link is not None and peer.about.knows < to:
                    self._refuse(link, "version", self._outdated(peer.name, peer.about))
        self.announce()

    def _outdated(self, name: str, about: About) -> str:
        level = self.level.in_force
        return f"{name!r} knows levels up to {about.knows}, and {level} is in force: upgrade it"

    def _problem(self, link: Link[Peer], hello: c.Hello, peer: Peer | None) -> tuple[str, str]:
        """Why to refuse this connection: a word and a sentence.  Both are empty if it is fine."""
        config = self.config
        if hello.protocol != c.PROTOCOL:
            return "version", f"speaks protocol {hello.protocol}, not {c.PROTOCOL}"
        if hello.cluster != config.name:
            return "cluster", f"belongs to the cluster {hello.cluster!r}, not {config.name!r}"
        if hello.consensus != config.consensus:
            return "consensus", f"runs {hello.consensus}, not {config.consensus}"
        if hello.cluster_id != config.identity().cluster_id:
            return "layout", f"{hello.name!r} has a cluster file that puts shards elsewhere"
        if hello.name == self.name:
            return "self", f"claims to be {self.name!r}, which is this node"
        if peer is None:
            return "unknown", f"{hello.name!r} is not in the cluster file"
        if link.peer is not None and link.peer is not peer:
            return "misdirected", f"{hello.name!r} answers at the address of {link.peer.name!r}"
        if hello.to != self.name:
            return "misdirected", f"expects {hello.to!r} at this address"
        if self._verify_names:
            names = names_of(link.transport.get_extra_info("peercert"))
            if hello.name not in names:
                listed = ", ".join(sorted(names)) or "no name"
                return "certificate", f"{hello.name!r} has a certificate for {listed}"
        alive = peer.incoming or peer.out
        if alive is not None and hello.incarnation < peer.incarnation:
            return "duplicate", f"a newer process is already connected as {hello.name!r}"
        if hello.about.knows < self.level.in_force:
            return "version", self._outdated(hello.name, hello.about)
        if hello.about.level > NEWEST:
            known = f"this node knows levels up to {NEWEST}: upgrade it"
            return "version", f"level {hello.about.level} is in force, and {known}"
        return "", ""

    def _refuse(self, link: Link[Peer], reason: str, text: str) -> None:
        self.refused[reason] += 1
        link.slow = reason in _LASTING
        peer = link.peer
        where = peer.name if peer is not None else _address(link)
        self._complain(where, reason, text)
        if peer is not None:
            peer.trouble = f"refused by us ({reason}): {text}"
        if reason == "strangers":
            link.abort()
        else:
            link.close(c.frame(c.BYE, c.Bye(reason, _clean(text))))
        self._end(link, f"refused by us ({reason}): {text}")

    def _on_bye(self, link: Link[Peer], bye: c.Bye) -> None:
        reason, text = _clean(bye.reason), _clean(bye.text)
        peer = link.peer
        if reason == "drain":
            if peer is not None:
                peer.is_draining = True
            why = "is being stopped"
        else:
            why = f"refused us ({reason}): {text}"
            link.slow = reason in _LASTING
            if link.dialled and peer is not None:
                self.refused["by peer"] += 1
                self._complain(peer.name, f"by peer: {reason}", text)
        link.close()
        self._end(link, why)

    # --- time -----------------------------------------------------------------------------------

    def _tick(self) -> None:
        """Runs every PEER_PING_SECONDS.  A stall of the loop counts as one tick, so pending input
        is read before a peer is considered silent."""
        self._ticking = self.loop.call_later(PEER_PING_SECONDS, self._tick)
        now = self.loop.time()
        for link in list(self._links):
            if not link.ready:
                continue
            peer = link.peer
            assert peer is not None
            link.quiet += 1
            if link.quiet > self._quiet_ticks_max:
                peer.counters.silent += 1
                link.abort()
                self._end(link, "stopped responding")
            elif peer.out is link:
                self._ping(peer, link)
        for peer in self._peers.values():
            late = [number for number, (_, until) in peer.calls.items() if until < now]
            if late:
                waiting = {request.id for request in peer.requests}
                for number in late:
                    self._settle(peer, number, "unsent" if number in waiting else "lost")
                peer.requests = [request for request in peer.requests if request.id in peer.calls]

    def _ping(self, peer: Peer, link: Link[Peer]) -> None:
        number, self._next_ping = self._next_ping, self._next_ping + 1
        link.pings[number] = time.monotonic()
        if len(link.pings) > _PINGS_MAX:
            del link.pings[next(iter(link.pings))]
        self._write(peer, link, [c.frame(c.PING, c.Ping(number, self._is_draining))])

    def _on_pong(self, peer: Peer, link: Link[Peer], pong: c.Pong) -> None:
        sent = link.pings.pop(pong.number, None)
        if sent is None:
            return
        rtt_ms = (time.monotonic() - sent) * 1000
        skew_ms = pong.wall_ms - (self._wall_ms() - rtt_ms / 2)
        peer.round_trips.append((rtt_ms, skew_ms))
        before = peer.smoothed_ms
        peer.smoothed_ms = rtt_ms if before is None else before + _ALPHA * (rtt_ms - before)
        skew = peer.skew_ms
        assert skew is not None
        if abs(skew) > CLOCK_SKEW_MS_MAX and not peer.is_skewed:
            peer.is_skewed = True
            self._log.warning("clocks differ", peer=peer.name, ahead_ms=round(skew))
        elif abs(skew) < 0.8 * CLOCK_SKEW_MS_MAX and peer.is_skewed:
            peer.is_skewed = False
            self._log.info("clocks agree again", peer=peer.name, ahead_ms=round(skew))

    # --- outcomes -------------------------------------------------------------------------------

    def _tell(self, done: Done, response: Response) -> None:
        try:
            done(response)
        except Exception as error:  # the other callbacks must still run
            self.loop.call_exception_handler(
                {"message": "a call's `done` raised", "exception": error}
            )

    def _settle(self, peer: Peer, number: int, status: c.Status) -> None:
        call = peer.calls.pop(number, None)
        if call is None:
            return
        if status == "unsent":
            peer.counters.requests_unsent += 1
        else:
            peer.counters.requests_lost += 1
        self._tell(call[0], Response(number, status))

    def _settle_soon(self, peer: Peer, number: int, status: c.Status) -> None:
        self.loop.call_soon(self._settle, peer, number, status)

    def _lose_calls(self, peer: Peer) -> None:
        """Ends all calls to a peer: sent ones as "lost", queued ones as "unsent"."""
        unsent, peer.requests = peer.requests, []
        for request in unsent:
            self._settle_soon(peer, request.id, "unsent")
        waiting = {request.id for request in unsent}
        for number in list(peer.calls):
            if number not in waiting:
                self._settle_soon(peer, number, "lost")

    # --- the log --------------------------------------------------------------------------------

    def _trouble(self, peer: Peer, why: str) -> None:
        """Logs that a peer is unreachable: when the reason changes, or after a minute."""
        if self._is_stopping:
            return
        now = self.loop.time()
        if why != peer.trouble or now - peer.trouble_at > _REPEAT_SECONDS:
            peer.trouble_at = now
            self._log.warning("not connected", peer=peer.name, why=why)
        peer.trouble = why

    def _complain(self, where: str, reason: str, text: str, event: str = "peer refused") -> None:
        """Logs an error, but the same one at most once a minute."""
        now = self.loop.time()
        key = (where.partition(" port ")[0], reason)
        last = self._logged.get(key)
        if last is not None and now - last < _REPEAT_SECONDS:
            return
        if len(self._logged) >= 1000:
            self._logged.clear()
        self._logged[key] = now
        self._log.error(event, peer=where, reason=reason, why=_clean(text))


def _address(link: Link[Peer]) -> str:
    found = link.transport.get_extra_info("peername")
    return f"{found[0]} port {found[1]}" if isinstance(found, tuple) else "an unknown address"


def _clean(text: str) -> str:
    """A peer's text, made printable and cut to 300 characters."""
    return "".join(letter if letter.isprintable() else "?" for letter in text)[:300]
