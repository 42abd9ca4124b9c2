"""A node accepts freely unless new clients wait for their turns, and only that is an overload."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from ringleader.services.store.redis.turn_queue import TurnQueue


class Client:
    """Sends a little, or else a batch job that always has more."""

    def __init__(self, queue: TurnQueue, size: int, is_endless: bool = False) -> None:
        self._queue, self._is_endless = queue, is_endless
        self._session: Any = SimpleNamespace(is_authenticated=True, buffered_bytes=size)
        queue.add(self, self._session, True)

    def resume_in_turn(self) -> None:
        if self._is_endless:
            self._queue.add(self, self._session, False)


class Node:
    """Serves ten clients in each turn of 20 ms."""

    def __init__(self) -> None:
        self.now_s, self._left = 0.0, 0
        self._due: list[Callable[[], None]] = []
        turn: Any = self
        self.queue = TurnQueue(turn, self._due.append, lambda: self.now_s)

    def begin(self, is_unauthenticated: bool, is_late: bool, is_due: bool) -> bool:
        self._left -= 1
        return is_due or self._left >= 0

    def run(self, turns: int, arrivals: int, size: int) -> int:
        """Let so many clients connect in each turn, and return how many were accepted."""
        waiting = 0
        for _ in range(turns):
            self.now_s, self._left, waiting = self.now_s + 0.02, 10, waiting + arrivals
            while waiting:
                Client(self.queue, size)
                waiting -= 1
                if not self.queue.has_room():
                    break
            if self._due:
                self._due.pop()()
        return turns * arrivals - waiting


def test_a_batch_job_keeps_nobody_out() -> None:
    node = Node()
    for _ in range(500):  # each of them waits for a second
        Client(node.queue, 100_000, is_endless=True)
    node.run(50, 0, 0)
    assert node.run(500, 6, 100) == 3000


def test_more_new_clients_than_it_can_serve_wait_to_be_accepted() -> None:
    node = Node()
    assert 2000 <= node.run(200, 25, 100) < 2100
    node.run(10, 0, 0)
    assert node.run(100, 5, 100) == 500
