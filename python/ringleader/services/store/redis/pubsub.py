"""Keeps a node's subscriptions, and passes published messages to them and to the other nodes.

Messages use neither the log nor the disk, and are delivered at most once. A node closes its
subscribers whenever they may have missed one, so that they can read the state again.
`commands/pubsub.py` has the commands, and docs/formats/wire.md the messages between nodes.
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Callable, Iterator
from typing import Final, Protocol, final

from ringleader.limits import (
    PUBSUB_BACKLOG_BYTES_MAX,
    PUBSUB_CHANNEL_BYTES_MAX,
    PUBSUB_PEER_BYTES_MAX,
    PUBSUB_TURN_WORK,
    PUBSUB_UNREAD_BYTES_MAX,
    PUBSUB_WAKE_WORK,
)
from ringleader.runtime.base.replies import Push, encoded
from ringleader.services.store.machine.globs import matcher
from ringleader.services.store.machine.rights import SENTINEL_EVENTS

#: The first byte of this module's messages between nodes.
PREFIX: Final = b"p"
#: The sender's count of its messages, and the length of the channel.
_HEAD: Final = struct.Struct("<cQI")
#: The count alone, which lets a node notice that it has missed the last messages.
_COUNT: Final = struct.Struct("<cQ")
#: What a subscription, a message or a queued job costs in memory, besides its bytes.
_OVERHEAD_BYTES: Final = 128
#: Copying or matching this many bytes is one unit of work.
_WORK_BYTES: Final = 2**10

#: Yields the units of work that each of its steps has done.
_Work = Iterator[int]


class Client(Protocol):
    """The part of a `RedisSession` that messages are delivered to."""

    address: str
    protocol: int
    is_awake: bool
    pushed_bytes: int
    subscriber: Subscriber | None

    def push(self, data: bytes) -> None:
        """Queue an encoded message for the client."""

    def kill(self) -> None:
        """Close the connection."""

    def update_is_plain(self) -> None:
        """Recompute whether the connection's commands may take the fast path."""


class Links(Protocol):
    """The part of `Peers` that carries messages to the other nodes."""

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all other nodes."""

    def incarnation(self, peer_name: str) -> int:
        """Return a number that is new at each start of a node."""

    def queued_bytes(self, peer_name: str, prefix: bytes) -> int:
        """Return the bytes behind which data with this first byte would wait for a node."""

    def send_data(self, peer_name: str, data: bytes) -> bool:
        """Queue bytes for a node, and return False if they were dropped."""


@final
class Subscriber:
    """The subscriptions of one connection, which has this object only while it has any.

    Attributes:
        client: the connection, or None once it has closed or been reset.
        channels, patterns: the names that it has subscribed to, oldest first.
        held_bytes: the memory of these subscriptions.
    """

    __slots__ = ("channels", "client", "held_bytes", "patterns")

    def __init__(self, client: Client) -> None:
        self.client: Client | None = client
        self.channels: dict[bytes, None] = {}
        self.patterns: dict[bytes, None] = {}
        self.held_bytes = 0

    @property
    def count(self) -> int:
        """Return the number of the connection's channels and patterns together."""
        return len(self.channels) + len(self.patterns)

    @property
    def has_only_events(self) -> bool:
        """Return whether the connection listens only to Sentinel's events, which are local."""
        return self.channels.keys() <= SENTINEL_EVENTS and self.patterns.keys() <= SENTINEL_EVENTS


