"""The status of each node, without long turns and without waiting for one that hangs.

`PATH` is `/status` as lines of JSON: the node, then its shards, a few on each line.  An older
release ignores the query, and its answer is such a first line that has all shards.
"""

from __future__ import annotations

import asyncio
import io
import time
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from itertools import islice
from typing import Any, Final, Generic, NamedTuple, TypeVar

import msgspec

from ringleader.node.console.interfaces import ConsoleHost
from ringleader.node.console.tasks import CachedResult, Steps, TaskRunner
from ringleader.runtime.config.cluster import NodeConfig
from ringleader.runtime.monitor.collect import fetch_page
from ringleader.runtime.monitor.health import LocalNodeStatus, LocksStatus, ShardStatus
from ringleader.runtime.monitor.state import ReplicaStates

T = TypeVar("T")

PATH: Final = "/status?lines"
SHARDS_PER_LINE: Final = 64
KEEP_S: Final = 0.2
#: How long the page waits for answers.  Later ones are shown the next time.
WAIT_S: Final = 0.5
#: An answer counts for so long after it was last needed, while the next is on its way.
FRESH_S: Final = 3.0
#: Latencies are of about this time, and rates are of no longer one.
WINDOW_S: Final = 10.0
LATE: Final = "no answer yet"


class StatusSample(LocalNodeStatus, total=False):
    """A status, the node's monotonic time of it, and `Metrics.write_counts`."""

    at_s: float
    write_counts: list[int]
    locks: LocksStatus | None  # inherited, but on Python 3.14 msgspec looks the name up here
    replica_states: ReplicaStates  # likewise


_SAMPLE = msgspec.json.Decoder(StatusSample)
_SHARDS = msgspec.json.Decoder(list[ShardStatus])


def status_lines(host: ConsoleHost) -> Steps[bytes]:
    """This node's page at `PATH`."""
    more = {"at_s": time.monotonic(), "write_counts": host.metrics.write_counts}
    found = [msgspec.json.encode({**host.own_status(), **more})]
    shards = host.shard_statuses()
    yield
    while some := list(islice(shards, SHARDS_PER_LINE)):
        found.append(msgspec.json.encode(some))
        yield
    return b"\n".join([*found, b""])


def parse_status(page: bytes, name: str) -> Steps[StatusSample | str]:
    """The status in a page at `PATH`, or what is wrong with it."""
    rest = io.BytesIO(page)
    try:
        sample = _SAMPLE.decode(rest.readline())
        shards = sample.setdefault("shards", [])
        for line in rest:
            yield
            shards += _SHARDS.decode(line)
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        return "its answer is damaged"
    if not all("id" in shard for shard in shards):
        return "its answer is damaged"
    return sample if sample.get("name") == name else f"{sample.get('name')!r} is at its address"


class Poller(Generic[T]):
    """Something that is asked again and again, one question at a time, and may be slow.  Its
    answer is a `T`, or words that say why there is none."""

    def __init__(self, runner: TaskRunner) -> None:
        self._runner = runner
        self._task: asyncio.Task[None] | None = None
        self._last: T | str = LATE
        self._needed_s = self._took_s = 0.0

    async def answer(self, question: Callable[[], Coroutine[Any, Any, T | str]]) -> T | str:
        """The new answer if it comes soon; else the last one, unless nobody has looked since."""
        wait_s = WAIT_S
        if time.monotonic() - self._needed_s > FRESH_S:
            # One that is always slow must not always be late, however seldom it is asked.
            self._last, wait_s = LATE, max(WAIT_S, 2 * self._took_s)
        elif isinstance(self._last, str):
            wait_s = WAIT_S / 10
        if self._task is None or self._task.done():
            self._task = self._runner.spawn(self._ask(question))
        await asyncio.wait([self._task], timeout=wait_s)
        self._needed_s = time.monotonic()
        if self._task.done():
            self._task.result()  # a bug must not pass for a late answer
        return self._last

    async def _ask(self, question: Callable[[], Coroutine[Any, Any, T | str]]) -> None:
        begun_s = time.monotonic()
        self._last = await question()
        self._took_s = 0.0 if isinstance(self._last, str) else time.monotonic() - begun_s


class Traffic(NamedTuple):
    """Commands per second, if known; and the recent writes by latency, as in `Latencies`."""

    rate: float | None = None
    write_counts: Sequence[int] = ()


class TrafficMeter:
    """Makes `Traffic` of one node's counters."""

    def __init__(self) -> None:
        self._started: float | None = None
        self._seen: deque[tuple[float, int, list[int]]] = deque(maxlen=64)

    def add(self, sample: StatusSample) -> None:
        seen, at_s = self._seen, sample.get("at_s", time.monotonic())
        commands = sample.get("clients", {}).get("commands")
        if not isinstance(commands, int):
            return
        if sample.get("started") != self._started or (seen and commands < seen[-1][1]):
            seen.clear()  # its counters began again
        self._started = sample.get("started")
        if not seen or at_s > seen[-1][0]:
            seen.append((at_s, commands, sample.get("write_counts", [])))
        while at_s - seen[0][0] > WINDOW_S:
            seen.popleft()

    def traffic(self) -> Traffic:
        if len(self._seen) < 2:
            return Traffic()
        (before_s, before, _), (at_s, commands, counts) = self._seen[-2], self._seen[-1]
        recent = [max(0, new - old) for new, old in zip(counts, self._seen[0][2], strict=False)]
        return Traffic((commands - before) / (at_s - before_s), recent)


class StatusCollector:
    """See the module docstring.  `own` is this node's page at `PATH`."""

    def __init__(self, host: ConsoleHost, runner: TaskRunner) -> None:
        self.own = CachedResult(runner, lambda: runner.run(status_lines(host)), KEEP_S)
        self.meters: dict[str, TrafficMeter] = {}
        self._name = host.name
        self._runner = runner
        self._sources: dict[str, Poller[StatusSample]] = {}

    async def answers(self, nodes: Sequence[NodeConfig]) -> dict[str, LocalNodeStatus | str]:
        """The status of each node, or the reason why there is none."""
        self._sources = {
            it.name: self._sources.get(it.name) or Poller(self._runner) for it in nodes
        }
        self.meters = {it.name: self.meters.get(it.name) or TrafficMeter() for it in nodes}
        asked = {}
        for node in nodes:
            question = partial(self._ask, node, self.meters[node.name])
            asked[node.name] = self._runner.spawn(self._sources[node.name].answer(question))
            await asyncio.sleep(0)  # one connection in each turn
        return {name: await task for name, task in asked.items()}

    async def _ask(self, node: NodeConfig, meter: TrafficMeter) -> StatusSample | str:
        page = await (self.own.get() if node.name == self._name else fetch_page(node, PATH))
        if isinstance(page, str):
            return page or "its answer is damaged"
        if not isinstance(sample := await self._runner.run(parse_status(page, node.name)), str):
            meter.add(sample)
        return sample
