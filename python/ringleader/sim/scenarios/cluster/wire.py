"""Simulates the network connections of one process.

Consensus and membership messages travel in frames, which suffer every fault of `sim.network`. The
router, which forwards client commands to other nodes, relies on TCP. So its requests and responses
arrive once and in order, and wait while a link is cut.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, Final

from ringleader.runtime.peers.codec import PeerRequest, PeerResponse
from ringleader.runtime.peers.peer import Responder
from ringleader.sim.scenarios.cluster.computer import Computer

#: A peer without a frame for this long is silent. After twice as long, it is not connected.
SILENT_US: Final = 1_200_000
RETRANSMIT_US: Final = 200_000
#: If the network duplicates messages, this share of the agents' messages is delivered again, up to
#: `ECHO_US` later.
ECHO_RATE: Final = 0.1
ECHO_US: Final = 8_000_000


class Frame:
    """All that one process sends to one peer in one turn of its event loop."""

    __slots__ = ("claims", "data", "messages", "sender", "to")

    def __init__(self, sender: str, to: str) -> None:
        self.sender = sender
        self.to = to
        self.messages: list[tuple[int, Any]] = []
        self.data: list[bytes] = []
        self.claims: list[tuple[int, int]] | None = None


class _Pipe:
    """One direction of a reliable, ordered connection to the process that now runs on `target`."""

    def __init__(self, source: Computer, target: Computer, take: Callable[[Any], None]) -> None:
        self.boot = target.boot
        #: Nothing arrives before this time.
        self.held_until_us = 0
        self._target = target
        self._take = take
        self._link = source.site.network.link(source.id, target.id)
        self._queue: deque[object] = deque()

    def send(self, item: object) -> None:
        """Queue an item, to be delivered after the link's latency."""
        self._queue.append(item)
        delay_us = self._target.random.choice(self._link.table) + self._link.extra_us
        self._target.site.clock.after(delay_us, self._arrive)

    def _arrive(self, _: None) -> None:
        """Deliver the oldest queued request or response, or try again later if the network link is
        cut or holds its messages back."""
        is_held = self._target.site.clock.now_us < self.held_until_us
        if is_held or self._link.cut or self._link.clog is not None:
            self._target.site.clock.after(RETRANSMIT_US, self._arrive)
        elif self._target.boot == self.boot:
            self._target.run(self._take, self._queue.popleft())


class Wire:
    """The network interface of one simulated process. It sends frames of messages, and the requests
    with which the router forwards client commands to peers.

    Attributes:
        heard_us: when the last frame from each peer arrived.
        frames: the frames that this event-loop turn will send, by peer.
        on_call: is called after each request to a peer, so that a fault can aim at it.
    """

    def __init__(self, computer: Computer) -> None:
        self.computer = computer
        self.clock = computer.site.clock
        self.heard_us: dict[str, int] = {}
        self.frames: dict[str, Frame] = {}
        self.on_call: Callable[[], None] = lambda: None
        self._pipes: dict[str, _Pipe] = {}
        self._calls: dict[int, tuple[Callable[[PeerResponse], None], str, int]] = {}
        self._count = 0

    def frame(self, to: str) -> Frame:
        """Return the frame of messages that this event-loop turn will send to a peer, and create it
        if necessary."""
        frame = self.frames.get(to)
        if frame is None:
            frame = self.frames[to] = Frame(self.computer.id, to)
        return frame

    def send_data(self, to: str, data: bytes) -> None:
        """Queue bytes for a peer. Under network faults, they may be sent again much later."""
        self.frame(to).data.append(data)
        random = self.computer.random
        if self.computer.site.network.faults.duplicate_rate and random.random() < ECHO_RATE:
            echo = Frame(self.computer.id, to)
            echo.data.append(data)
            self.clock.after(random.randrange(ECHO_US), self._echo, echo)

    def _echo(self, frame: Frame) -> None:
        """Send a frame again as a delayed duplicate, unless the faults have ended."""
        if not self.computer.site.is_healed:
            self.computer.port.send([frame])

    def flush(self) -> None:
        """Send all frames of messages that this event-loop turn has queued."""
        frames, self.frames = self.frames, {}
        self.computer.port.send([*frames.values()])

    def silent(self, peer: str) -> bool:
        """Return whether no frame has arrived from a peer for `SILENT_US`."""
        return peer not in self.heard_us or self.clock.now_us - self.heard_us[peer] > SILENT_US

    def connected(self, peer: str) -> bool:
        """Return whether a frame has arrived from a peer within twice `SILENT_US`."""
        return peer in self.heard_us and self.clock.now_us - self.heard_us[peer] < 2 * SILENT_US

    def rtt_ms(self, peer: str) -> float | None:
        """Return None, because simulated nodes do not measure their round trips."""
        return None

    def call(self, peer: str, request: PeerRequest, done: Callable[[PeerResponse], None]) -> bool:
        """Send a request to a peer's router, and call `done` with the response. Return True."""
        other = self.computer.site.nodes[peer]
        if peer not in self._pipes or self._pipes[peer].boot != other.boot:
            self._pipes[peer] = self._connect(other)
        request.id = self._count = self._count + 1
        self._calls[request.id] = done, peer, self.clock.now_us + 1000 * request.budget_ms
        self._pipes[peer].send(request)
        self.on_call()
        return True

    def _connect(self, other: Computer) -> _Pipe:
        """Create a connection to another process's router, and return its outgoing direction."""
        back = _Pipe(other, self.computer, self._answer)
        unused: Any = None  # only very long replies ask for the peer
        respond = Responder(lambda _, __, response: back.send(response), unused, 0)
        router = other.process.router
        return _Pipe(self.computer, other, lambda request: router.serve([request], respond))

    def _answer(self, response: PeerResponse) -> None:
        """Pass a response to the call that is waiting for it, if there still is one."""
        if call := self._calls.pop(response.id, None):
            call[0](response)

    def reset(self, late_us: int) -> None:
        """Break the connections to all peers' routers. The requests that are on their way still
        arrive, but not within `late_us`, and so perhaps after those of a new connection."""
        for pipe in self._pipes.values():
            pipe.held_until_us = self.clock.now_us + late_us
        self._pipes.clear()
        for id in [*self._calls]:
            self._answer(PeerResponse(id, "lost"))

    def give_up(self) -> None:
        """Fail the requests to peers whose deadline has passed, or whose peer is no longer
        connected."""
        for id, (_, peer, due_us) in [*self._calls.items()]:
            if due_us < self.clock.now_us or not self.connected(peer):
                self._answer(PeerResponse(id, "lost"))
