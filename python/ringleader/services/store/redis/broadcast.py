"""Sends published messages to the other nodes, and finds out which of theirs this node has missed.

A node numbers its messages, and drops those for a link that is broken or full. Before it sends on
that link again, it sends a `Summary` of the channels on which it has published. So the receiver
knows which channels have lost a message, and when, before it gets a later one.
"""

from __future__ import annotations

import math
import struct
from collections import OrderedDict
from collections.abc import Callable
from itertools import takewhile
from typing import Final, NamedTuple, final

import msgspec

from ringleader.limits import PUBSUB_CHANNEL_BYTES_MAX, PUBSUB_SUMMARY_CHANNELS_MAX
from ringleader.services.store.redis.links import HEAD, PREFIX, SUMMARY, Links, has_room, link_id

#: The number of the last message alone, which stands for a summary below the level `PRESENCE`.
_COUNT: Final = struct.Struct("<cQ")


class Summary(msgspec.Struct, array_like=True, frozen=True):
    """Has channels, each with the number and the age in milliseconds of its last message.

    The channel None stands for all channels that the sender no longer remembers.
    """

    channels: list[tuple[bytes | None, int, int]]


_DECODER: Final = msgspec.msgpack.Decoder(Summary)


class Loss(NamedTuple):
    """Says that a message of this time was lost on a channel, or for None on an unknown one."""

    channel: bytes | None
    at_s: float = math.inf


@final
class Broadcast:
    """Carries the published messages between this node and all others.

    Args:
        wake: has the bytes that were queued for other nodes sent soon.
        clock_s: a clock that never jumps.
        may_summarize: returns whether the feature level allows a `Summary`.
        on_message: gets the channel and the message that another node has published.
        on_losses: gets a sentence that says what has happened, and the losses.
    """

    def __init__(
        self,
        links: Links,
        wake: Callable[[], None],
        clock_s: Callable[[], float],
        may_summarize: Callable[[], bool],
        on_message: Callable[[bytes, bytes], None],
        on_losses: Callable[[str, list[Loss]], None],
    ) -> None:
        self._links, self._wake, self._clock_s = links, wake, clock_s
        self._may_summarize = may_summarize
        self._on_message, self._on_losses = on_message, on_losses
        self._count = 0
        #: The number and the time of the last message of each channel, the latest last. Then the
        #: same for the last channel that was forgotten.
        self._latest: OrderedDict[bytes | None, tuple[int, float]] = OrderedDict()
        self._forgotten = (0, 0.0)
        #: For each node: its link, and the number of the last message that it was told of there.
        self._link_ids: dict[str, tuple[int, int]] = {}
        self._told: dict[str, int] = {}
        #: The incarnation of each node, and the last number that it has sent.
        self._heard: dict[str, tuple[int, int]] = {}

    def send(self, channel: bytes, message: bytes) -> None:
        """Send a message to each node whose link has room."""
        links, number = self._links, self._count + 1
        if names := links.names:
            data = b"".join((HEAD.pack(PREFIX, number, len(channel)), channel, message))
            for name in names:
                if has_room(links, name) and self._catch_up(name) and links.send_data(name, data):
                    self._told[name] = number
            self._count = number
            self._latest[channel] = number, self._clock_s()
            self._latest.move_to_end(channel)
            if len(self._latest) > PUBSUB_SUMMARY_CHANNELS_MAX:
                self._forgotten = self._latest.popitem(last=False)[1]
            self._wake()

    def poll(self) -> None:
        """Tell each node of the messages that it may have missed. Call this periodically, and
        whenever a link has returned."""
        for name in filter(self._links.connected, self._links.names):
            if self._link_ids.get(name) != (link := link_id(self._links, name)):
                self._link_ids[name] = link
                self._told.pop(name, None)
            self._catch_up(name)

    def _catch_up(self, name: str) -> bool:
        """Tell a node of the messages that it was not sent. Return False if that was dropped."""
        if self._told.get(name) == self._count:
            return True
        data = _COUNT.pack(PREFIX, self._count)
        if self._may_summarize():
            told, now_s = self._told.get(name, 0), self._clock_s()
            recent = takewhile(lambda it: it[1][0] > told, reversed(self._latest.items()))
            channels = [
                (channel, number, int(1000 * (now_s - at_s)))
                for channel, (number, at_s) in (*recent, (None, self._forgotten))
                if number > told
            ]
            data = HEAD.pack(PREFIX, self._count, SUMMARY) + msgspec.msgpack.encode(
                Summary(channels)
            )
        if is_sent := self._links.send_data(name, data):
            self._told[name] = self._count
            self._wake()
        return is_sent

    def receive(self, name: str, data: bytes) -> None:
        """Handle another node's message, summary or count. Malformed data is ignored."""
        length = HEAD.unpack_from(data)[2] if len(data) >= HEAD.size else len(data)
        end, summary = HEAD.size + length, None
        is_message = length <= PUBSUB_CHANNEL_BYTES_MAX and end <= len(data)
        if length == SUMMARY:
            try:
                summary = _DECODER.decode(data[HEAD.size :])
            except (msgspec.DecodeError, RecursionError):
                return
        elif not is_message and len(data) != _COUNT.size:
            return
        number, incarnation = _COUNT.unpack_from(data)[1], self._links.incarnation(name)
        sender, heard = self._heard.get(name, (incarnation, 0))
        if sender != incarnation:
            heard = 0
        if number <= heard:
            return  # nothing is missing, or it was sent again after a switch of the connection
        self._heard[name] = incarnation, number
        if number != heard + is_message:
            losses = [Loss(None)]
            if summary is not None:
                now_s, channels = self._clock_s(), summary.channels
                losses = [Loss(it, now_s - ms / 1000) for it, last, ms in channels if last > heard]
            self._on_losses(f"messages from {name} were lost", losses)
        if is_message:
            self._on_message(data[HEAD.size : end], data[end:])
