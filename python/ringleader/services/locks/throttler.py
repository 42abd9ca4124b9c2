"""Lets commands into the log no faster than short turns can apply them.

A replica applies all that is committed in one turn.  So the leader keeps the work in flight within
`CELL_INFLIGHT_OPERATIONS`, or to one command.  Connections that have to wait take turns.

A node repeats an unanswered `Attach` or `Open`.  The copy is dropped while the first is in flight.
Otherwise clients that reconnect because the log is slow would make it slower still.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable

from ringleader.limits import CELL_INFLIGHT_OPERATIONS, SHARD_QUEUE_COMMANDS_MAX
from ringleader.services.locks import commands as c
from ringleader.services.locks.machine import CellStateMachine


class RequestThrottler:
    """`enqueue` queues a command for the log, and returns its number there, or 0 if it is full."""

    def __init__(self, machine: CellStateMachine, enqueue: Callable[[c.Command], int]) -> None:
        self._machine = machine
        self._enqueue = enqueue
        #: The number and the operations of each command in flight, and its item of `_connects`.
        self._in_flight: deque[tuple[int, int, bytes]] = deque()
        self._operations = 0
        #: Each `Open` and `Attach` in flight, encoded.
        self._connects: set[bytes] = set()
        #: The writes of each attachment, and each other kind of command, wait in a line.
        self._queues: dict[object, deque[c.Command]] = {}
        self._order: deque[object] = deque()
        self.waiting = 0

    def add(self, commands: Iterable[c.Command]) -> None:
        for command in commands:
            if self.waiting or not self._admit(command):
                self._defer(command)

    def release(self, settled: int) -> None:
        """All commands up to this number have their outcome: let others in."""
        in_flight, order = self._in_flight, self._order
        while in_flight and in_flight[0][0] <= settled:
            _, operations, connect = in_flight.popleft()
            self._operations -= operations
            self._connects.discard(connect)
        while order and self._admit((queue := self._queues[order[0]])[0]):
            queue.popleft()
            self.waiting -= 1
            if queue:
                order.rotate(-1)
            else:
                del self._queues[order.popleft()]

    def clear(self) -> None:
        """Drop what waits.  Its senders repeat it for the next leader."""
        self._queues.clear()
        self._order.clear()
        self.waiting = 0

    def _defer(self, command: c.Command) -> None:
        if self.waiting < SHARD_QUEUE_COMMANDS_MAX:
            key = command.attachment if type(command) is c.Write else type(command)
            if key not in self._queues:
                self._queues[key] = deque()
                self._order.append(key)
            self._queues[key].append(command)
            self.waiting += 1

    def _admit(self, command: c.Command) -> bool:
        connect = c.encode(command) if type(command) in (c.Open, c.Attach) else b""
        if connect in self._connects:
            return True
        operations = self._weigh(command)
        if self._in_flight and self._operations + operations > CELL_INFLIGHT_OPERATIONS:
            return False
        self._operations += operations
        number = self._enqueue(command)
        self._in_flight.append((number, operations, connect))
        if connect and number:
            self._connects.add(connect)
        return True

    def _weigh(self, command: c.Command) -> int:
        if type(command) is c.Write:
            if type(command.operation) is c.Multi:
                return 1 + len(command.operation.parts)
            if type(command.operation) is not c.Close:
                return 1
        elif type(command) is not c.Expire:
            return 1
        session = self._machine.attached.get(command.attachment)
        return 1 + len(self._machine.tree.ephemerals.get(session.id, ())) if session else 1
