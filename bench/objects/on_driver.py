"""A process as in `bench.objects.member`, whose counter is a state machine on `AsyncDriver`.

Its transport is that of examples/durable_counter.py: TCP without TLS, and a length for each frame.
"""

import asyncio
import threading
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from time import perf_counter

from bench.objects.member import Library, PySyncObj, serve
from ringleader.consensus import Entries, Raft, aio, load_core
from ringleader.consensus.message import Message
from ringleader.consensus.raft import wire
from ringleader.consensus.ready import SnapshotSource
from ringleader.storage.directory import Directory
from ringleader.storage.record import LogIdentity
from ringleader.storage.wal import GroupStorage


class Counter:
    total = 0

    def apply(self, entries: Entries) -> list[int]:
        results = []
        for _, command in entries:
            self.total += int(command)
            results.append(self.total)
        return results

    def snapshot(self) -> bytes:
        return b"%d" % self.total

    def restore(self, source: SnapshotSource) -> None:
        self.total = int(source.read(0, source.total_bytes))


class Links:
    def __init__(self) -> None:
        self.writers: dict[object, asyncio.StreamWriter] = {}

    def send(self, messages: Sequence[Message]) -> None:
        for message in messages:
            if writer := self.writers.get(message.to):
                data = wire.encode(message)
                writer.write(len(data).to_bytes(4) + data)

    async def connect(self, other: int, port: int) -> None:
        while other not in self.writers:
            with suppress(OSError):
                self.writers[other] = (await asyncio.open_connection("127.0.0.1", port))[1]
            await asyncio.sleep(0.05)


class OnDriver(Library):
    """Runs the driver and its callers on one event loop, in a thread of its own."""

    errors = ()

    def start(self, me: int, ports: list[int], secret: str) -> None:
        self.loop, self.counter = asyncio.new_event_loop(), Counter()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()
        self._run(self._start(me + 1, dict(enumerate(ports, 1))))
        self.add = lambda number: self._run(self._add(number))

    def _run[Result](self, call: Coroutine[None, None, Result]) -> Result:
        return asyncio.run_coroutine_threadsafe(call, self.loop).result()

    async def _start(self, me: int, ports: dict[int, int]) -> None:
        storage, links = GroupStorage(Directory(self.directory), LogIdentity("bench", me)), Links()
        core = load_core(Raft, me, [*ports], storage, seed=me)
        self.driver = aio.AsyncDriver(core, storage, links, self.counter)
        self.server = await asyncio.start_server(self._listen, "127.0.0.1", ports.pop(me))
        self.running = asyncio.gather(self.driver.run(), *map(links.connect, ports, ports.values()))

    async def _listen(self, reader: asyncio.StreamReader, _: asyncio.StreamWriter) -> None:
        with suppress(EOFError, OSError):
            while True:
                size = int.from_bytes(await reader.readexactly(4))
                self.driver.receive(wire.decode(await reader.readexactly(size)))

    async def _add(self, number: int) -> int:
        outcome = await aio.propose(self.driver, [b"%d" % number])
        assert outcome.kind == "applied", outcome
        return int(outcome.results[0])

    def role(self) -> str:
        core = self.driver.core
        return "" if core.leader is None else "leader" if core.leader == core.id else "follower"

    def total(self) -> int:
        return self.counter.total

    def pending(self, count: int, seconds: float) -> float:
        """Propose from `count` coroutines."""
        results, begun_s = self.results, perf_counter()

        async def calls() -> None:
            results.append(await self._add(1))
            while perf_counter() < begun_s + seconds:
                results.append(await self._add(1))

        async def tasks() -> None:
            await asyncio.gather(*(calls() for _ in range(count)))

        self._run(tasks())
        return len(results) / (perf_counter() - begun_s)


if __name__ == "__main__":
    serve({"ringleader": OnDriver}, PySyncObj)
