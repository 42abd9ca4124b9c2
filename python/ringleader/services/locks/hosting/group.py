"""A cell on a `Replica`.  No I/O: the node and the simulator both use it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from ringleader.limits import BATCH_BYTES
from ringleader.runtime.groups.machine import ReplicaMachine
from ringleader.runtime.groups.replica import Replica
from ringleader.services.locks import commands as c
from ringleader.services.locks.cell import Cell
from ringleader.services.locks.group import CellSettings
from ringleader.services.locks.machine import CellStateMachine
from ringleader.services.locks.throttler import RequestThrottler


class CellMachine(CellStateMachine, ReplicaMachine):
    """The cell's machine as a `ReplicaMachine`.  The shard only carries its writes: the
    cell reads by itself, and nothing in it expires without a command."""

    @property
    def now(self) -> int:
        return self.tree.now

    @property
    def count(self) -> int:
        return len(self.tree.nodes)

    @property
    def size(self) -> int:
        return self.tree.size


def ignore(*_: object) -> None:
    """For all outcomes of the shard.  Results come through the log; what is lost is sent again."""


class CellGroup:
    """A `services.locks.group.ConsensusGroup`, and the `Cell` on it.

    Args:
        shard: its machine is a `CellMachine`.
        send: sends bytes to another node, which passes them to `receive`.
        wake: asks for a turn.
    """

    resolve = staticmethod(ignore)

    def __init__(
        self,
        settings: CellSettings,
        replica: Replica,
        send: Callable[[str, bytes], object],
        wake: Callable[[], None],
    ) -> None:
        assert isinstance(replica.machine, CellMachine)
        self.name = settings.name
        self.replica = replica
        self.wake = wake
        self.now_s = replica.clock.now_s
        self.time_ms = replica.time_ms
        self.when_current = replica.when_current
        self._send = send
        self._throttler = RequestThrottler(replica.machine, self._enqueue)
        self.cell = Cell(settings, replica.machine, self)

    def leadership(self) -> tuple[str | None, int]:
        leader = self.replica.leader
        return None if leader is None else str(leader), self.replica.term

    def propose(self, commands: Sequence[Any]) -> None:
        if self.replica.leads:
            self._throttler.release(self.replica.settled)
            self._throttler.add(commands)

    def admit(self) -> None:
        if self._throttler.waiting:
            if self.replica.leads:
                self._throttler.release(self.replica.settled)
            else:
                self._throttler.clear()

    def _enqueue(self, command: Any) -> int:
        return self.replica.enqueue(command, self)

    def send(self, node: str, message: c.Message) -> None:
        if node == self.name:
            self.cell.receive(node, message)
            return
        data = c.encode(message)
        if len(data) > BATCH_BYTES and isinstance(message, c.Forward):
            for command in message.commands:
                self._send(node, c.encode(c.Forward([command])))
        else:
            self._send(node, data)

    def receive(self, node: str, data: bytes | memoryview) -> None:
        """Bytes from another replica.

        Raises:
            FormatError: they are no message.
        """
        self.cell.receive(node, c.decode(c.MESSAGE, data))
        self.wake()
