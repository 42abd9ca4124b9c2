"""A task that awaits a call behaves as if it awaited a future of asyncio."""

import asyncio
import contextvars
import math
import time
from collections.abc import Callable
from typing import Any

import pytest

from ringleader.limits import OBJECT_PENDING_CALLS_MAX
from ringleader.replicated.loop_calls import loop_calls

uvloop = pytest.importorskip("uvloop")
LOOPS = pytest.mark.parametrize("factory", [asyncio.SelectorEventLoop, uvloop.new_event_loop])
NAME: contextvars.ContextVar[str] = contextvars.ContextVar("name")


class Held:
    """A channel that answers each call with its object's name, when the test says so."""

    now_s = staticmethod(time.monotonic)

    def __init__(self) -> None:
        self.calls: list[Any] = []
        self.cancelled: list[str] = []

    def submit(self, call: Any) -> None:
        if call.name == "interrupted":
            raise KeyboardInterrupt
        self.calls.append(call)

    def cancel(self, call: Any) -> None:
        self.cancelled.append(call.name)

    def answer(self) -> None:
        while self.calls:
            call = self.calls.pop(0)
            call.reply = call.name.encode()
            call.done(call)

    async def call(self, name: str) -> tuple[str, Any]:
        NAME.set(name)
        task, channel = asyncio.current_task(), self
        future = loop_calls().send(channel, None, name, b"", math.inf, 0)  # type: ignore[arg-type]
        await future
        assert asyncio.current_task() is task
        if name == "exits":
            raise SystemExit
        return NAME.get(), future.reply

    async def start(self, *names: str) -> list[asyncio.Task[Any]]:
        tasks = [asyncio.create_task(self.call(name)) for name in names]
        await asyncio.sleep(0)
        return tasks


@LOOPS
def test_each_task_resumes_in_its_own_context(factory: Callable[[], Any]) -> None:
    async def main() -> None:
        held = Held()
        tasks = await held.start("a", "b")
        await asyncio.to_thread(held.answer)
        assert await asyncio.gather(*tasks) == [("a", b"a"), ("b", b"b")]
        assert (held.cancelled, loop_calls().free) == ([], OBJECT_PENDING_CALLS_MAX)

    with asyncio.Runner(debug=True, loop_factory=factory) as runner:
        runner.run(main())


@LOOPS
def test_each_way_to_end_a_wait_cancels_the_call_once(factory: Callable[[], Any]) -> None:
    async def main() -> None:
        held = Held()
        early, late = await held.start("early", "late")
        early.cancel("why")
        early.cancel()
        held.answer()
        late.cancel()
        with pytest.raises(asyncio.CancelledError, match="why"):
            await early
        with pytest.raises(asyncio.CancelledError):
            await late
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await held.call("timed out")
        with pytest.raises(KeyboardInterrupt):
            await held.call("interrupted")
        closed = held.call("closed")
        closed.send(None)
        closed.close()
        held.answer()
        await asyncio.sleep(0.01)
        assert held.cancelled == ["early", "late", "timed out", "interrupted", "closed"]
        assert loop_calls().free == OBJECT_PENDING_CALLS_MAX

    with asyncio.Runner(debug=True, loop_factory=factory) as runner:
        runner.run(main())


@LOOPS
def test_a_task_that_stops_the_loop_leaves_the_others_their_results(
    factory: Callable[[], Any],
) -> None:
    held, loop = Held(), factory()
    try:
        exits, other = loop.run_until_complete(held.start("exits", "other"))
        held.answer()
        with pytest.raises(SystemExit):
            loop.run_forever()
        assert isinstance(exits.exception(), SystemExit)
        assert loop.run_until_complete(asyncio.wait_for(other, 0.4)) == ("other", b"other")
    finally:
        loop.close()
