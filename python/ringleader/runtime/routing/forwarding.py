# cython: auto_pickle=False
"""Sends a node's commands to the nodes that execute them, in the order of each connection.

A command travels as a `PeerRequest`. After a node refuses a request, it refuses all later ones for
that shard, until the sender has seen the refusal and begins a new *epoch* of requests to that node.
So a command may follow an unanswered one of its connection only to the same node, in the same
epoch. `serving.py` is the other side.

A request carries its shard's generation, which rises with each split, in the upper bits of its
epoch. A node that routes by another generation refuses it.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from ringleader.runtime.groups.attachments import ATTACHED, Attachments
from ringleader.runtime.groups.interfaces import ReplicaClock
from ringleader.runtime.groups.replica import Args
from ringleader.runtime.groups.routing import Origin
from ringleader.runtime.peers.codec import PeerRequest, PeerResponse
from ringleader.runtime.routing.leader_cache import LeaderCache
from ringleader.runtime.routing.nearest import IN_FLIGHT
from ringleader.runtime.routing.pending import PendingCommand
from ringleader.runtime.routing.relay import NO_SHARD
from ringleader.runtime.routing.serving import GENERATION_SHIFT

#: The default in `Origin.remote`: no command for this shard is on another node.
_NONE_IN_FLIGHT: Final = (0, "", 0)
#: This value matches no epoch, so later commands wait for those in flight.
_BROKEN: Final = -1


class Forwarder:
    """Sends commands to other nodes, and tracks them until they are answered.

    Args:
        generations: the generation of each shard. Its owner changes the list in place.
        next_number: returns a number that it has not returned before.

    Attributes:
        in_flight: the commands that are not answered yet, by node and by order.
        read_ms_max: how long a leader may work on a read, which is not repeated meanwhile.
    """

    def __init__(
        self,
        leaders: LeaderCache,
        generations: list[int],
        attachments: Attachments,
        clock: ReplicaClock,
        next_number: Callable[[], int],
    ) -> None:
        self.in_flight: dict[str, dict[int, PendingCommand]] = {}
        self.read_ms_max = 0
        self._leaders, self._peers = leaders, leaders.peers
        self._generations = generations
        self._attachments = attachments
        self._clock = clock
        self._next_number = next_number
        #: The current epoch of requests, by node and shard. The first epoch is 0.
        self._epochs: dict[tuple[str, int], int] = {}

    def leader_for(self, origin: Origin, number: int) -> str | None:
        """Return the node to which a connection's next command for a shard can be forwarded now,
        or None if the command must wait."""
        leaders = self._leaders
        leader = leaders.leader_of(number)
        if leader is None or leader == leaders.name:
            return None
        in_flight, last_peer, epoch = origin.remote.get(number, _NONE_IN_FLIGHT)
        if in_flight and (last_peer != leader or epoch != self._epochs.get((leader, number), 0)):
            return None
        after, replica = origin.pending.get(number), leaders.local_replicas[number]
        if after and replica is not None and replica.has_unanswered(after):
            return None
        return leader if self._peers.carries(leader, number) else None

    def send(self, pending: PendingCommand, leader: str, args: Args) -> None:
        """Send the request for a command or a pipeline, with the arguments `args`, to `leader`."""
        origin, number = pending.origin, pending.number
        remote = origin.remote
        in_flight = remote.get(number, _NONE_IN_FLIGHT)[0]
        pending.epoch = self._epochs.get((leader, number), 0)
        remote[number] = in_flight + 1, leader, pending.epoch
        epoch = self._generations[number] << GENERATION_SHIFT | pending.epoch
        if args[-1] is ATTACHED:
            args = self._attachments.forwarded(args, leader, number, epoch)
        if not origin.number:
            origin.number = self._next_number()
        is_refusable = not in_flight and origin.is_refusable
        request = PeerRequest(
            0, number, "write", args, self._left_ms(pending), epoch, origin.number, is_refusable
        )
        request.has_reserve = origin.has_reserve
        if not pending.command.is_write:
            request.mode = "ordered" if in_flight else "read"
            if not in_flight:
                request.budget_ms += self.read_ms_max
        if not self._call(pending, leader, request):
            remote[number] = in_flight + 1, leader, _BROKEN  # until "unsent" is reported

    def send_stale(self, pending: PendingCommand, peer: str, args: Args) -> None:
        """Send the request for a READONLY read, with the arguments `args`, to a near replica."""
        remote, number = pending.origin.remote, pending.number
        remote[number] = remote.get(number, _NONE_IN_FLIGHT)[0] + 1, peer, IN_FLIGHT
        epoch = self._generations[number] << GENERATION_SHIFT
        request = PeerRequest(0, NO_SHARD, "read", args, self._left_ms(pending), epoch)
        request.connection = pending.origin.number = pending.origin.number or self._next_number()
        self._call(pending, peer, request)

    def _left_ms(self, pending: PendingCommand) -> int:
        return max(1, int((pending.deadline_s - self._clock.now_s()) * 1000))

    def _call(self, pending: PendingCommand, peer: str, request: PeerRequest) -> bool:
        """Begin another attempt of a command, and return whether its request was queued."""
        pending.peer = peer
        pending.attempt += 1
        if (commands := self.in_flight.get(peer)) is None:
            commands = self.in_flight[peer] = {}
        commands[pending.order] = pending
        answered = partial(pending.answered, pending.attempt)
        return self._peers.call(peer, request, answered, pending.number)

    def end_epoch(self, peer: str, number: int, epoch: int) -> None:
        """Let `peer` accept commands for a shard again, after it has refused one of this epoch."""
        if self._epochs.get((peer, number), 0) == epoch:
            self._epochs[peer, number] = epoch + 1

    def give_up_silent(self) -> None:
        """Treat the commands on silent nodes as lost, if their shard has a new leader."""
        for peer, commands in list(self.in_flight.items()):  # a retry may add a peer
            if commands and self._peers.silent(peer):
                for pending in list(commands.values()):
                    if self._leaders.leader_of(pending.number) not in (None, peer):
                        pending.answered(pending.attempt, PeerResponse(0, "lost"))
