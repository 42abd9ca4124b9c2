"""The clients of `ringleader demo`: they write to the store, and record what it acknowledged."""

from __future__ import annotations

import asyncio
import itertools
import threading
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from statistics import median
from typing import Any, TypeVar

from ringleader.cli.cluster.resp import Command, RespConnection, RespError, describe_error
from ringleader.errors import LocalClusterError
from ringleader.hashing import redis_slot

Address = tuple[str, int]
_T = TypeVar("_T")

WRITERS_PER_DC = 4
#: How long a client waits for a reply.
REPLY_SECONDS = 6.0
#: How long commands that are safe to repeat are tried again, and the pause after each failure.
RETRY_SECONDS = 20.0
PAUSE_SECONDS = 0.1
NO_CONNECTION = "no connection"


@dataclass(frozen=True)
class TimedWrite:
    """The record of one SET that a client of the demo sent, with its times and its outcome.

    Attributes:
        dc: the client's datacenter.
        begun, ended: seconds since the clients began.
        failure: the error, or "" if the write was acknowledged.
    """

    dc: str
    key: str
    begun: float
    ended: float
    failure: str

    @property
    def slot(self) -> int:
        """The Redis Cluster hash slot of the written key."""
        return redis_slot(self.key.encode())

    @property
    def value(self) -> bytes:
        """The value that the client wrote, which follows from the key and the datacenter."""
        return _value_of(self.key, self.dc)


def _value_of(key: str, dc: str) -> bytes:
    return f"{key} was written in {dc}".encode()


@dataclass
class Timeline:
    """The record of a demo: all writes, and the times at which a datacenter was killed, it
    restarted, and a new node joined.

    Times are seconds since the clients began.
    """

    writes: list[TimedWrite] = field(default_factory=list)
    killed: float = float("inf")
    restarted: float = float("inf")
    joined: float = float("inf")

    def acknowledged(self) -> list[TimedWrite]:
        """Return the writes that the store has acknowledged."""
        return [write for write in self.writes if not write.failure]

    def during_outage(self) -> list[TimedWrite]:
        """Return the acknowledged writes that began and ended while the datacenter was down."""
        return [
            w for w in self.acknowledged() if self.killed < w.begun and w.ended < self.restarted
        ]

    def pauses(self, shard_of_slot: Sequence[int]) -> dict[int, float]:
        """Return for each shard the seconds from the datacenter's kill to its next
        acknowledged write.
        """
        found: dict[int, float] = {}
        for write in self.during_outage():
            shard = shard_of_slot[write.slot]
            found[shard] = min(found.get(shard, float("inf")), write.ended - self.killed)
        return found


class Writers:
    """Clients in each datacenter that write one new key after another, in a thread of their own.

    They write from the start of a `with` block until its end.
    """

    def __init__(self, addresses: Mapping[str, Address]) -> None:
        self.timeline = Timeline()
        self._addresses = addresses
        self._numbers = itertools.count()
        self._begun = time.perf_counter()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._run()), daemon=True)

    def now(self) -> float:
        """Return the seconds since the clients began to write."""
        return time.perf_counter() - self._begun

    def __enter__(self) -> Writers:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    async def _run(self) -> None:
        await asyncio.gather(
            *(self._write(dc) for dc in self._addresses for _ in range(WRITERS_PER_DC))
        )

    async def _write(self, dc: str) -> None:
        """Run one client: write new keys through a node of this datacenter, and
        record each outcome.
        """
        connection: RespConnection | None = None
        while not self._stop.is_set():
            key, begun, failure = f"demo:{next(self._numbers)}", self.now(), ""
            try:
                async with asyncio.timeout(REPLY_SECONDS):
                    connection = connection or await RespConnection.open(*self._addresses[dc])
                    await connection.call(b"SET", key.encode(), _value_of(key, dc))
            except RespError as error:
                failure = str(error)
            except OSError:  # also a timeout
                failure = "no answer" if connection else NO_CONNECTION
                if connection:
                    connection.close()
                connection = None
            self.timeline.writes.append(TimedWrite(dc, key, begun, self.now(), failure))
            if failure:
                await asyncio.sleep(PAUSE_SECONDS)
        if connection:
            connection.close()


