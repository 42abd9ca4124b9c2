"""The replicas of a node propose together, and no command waits long for another shard."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from ringleader import limits
from ringleader.runtime.base.deadline import Deadline
from ringleader.runtime.groups.proposer import Proposer
from ringleader.runtime.groups.replica import Replica


class Shard:
    """Counts the calls that a `Proposer` makes. Its batches stay in flight."""

    may_wait = True
    is_busy = False

    def __init__(self) -> None:
        self.queued = self.inflight = self.flushes = self.sequence = self.wake_sequence = 0

    def flush(self, proposes: bool) -> bool:
        self.flushes += 1
        if proposes and self.queued:
            self.queued, self.inflight = 0, self.inflight + 1
        return bool(self.queued)


def write(proposer: Proposer, shard: Any) -> None:
    shard.queued += 1
    proposer.add(shard)
    proposer.flush()


def test_shards_wait_for_the_round_in_flight_and_then_propose_together() -> None:
    async def test() -> None:
        errors: list[Exception] = []
        proposer = Proposer(asyncio.get_running_loop(), lambda: 0.0, lambda: None, errors.append)
        first, second, third = Shard(), Shard(), Shard()
        for shard in (first, second, third):
            write(proposer, shard)
        assert [it.inflight for it in (first, second, third)] == [1, 0, 0]
        assert second.flushes == 1  # its reads have begun
        first.inflight = 0
        proposer.flush()
        assert [it.inflight for it in (first, second, third)] == [0, 1, 1]
        assert not errors

    asyncio.run(test())


def test_a_shard_without_a_quorum_delays_the_others_only_briefly() -> None:
    async def test() -> None:
        woken, overdue = asyncio.Event(), asyncio.Event()
        proposer = Proposer(asyncio.get_running_loop(), lambda: 0.0, woken.set, print, overdue.set)
        stuck, other = Shard(), Shard()
        write(proposer, stuck)
        write(proposer, other)
        woken.clear()
        assert not overdue.is_set()
        await asyncio.wait_for(woken.wait(), 5)
        assert overdue.is_set()
        proposer.flush()
        assert (stuck.inflight, other.inflight) == (1, 1)

    asyncio.run(test())


@pytest.mark.parametrize("callers", [1, 2])
def test_only_a_round_of_several_callers_needs_a_turn_at_its_end(callers: int) -> None:
    async def test() -> None:
        overdue: list[None] = []
        loop = asyncio.get_running_loop()
        proposer = Proposer(loop, lambda: 0.0, lambda: None, print, lambda: overdue.append(None))
        shard = Shard()
        shard.queued = callers - 1
        write(proposer, shard)
        assert any(proposer.queues) == (callers > 1)
        shard.inflight = 0
        await asyncio.sleep(5 * limits.SHARD_GATHER_S)
        assert not overdue
        write(proposer, shard)
        assert shard.inflight == 1

    asyncio.run(test())


def test_the_turns_of_a_long_script_do_not_grow() -> None:
    async def test() -> None:
        turns: list[int] = []
        proposer = Proposer(asyncio.get_running_loop(), lambda: 0.0, lambda: turns.append(1), print)
        shard: Any = Shard()
        shard.is_busy = True
        steps: list[None] = []
        shard.flush = lambda proposes: steps.append(proposer.add(shard))
        for _ in range(50):
            write(proposer, shard)
        assert len(steps) < 2 * 50
        await asyncio.sleep(0)
        assert turns == [1]

    asyncio.run(test())


def test_a_deadline_passes_once_and_only_where_it_was_last_set() -> None:
    async def test() -> None:
        calls: list[None] = []
        deadline = Deadline(asyncio.get_running_loop(), lambda: calls.append(None))
        for change in (deadline.clear, lambda: deadline.set(60)):
            deadline.set(0.002)
            change()
            await asyncio.sleep(0.01)
            assert not calls
        deadline.set(0.002)
        await asyncio.sleep(0.01)
        assert len(calls) == 1

    asyncio.run(test())


@pytest.mark.parametrize(
    ("commit", "held", "expected"),
    [
        (9, {"b": 9, "c": 9}, []),
        (9, {"b": 9, "c": 8}, ["c"]),
        (9, {"b": 8, "c": 9}, None),  # b would succeed the leader
        (4, {"b": 4, "c": 3}, None),  # nothing of this term is committed
    ],
)
def test_only_followers_that_do_not_succeed_the_leader_may_lag(
    commit: int, held: dict[str, int], expected: list[str] | None
) -> None:
    core = SimpleNamespace(
        commit=commit,
        term_start=5,
        config=SimpleNamespace(priorities={"a": 3, "b": 2, "c": 1}),
        progress={name: SimpleNamespace(held=lambda at=at: at) for name, at in held.items()},
    )
    stand_in: Any = SimpleNamespace(core=core)
    assert Replica.followers_not_needed(stand_in) == expected
