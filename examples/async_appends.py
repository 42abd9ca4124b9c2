"""Appends to a `DurableLog` from many coroutines, which share one thread and each sync.

python examples/async_appends.py
"""

import asyncio
import tempfile

from ringleader.storage import DurableLog


class Appender:
    """Writes all appends that wait with one call of `DurableLog.append`, which succeeds or fails
    as a whole. Await `drain` before you close the log."""

    def __init__(self, log: DurableLog) -> None:
        self._log = log
        self._waiting: list[tuple[bytes, asyncio.Future[int]]] = []
        self._writing: asyncio.Task[None] | None = None

    async def append(self, payload: bytes) -> int:
        """Return the entry's index once it is durable. A cancelled call may still append it."""
        future = asyncio.get_running_loop().create_future()
        self._waiting.append((bytes(memoryview(payload)), future))  # bad input fails only this call
        if self._writing is None or self._writing.done():
            self._writing = asyncio.create_task(self._write())
        index: int = await future
        return index

    async def drain(self) -> None:
        """Wait until all appends have ended, including those whose calls were cancelled."""
        if self._writing is not None:
            await asyncio.shield(self._writing)

    async def _write(self) -> None:
        while self._waiting:
            batch, self._waiting = self._waiting, []
            try:
                first = await asyncio.to_thread(self._log.append, 1, [it for it, _ in batch])
            except Exception as error:
                for _, future in batch:
                    if not future.done():
                        future.set_exception(error)
            else:
                for index, (_, future) in enumerate(batch, first):
                    if not future.done():
                        future.set_result(index)


async def main(folder: str) -> None:
    with DurableLog(folder) as log:
        appender = Appender(log)
        indices = await asyncio.gather(*(appender.append(b"order %d" % n) for n in range(500)))
        await appender.drain()
        print(f"{len(log)} entries are durable, and order 7 is entry {indices[7]}")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(main(temporary))
