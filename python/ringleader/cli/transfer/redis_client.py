"""A connection to one side of a transfer, which repeats a pipeline until an outage has ended."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from typing import Any, Final

from hiredis import ReplyError

from ringleader.cli.cluster import resp
from ringleader.cli.cluster.resp import Command, RespConnection, RespError, packed
from ringleader.cli.transfer.endpoints import Endpoint
from ringleader.errors import RefusedError, UnreachableError
from ringleader.limits import TRANSFER_OUTAGE_SECONDS, TRANSFER_SILENCE_SECONDS

#: Errors after which a repetition may succeed, and errors that all further keys would get too.
_PASSING: Final = frozenset(
    ("BUSY", "CLUSTERDOWN", "LOADING", "MASTERDOWN", "TRYAGAIN", "UNCERTAIN")
)
_FATAL: Final = frozenset(("DENIED", "MISCONF", "MOVED", "NOAUTH", "NOREPLICAS", "OOM", "READONLY"))
_RETRY_SECONDS: Final = 0.25


def for_each(words: Command, keys: Sequence[bytes]) -> bytes:
    """Encode one command for each key, which follows `words`."""
    head = b"*%d" % (len(words) + 1) + packed(words).removeprefix(b"*%d" % len(words))
    return head.join([b"", *[b"$%d\r\n%b\r\n" % (len(key), key) for key in keys]])


def has_error(replies: Sequence[Any]) -> bool:
    """Return whether any of these replies is an error."""
    return ReplyError in set(map(type, replies))


class Client:
    """Sends pipelines to a database of Redis, Valkey or ringleader.

    Several tasks may do so at once. They share one connection, so the server answers one pipeline
    after the other, and works on the next while the client handles those replies.

    Attributes:
        name: "the source" or "the target", with its address.
        has_expire_time, has_field_expiries: whether the server knows PEXPIRETIME, and HPTTL.
    """

    def __init__(self, side: str, endpoint: Endpoint) -> None:
        self.name = f"the {side} at {endpoint}"
        self.has_expire_time = self.has_field_expiries = False
        self._endpoint, self._turn = endpoint, 0
        self._tls = resp.tls(endpoint.ca)
        self._connection: RespConnection | None = None
        self._connecting = asyncio.Lock()
        self._database = 0

    async def open(self) -> None:
        """Connect to any of the hosts, without waiting for the end of an outage.

        Raises:
            UnreachableError: none of them answers.
            RefusedError: the server does not let this user in, or lists no keys on this port.
        """
        for left in reversed(range(len(self._endpoint.hosts))):
            try:
                probes = [(b"PEXPIRETIME",), (b"HPTTL",), (b"PING",), (b"HELLO",)]
                _, replies = await self._exchange(b"".join(map(packed, probes)), len(probes))
                break
            except OSError as error:
                if not left:
                    raise UnreachableError(
                        f"{self.name} cannot be reached: {resp.describe_error(error)}"
                    ) from error
        known = ["wrong number of arguments" in str(reply) for reply in replies[:2]]
        self.has_expire_time, self.has_field_expiries = known
        self._passing_error(replies)
        if isinstance(hello := replies[-1], list) and b"ringleader" in hello:
            await self._refuse_second_port()
        if len(self._endpoint.hosts) > 1:
            await self._prefer_leader()

    async def _refuse_second_port(self) -> None:
        """Refuse the port on which a node seems empty. Only there does SCAN ignore an invalid
        option. That also tells the port of released nodes, and needs no further right."""
        if not has_error(await self.run([(b"SCAN", b"0", b"COUNT", b"0")])):
            raise RefusedError(
                f"{self.name} is a node's second_port, which lists no keys: give its normal port"
            )

    async def _prefer_leader(self) -> None:
        """Change to the leader of the first shard if it is among the hosts. It forwards least."""
        hosts = self._endpoint.hosts
        match (await self.run([(b"CLUSTER", b"SLOTS")]))[0]:
            case [[0, _, [bytes(host), port, *_], *_], *_] if (host.decode(), port) in hosts:
                self.close()
                self._turn = hosts.index((host.decode(), port))

    def close(self) -> None:
        """Close the connection. The next pipeline opens one to the next host."""
        if self._connection is not None:
            self._connection.close()
        self._connection, self._turn = None, self._turn + 1

    async def select(self, database: int) -> bool:
        """Change to a database, and return whether the server has it."""
        if database != self._database:
            (reply,) = await self.run([(b"SELECT", b"%d" % database)])
            if isinstance(reply, ReplyError):
                return False
            self._database = database
        return True

    async def call(self, *command: bytes) -> Any:
        """Return the reply to one command, or raise `RefusedError` if that is an error."""
        (reply,) = await self.run([command])
        if isinstance(reply, ReplyError):
            raise RefusedError(f"{self.name} refuses {command[0].decode()}: {reply}")
        return reply

    async def run(self, commands: Sequence[Command]) -> list[Any]:
        """Encode commands, and `ask` them."""
        return await self.ask(b"".join(map(packed, commands)), len(commands))

    async def ask(self, data: bytes, count: int) -> list[Any]:
        """Send `count` encoded commands, and return their replies. Errors that concern only one
        command are among those. The pipeline must be safe to repeat as a whole.

        Raises:
            UnreachableError: an outage has lasted too long.
            RefusedError: the server is full or read-only, or no longer lets this user in.
        """
        until_s = None
        while count:
            try:
                connection, replies = await self._exchange(data, count)
                if not (trouble := self._passing_error(replies)):
                    return replies
                self._drop(connection)
            except OSError as error:
                trouble = resp.describe_error(error)
            until_s = until_s or time.monotonic() + TRANSFER_OUTAGE_SECONDS
            if time.monotonic() > until_s:
                raise UnreachableError(f"{self.name} keeps failing: {trouble}")
            await asyncio.sleep(_RETRY_SECONDS)
        return []

    def _passing_error(self, replies: list[Any]) -> str:
        """Return an error that calls for a repetition, or "". Raise one that ends the transfer."""
        for reply in replies if has_error(replies) else ():
            if isinstance(reply, ReplyError):
                if (code := str(reply).partition(" ")[0]) in _FATAL:
                    raise RefusedError(f"{self.name} answers: {reply}")
                if code in _PASSING:
                    return str(reply)
        return ""

    async def _exchange(self, data: bytes, count: int) -> tuple[RespConnection, list[Any]]:
        """Send a pipeline once. Return the connection that was used, and the replies."""
        async with self._connecting:
            connection = self._connection or await self._connect()
        try:
            return connection, await connection.pipeline(data, count, TRANSFER_SILENCE_SECONDS)
        except OSError:
            self._drop(connection)
            raise

    def _drop(self, connection: RespConnection) -> None:
        """Close a connection that has failed, unless another task has replaced it already."""
        if connection is self._connection:
            self.close()

    async def _connect(self) -> RespConnection:
        endpoint = self._endpoint
        host, port = endpoint.hosts[self._turn % len(endpoint.hosts)]
        try:
            async with asyncio.timeout(TRANSFER_SILENCE_SECONDS):
                self._connection = connection = await RespConnection.open(
                    host, port, user=endpoint.user, password=endpoint.password, tls=self._tls
                )
                if self._database:
                    await connection.call(b"SELECT", b"%d" % self._database)
        except (OSError, RespError) as error:
            self.close()
            if isinstance(error, RespError):
                raise RefusedError(f"{self.name} answers: {error}") from error
            raise
        return connection
