"""Threads that call in a loop share log entries, and none waits long for the others."""

import asyncio
import math
from concurrent.futures import ThreadPoolExecutor

import pytest
from replicated.members import Counter
from support.waiting import until

from ringleader.replicated import replicate
from ringleader.services.objects.caller import Call, Request
from ringleader.services.objects.hosting import dispatcher
from ringleader.services.objects.schema import Schema


class Leaderless(dispatcher.Dispatcher):
    """Keeps all calls in its session."""

    def shard_of(self, name: str) -> int:
        return 0

    def can_send(self, shard: int) -> bool:
        return False

    def send(self, shard: int, request: Request) -> None:
        raise AssertionError("there is no leader")

    def wake(self) -> None:
        pass


def test_only_commands_wait_for_others_and_only_until_the_timer_ends() -> None:
    calls, methods = Leaderless(), Schema(Counter).newest.methods

    async def submit(*names: str) -> int:
        for name in names:
            calls.submit(Call(methods[name], "", b"", math.inf, dispatcher.release))
        await asyncio.sleep(0)
        return calls.sessions[0].pending

    async def main() -> None:
        loop = calls.loop = asyncio.get_running_loop()
        loop.time = lambda: 0.0
        assert [await submit("add"), await submit("add", "add"), await submit("add")] == [1, 3, 3]
        assert [await submit("value"), await submit("add")] == [5, 5]
        del loop.time
        await until(lambda: calls.sessions[0].pending == 6)

    asyncio.run(main())


def test_the_last_thread_to_resume_sends_the_next_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dispatcher, "OBJECT_GATHER_S", 3600)
    with replicate(Counter) as member, ThreadPoolExecutor(16) as pool:
        assert sorted(pool.map(member.get().add, [1] * 320)) == [*range(1, 321)]
