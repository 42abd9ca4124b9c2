"""An outbox keeps small flows moving on a thin link, fills a fast one, and loses nothing."""

import heapq
import random
from collections import defaultdict
from itertools import count
from types import SimpleNamespace
from typing import Any

import pytest
from support.scale import seeds

from ringleader import limits
from ringleader.consensus.raft.wire import CODEC
from ringleader.runtime.peers import codec as c
from ringleader.runtime.peers.link import Link
from ringleader.runtime.peers.outbox import Outbox
from ringleader.runtime.peers.window import Window


class Line:
    """A link with a rate and an endless queue, on virtual time, with a real `Link` at its end."""

    name, loop = "far", SimpleNamespace(create_future=lambda: None)

    def __init__(self, rate: float, round_trip_s: float, window_bytes: int = 2**17) -> None:
        self.rate, self.round_trip_s, self.window_bytes = rate, round_trip_s, window_bytes
        #: The far end reads only at multiples of this time.
        self.busy_s = 1e-9
        self.now_s = self._free_s = 0.0
        self.host = SimpleNamespace(monotonic_s=lambda: self.now_s)
        self.outbox, self._numbers = Outbox(), count(1)
        #: When each request was sent, and each arrival of a request with its time.
        self.sent: dict[int, float] = {}
        self.arrived: list[tuple[c.PeerRequest, float]] = []
        self.connect()

    def connect(self, **route: Any) -> None:
        """Lose what is on its way, and go on with a new connection."""
        self._events: list[tuple[float, int, Any, Any]] = []
        self.far = Link(self, CODEC, None)
        self.far.introduce(None, "near")
        near = SimpleNamespace(**{"route": (), "barred": (), "owner": self} | route)
        near.peer, near.write = None, self._write
        self.outbox.attach(near, Window(self.window_bytes), self.ping)
        self.outbox.drain()

    def _write(self, pieces: list[bytes], peer: None = None) -> int:
        data = b"".join(pieces)
        self._free_s = max(self._free_s, self.now_s) + len(data) / self.rate
        at_s = ((self._free_s + self.round_trip_s / 2) // self.busy_s + 1) * self.busy_s
        heapq.heappush(self._events, (at_s, next(self._numbers), self.far.feed, data))
        return len(data)

    def ping(self) -> None:
        self.outbox.window.on_ping(number := next(self._numbers), self.now_s)
        self._write([c.frame(c.PING, c.Ping(number))])

    def _on_pong(self, number: int) -> None:
        self.outbox.on_pong(number, self.now_s)
        self.outbox.drain()

    def on_bulk(self, link: Any, size: int) -> None: ...

    def on_bad_bytes(self, link: Any, error: Exception) -> None:
        raise error

    def on_frame(self, link: Any, kind: int, value: Any) -> None:
        if kind == c.FRAGMENT:
            link.add_fragment(*value)
        elif kind == c.PING:
            at_s = self.now_s + self.round_trip_s / 2
            heapq.heappush(self._events, (at_s, next(self._numbers), self._on_pong, value.number))
        else:
            self.arrived += [(request, self.now_s) for request in value]

    def send(self, group: int, size: int) -> None:
        request = c.PeerRequest(next(self._numbers), group, "write", [bytes(size)], 1)
        self.sent[request.id] = self.now_s
        frames, flow = c.frames(c.REQUESTS, [request])[0], (c.REQUESTS, group)
        if size > self.outbox.room and self.outbox.diverts(flow, size):
            self.outbox.put(flow, frames)
            self.outbox.drain()
        else:
            self.outbox.write(frames)

    def run(self, seconds: float) -> None:
        until_s = self.now_s + seconds
        while self._events and self._events[0][0] <= until_s:
            self.now_s, _, call, argument = heapq.heappop(self._events)
            call(argument)
        self.now_s = until_s

    def delays(self, group: int) -> list[float]:
        return [at_s - self.sent[it.id] for it, at_s in self.arrived if it.shard == group]


@pytest.mark.parametrize("size", [2_000, 10**6], ids=["many small frames", "long frames"])
def test_a_burst_neither_delays_small_frames_nor_leaves_a_thin_link_idle(size: int) -> None:
    line = Line(rate=1e6, round_trip_s=0.18)
    line.ping()
    line.run(1)
    for _ in range(10**7 // size):
        line.send(2, size)
    for _ in range(120):
        line.send(1, 100)
        line.run(0.1)
    assert len(line.delays(2)) == 10**7 // size
    assert max(line.delays(1)) < 0.09 + 0.2


def test_a_long_frame_takes_turns_with_a_burst() -> None:
    line = Line(rate=1e6, round_trip_s=0.1)
    line.send(2, 10**7)
    line.run(1)
    line.send(1, 200_000)
    line.run(1)
    assert line.delays(1)
    assert not line.delays(2)


@pytest.mark.parametrize("busy_s", [1e-9, 0.2], ids=["idle peer", "busy peer"])
def test_the_window_grows_on_a_fast_link_and_shrinks_on_an_idle_one(busy_s: float) -> None:
    line = Line(rate=1e9, round_trip_s=0.1)
    line.busy_s = busy_s
    for _ in range(25):
        line.send(2, 10**6)
    line.run(2.5)
    assert len(line.delays(2)) == 25
    assert line.outbox.window.bytes > 2**21
    for _ in range(30):
        line.ping()
        line.run(0.25)
    assert line.outbox.window.bytes == line.window_bytes


@pytest.mark.parametrize("seed", seeds(range(8), soak=200))
def test_each_flow_arrives_whole_and_in_order_across_switches(seed: int) -> None:
    rng = random.Random(seed)
    line = Line(rate=1e5, round_trip_s=0.02, window_bytes=2000)
    groups = rng.choice((2, 3 * limits.PEER_FRAGMENTED_MAX))
    for _ in range(300):
        line.send(rng.randrange(groups), rng.choice((10, 10, 200, 3000)))
        line.run(rng.choice((0, 0, 0.01)))
        if rng.random() < 0.03:
            line.connect()
    line.run(60)
    firsts: dict[int, list[int]] = defaultdict(list)
    for request, _ in line.arrived:
        if request.id > max(firsts[request.shard], default=0):  # as `Responder.unseen` decides
            firsts[request.shard].append(request.id)
    assert sorted(id for ids in firsts.values() for id in ids) == [*line.sent]
    assert not line.outbox.bytes


def test_a_detour_gets_no_frame_of_a_barred_group_that_was_on_its_way() -> None:
    line = Line(rate=1e6, round_trip_s=0.1)
    line.outbox.confine({4})
    for size in (10, 10**6, 10):
        line.send(4, size)
        line.send(1, size)
    line.connect(route=("relay", "far"), barred={4})
    line.run(5)
    assert [request.shard for request, _ in line.arrived] == [1, 1, 1]
    assert not line.outbox.has_room((c.REQUESTS, 4), 2**30)
    assert not line.outbox.has_room((c.RELAY, -1), 2**30)
    line.connect()  # the direct link is back, so what was parked follows
    line.run(5)
    assert [len(it.args[0]) for it, _ in line.arrived if it.shard == 4] == [10, 10**6, 10]


def test_a_node_that_stops_keeps_nothing_back() -> None:
    line = Line(rate=1e6, round_trip_s=0.1)
    line.send(2, 10**6)
    line.outbox.open_wide()
    line.outbox.drain()
    assert not line.outbox.bytes


def test_a_flow_that_fills_the_queue_leaves_room_for_others() -> None:
    line = Line(rate=1e3, round_trip_s=0.1)
    while line.outbox.has_room((c.REQUESTS, 2), 10**6):
        line.send(2, 10_000)
    assert line.outbox.bytes < 10**6
    assert line.outbox.has_room((c.REQUESTS, 1), 10**6)


def test_the_last_fragment_frees_its_lane_even_amid_a_frame() -> None:
    line = Line(10**6, 0.01)
    request = c.PeerRequest(1, 0, "write", [bytes(100)], 1)
    frame = c.frame(c.REQUESTS, [request])
    for data in (frame, frame[:-1], frame):
        line.far.add_fragment(c.Fragment(0, True, -1), data)
    assert [it for it, _ in line.arrived] == [request, request]


def test_a_flow_is_held_back_only_if_a_drain_has_left_it() -> None:
    """Each response of a confined group passes through a flow. A node that took that for a slow
    link sent busy notices, and so kept the commands that it refused from ever timing out."""
    outbox, small, large = Line(1e5, 0.1).outbox, (c.RESPONSES, 1), (c.RESPONSES, 2)
    outbox.put(small, [bytes(100)])
    outbox.put(large, [bytes(10**6)])
    assert (outbox.is_held_back(small), outbox.is_held_back(large)) == (False, False)
    outbox.drain()
    assert (outbox.is_held_back(small), outbox.is_held_back(large)) == (False, True)