async def pipeline(address: Address, commands: list[Command]) -> list[Any]:
    """Send Redis commands to a node all at once, and return their replies.

    After any failure all commands are sent again, so they must be safe to repeat.

    Raises:
        LocalClusterError: one of them still fails after `RETRY_SECONDS`.
    """

    async def send(connection: RespConnection) -> list[Any]:
        replies = [await reply for reply in connection.send(commands)]
        for reply in replies:
            if isinstance(reply, Exception):
                raise RespError(str(reply))
        return replies

    return await _retried(address, send)


async def latency_ms(address: Address, keys: Sequence[bytes]) -> dict[str, float]:
    """Measure the median latency of a write, a linearizable read and a READONLY read at one node.

    Raises:
        LocalClusterError: a command still fails after `RETRY_SECONDS`.
    """

    async def measure(connection: RespConnection) -> dict[str, float]:
        write = await _median_ms(connection, keys, b"SET", b"x")
        read = await _median_ms(connection, keys, b"GET")
        await connection.call(b"READONLY")
        await _median_ms(connection, keys, b"GET")  # a replica first asks the leader for its lag
        local = await _median_ms(connection, keys, b"GET")
        return {"write": write, "linearizable_read": read, "readonly_read": local}

    return await _retried(address, measure)


async def write_latency_ms(address: Address, database: int, rounds: int) -> float:
    """Measure the median latency of `rounds` writes to a database at one node.

    Raises:
        LocalClusterError: a command still fails after `RETRY_SECONDS`.
    """

    async def measure(connection: RespConnection) -> float:
        await connection.call(b"SELECT", b"%d" % database)
        return await _median_ms(connection, [b"latency"] * rounds, b"SET", b"x")

    return await _retried(address, measure)


async def transaction_ms(address: Address, keys: Sequence[Sequence[bytes]]) -> float:
    """Write each group of keys in one transaction at one node, and return the median latency.

    Raises:
        LocalClusterError: a transaction still fails after `RETRY_SECONDS`.
    """

    async def measure(connection: RespConnection) -> float:
        seconds = []
        for group in keys:
            begun = time.perf_counter()
            writes = [(b"SET", key, b"x") for key in group]
            *_, reply = await asyncio.gather(*connection.send([(b"MULTI",), *writes, (b"EXEC",)]))
            if reply != [b"OK"] * len(group):
                raise RespError(str(reply))
            seconds.append(time.perf_counter() - begun)
        return median(seconds) * 1e3

    return await _retried(address, measure)


async def _median_ms(
    connection: RespConnection, keys: Sequence[bytes], name: bytes, *value: bytes
) -> float:
    """Send a command for each key in turn, and return the median of their latencies."""
    seconds = []
    for key in keys:
        begun = time.perf_counter()
        await connection.call(name, key, *value)
        seconds.append(time.perf_counter() - begun)
    return median(seconds) * 1e3


async def _retried(address: Address, work: Callable[[RespConnection], Awaitable[_T]]) -> _T:
    """Call `work` with a new connection until it succeeds, because leaders may
    change at any time.
    """
    deadline = time.perf_counter() + RETRY_SECONDS
    while True:
        try:
            async with asyncio.timeout(RETRY_SECONDS):
                with closing(await RespConnection.open(*address)) as connection:
                    return await work(connection)
        except (OSError, RespError) as error:
            if time.perf_counter() > deadline:
                raise LocalClusterError(
                    f"the store does not answer: {describe_error(error)}"
                ) from error
        await asyncio.sleep(PAUSE_SECONDS)