@final
class PubSub:
    """Delivers messages in the order of their arrival, and only so many in one turn of the loop.

    Attributes:
        channels, patterns: the subscribers of each name on this node.
        subscribers: all connections that have subscriptions.
        call_soon: calls a function in the next turn; None: all work is done at once.
        links: the connections to the other nodes, or None.
        wake: has the bytes that were queued for other nodes sent soon.
        log: writes an event and its fields to the node's log.
        evicted_count: the subscribers that were closed because they did not read.
        interrupted_count: those that were closed because they may have missed messages.
    """

    def __init__(
        self,
        call_soon: Callable[[Callable[[], None]], object] | None,
        links: Links | None,
        wake: Callable[[], None],
        log: Callable[..., object],
    ) -> None:
        self.call_soon, self.links, self.wake, self.log = call_soon, links, wake, log
        self.channels: dict[bytes, dict[Subscriber, None]] = {}
        self.patterns: dict[bytes, dict[Subscriber, None]] = {}
        self.subscribers: dict[Subscriber, None] = {}
        self.evicted_count = self.interrupted_count = 0
        self._matchers: dict[bytes, Callable[[bytes], object]] = {}
        #: The work that is left for later turns, each with its memory.
        self._backlog: deque[tuple[_Work, int]] = deque()
        self._backlog_bytes = 0
        self._work_left = PUBSUB_TURN_WORK
        self._is_working = self._is_renewing = self._is_interrupting = False
        #: How many messages this node has published, and the count that each node was last sent.
        self._count = 0
        self._told: dict[str, int] = {}
        #: The incarnation of each node, and the last count that it has sent.
        self._heard: dict[str, tuple[int, int]] = {}

    # --- subscriptions --------------------------------------------------------------------------

    def subscribe(self, client: Client, name: bytes, is_pattern: bool) -> None:
        """Subscribe a connection to a channel or a pattern, unless it is subscribed already."""
        subscriber = client.subscriber
        if subscriber is None:
            subscriber = client.subscriber = Subscriber(client)
            self.subscribers[subscriber] = None
            client.update_is_plain()
        own = subscriber.patterns if is_pattern else subscriber.channels
        if name not in own:
            if is_pattern and name not in self._matchers:
                self._matchers[name] = matcher(name)
            own[name] = None
            subscriber.held_bytes += len(name) + 4 * _OVERHEAD_BYTES
            (self.patterns if is_pattern else self.channels).setdefault(name, {})[subscriber] = None

    def unsubscribe(self, client: Client, name: bytes, is_pattern: bool) -> None:
        """End a connection's subscription to a channel or a pattern, if it has one."""
        subscriber = client.subscriber
        if subscriber is not None:
            own = subscriber.patterns if is_pattern else subscriber.channels
            if name in own:
                del own[name]
                subscriber.held_bytes -= len(name) + 4 * _OVERHEAD_BYTES
                self._remove(subscriber, name, is_pattern)
                if not subscriber.count:
                    self.drop(client)

    def drop(self, client: Client) -> None:
        """End all subscriptions of a connection. It gets no further message."""
        subscriber, client.subscriber = client.subscriber, None
        if subscriber is not None:
            subscriber.client = None
            del self.subscribers[subscriber]
            client.update_is_plain()
            if subscriber.count:
                self._add(self._forgetting(subscriber), 0)

    def _forgetting(self, subscriber: Subscriber) -> _Work:
        for is_pattern, names in ((False, subscriber.channels), (True, subscriber.patterns)):
            while names:
                self._remove(subscriber, names.popitem()[0], is_pattern)
                yield 1

    def _remove(self, subscriber: Subscriber, name: bytes, is_pattern: bool) -> None:
        index = self.patterns if is_pattern else self.channels
        del index[name][subscriber]
        if not index[name]:
            del index[name]
            if is_pattern:
                del self._matchers[name]

    # --- messages -------------------------------------------------------------------------------

    def publish(self, channel: bytes, message: bytes) -> int:
        """Send a message to all nodes, and return how many subscriptions on this node it matches.

        The caller has checked the channel (`check_channel`) and the feature level. A message
        that poses as an event of Sentinel is dropped, because it would send clients to any host.
        """
        if channel in SENTINEL_EVENTS:
            return 0
        self._count += 1
        links = self.links
        if links is not None and (names := links.names):
            data = b"".join((_HEAD.pack(PREFIX, self._count, len(channel)), channel, message))
            for name in names:
                # The rest of the queue is left to consensus. The count tells of what was dropped.
                has_room = links.queued_bytes(name, PREFIX) < PUBSUB_PEER_BYTES_MAX
                if has_room and links.send_data(name, data):
                    self._told[name] = self._count
            self.wake()
        patterns = [pattern for pattern, matches in self._matchers.items() if matches(channel)]
        count = len(self.channels.get(channel, ()))
        count += sum(len(self.patterns[pattern]) for pattern in patterns)
        if count:
            self._deliver(channel, message, patterns)
        return count

    def publish_event(self, channel: bytes, message: bytes) -> None:
        """Send an event of Sentinel to the subscribers of this node."""
        if self.subscribers:
            self._deliver(channel, message, None)

    @property
    def is_behind(self) -> bool:
        """Return whether some messages are left for a later turn."""
        return bool(self._backlog)

    def after_backlog(self, call: Callable[[], None]) -> None:
        """Call a function once the messages so far are delivered."""

        def calling() -> _Work:
            call()
            yield 1

        self._add(calling(), 0)

    def _deliver(self, channel: bytes, message: bytes, patterns: list[bytes] | None) -> None:
        if self._backlog_bytes > PUBSUB_BACKLOG_BYTES_MAX:
            self.interrupt("messages arrive faster than this node can deliver them")
        else:
            size = len(channel) + len(message) + 4 * _OVERHEAD_BYTES
            self._add(self._delivering(channel, message, patterns), size)

    def _delivering(self, channel: bytes, message: bytes, patterns: list[bytes] | None) -> _Work:
        """Pass a message to its subscribers. `patterns` are those that match, if that is known."""
        if patterns is None:
            patterns = [pattern for pattern, matches in self._matchers.items() if matches(channel)]
            yield 1 + len(self._matchers) * (1 + len(channel) // 128)
        if channel in self.channels:
            yield from self._pushing(self.channels[channel], Push((b"message", channel, message)))
        for pattern in patterns:
            push = Push((b"pmessage", pattern, channel, message))
            yield from self._pushing(self.patterns.get(pattern, {}), push)

    def _pushing(self, subscribers: dict[Subscriber, None], push: Push) -> _Work:
        data: dict[int, bytes] = {}
        is_pattern, name = push[0] == b"pmessage", push[1]
        work = 1 + len(push[-1]) // _WORK_BYTES
        for subscriber in list(subscribers):
            client = subscriber.client
            own = subscriber.patterns if is_pattern else subscriber.channels
            if client is None or name not in own:
                continue
            if client.pushed_bytes > PUBSUB_UNREAD_BYTES_MAX:
                self.evicted_count += 1
                self.log(
                    "closed a subscriber that does not read its messages; check that client",
                    address=client.address,
                )
                client.kill()
                yield PUBSUB_WAKE_WORK
                continue
            if client.protocol not in data:
                data[client.protocol] = encoded(push, client.protocol)
            waking = 0 if client.is_awake else PUBSUB_WAKE_WORK
            client.push(data[client.protocol])
            yield work + waking

    def interrupt(self, why: str) -> None:
        """Close all subscribers, because they may have missed messages."""
        if self.subscribers and not self._is_interrupting:
            self._is_interrupting = True
            self._add(self._interrupting(why), 0)

    def _interrupting(self, why: str) -> _Work:
        self._is_interrupting = False
        subscribers = [it for it in self.subscribers if not it.has_only_events]
        if subscribers:
            event = "closed the subscribers, because they may have missed messages"
            self.log(event, reason=why, count=len(subscribers))
        for subscriber in subscribers:
            if subscriber.client is not None:
                self.interrupted_count += 1
                subscriber.client.kill()
                yield PUBSUB_WAKE_WORK

    # --- turns ----------------------------------------------------------------------------------

    def _add(self, work: _Work, size: int) -> None:
        self._backlog.append((work, size))
        self._backlog_bytes += size
        self._work()

    def _work(self) -> None:
        """Work off the backlog, until this turn's share is done."""
        if self._is_working:  # closing a subscriber adds work
            return
        self._is_working = True
        backlog = self._backlog
        try:
            while backlog and (self._work_left > 0 or self.call_soon is None):
                done = next(backlog[0][0], None)
                if done is None:
                    self._backlog_bytes -= backlog.popleft()[1]
                self._work_left -= done or 1
        finally:
            self._is_working = False
            if self.call_soon is not None and not self._is_renewing:
                self._is_renewing = True
                self.call_soon(self._renew)

    def _renew(self) -> None:
        self._is_renewing = False
        self._work_left = PUBSUB_TURN_WORK
        if self._backlog:
            self._work()

    # --- other nodes ----------------------------------------------------------------------------

    def receive(self, peer: str, data: bytes) -> None:
        """Handle a message or a count that another node has sent. Malformed data is ignored."""
        is_message = len(data) != _COUNT.size
        end = 0
        if is_message:
            length = _HEAD.unpack_from(data)[2] if len(data) >= _HEAD.size else len(data)
            end = _HEAD.size + length
            if length > PUBSUB_CHANNEL_BYTES_MAX or end > len(data):
                return
        count = _COUNT.unpack_from(data)[1]
        incarnation = 0 if self.links is None else self.links.incarnation(peer)
        sender, heard = self._heard.get(peer, (incarnation, 0))
        if count <= heard and sender == incarnation:
            return  # it was sent again after a switch of the connection
        self._heard[peer] = incarnation, count
        if count != heard + is_message:
            self.interrupt(f"messages from {peer} were lost")
        if is_message and self.subscribers:
            channel = data[_HEAD.size : end]
            if (self.patterns or channel in self.channels) and channel not in SENTINEL_EVENTS:
                self._deliver(channel, data[end:], None)

    def link_changed(self) -> None:
        """Close the subscribers, because a link to another node has broken or returned."""
        self.interrupt("a link to another node has broken or returned")
        self._told.clear()

    def announce(self) -> None:
        """Send this node's count to each node that may have missed its last message."""
        if self.links is not None:
            for name in self.links.names:
                is_due = self._told.get(name) != self._count
                if is_due and self.links.send_data(name, _COUNT.pack(PREFIX, self._count)):
                    self._told[name] = self._count
                    self.wake()
