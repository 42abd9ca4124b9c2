"""Copies the keys of one Redis server to another, and verifies the copy. Either may be ringleader.

One scan of the source copies, and a second scan compares. Only the second reports problems, so a
key is listed whatever kept it from arriving, also if the source has changed meanwhile.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing
from typing import Final, NamedTuple

from hiredis import ReplyError

from ringleader.cli.transfer import redis_values
from ringleader.cli.transfer.endpoints import Endpoint
from ringleader.cli.transfer.job import DIFFERENT, MISSING, ONLY_IN_TARGET, Job, Problem, shown
from ringleader.cli.transfer.redis_client import Client, for_each, has_error
from ringleader.cli.transfer.redis_values import NEVER, Records, Unreadable, read, writing
from ringleader.errors import RefusedError
from ringleader.limits import (
    TRANSFER_BATCH_BYTES,
    TRANSFER_BATCH_KEYS,
    TRANSFER_BATCHES,
    TRANSFER_CLOCK_MS_MAX,
)

_DATABASES: Final = range(16)
#: The size that is assumed for a key if the server does not tell.
_UNKNOWN_BYTES: Final = TRANSFER_BATCH_BYTES // 64


class _Sides(NamedTuple):
    source: Client
    target: Client


async def transfer(source: Endpoint, target: Endpoint, job: Job) -> None:
    """Do a job, and record its results in it."""
    sides = _Sides(Client("source", source), Client("target", target))
    with closing(sides.source), closing(sides.target):
        for client in sides:
            await client.open()
        for numbers in await _plan(sides, source.database, target.database, job):
            for client, number in zip(sides, numbers, strict=True):
                if not await client.select(number):
                    raise RefusedError(f"{client.name} has no database {number}")
            is_empty = not await sides.target.call(b"DBSIZE")
            await _Database(sides, numbers[0], job, is_empty).transfer()


async def _plan(
    sides: _Sides, source: int | None, target: int | None, job: Job
) -> list[tuple[int, int]]:
    """Check both sides, and return the numbers on both sides of each database that has keys."""
    infos = [await _info(client) for client in sides]
    for client, info in zip(sides, infos, strict=True):
        if "cluster_enabled:1" in info and "server_name:ringleader" not in info:
            raise RefusedError(f"{client.name} is part of a Redis Cluster, which is not supported")
    named = [number for number in (source, target) if number is not None]
    used = {*map(int, re.findall(r"^db([0-9]+):", infos[0], re.MULTILINE))}
    pairs = [(named[0], named[-1])] if named else [(n, n) for n in sorted({*_DATABASES, *used})]
    sizes = {}
    for pair in pairs:
        counts = [await _size(client, number) for client, number in zip(sides, pair, strict=True)]
        if named and None in counts:
            side = counts.index(None)
            raise RefusedError(f"{sides[side].name} has no database {pair[side]}")
        if None not in counts and any(counts):
            sizes[pair] = counts
        elif counts[0]:
            reason = f"the target has no such database, so {counts[0]:,} keys are not copied"
            job.problems.append(Problem(pair[0], "*", reason))
        elif counts[0] is None and pair[0] in used:
            job.problems.append(Problem(pair[0], "*", "the source refuses to select it"))
    if not (named or infos[0]):
        job.warnings.append(
            "The source refuses INFO, so databases above 15, and those that its user may not "
            "select, are neither copied nor listed."
        )
    if re.search(r"^number_of_libraries:[1-9]", infos[0], re.MULTILINE):
        job.warnings.append("The source has functions (FUNCTION LIST), which are not copied.")
    await _compare_clocks(sides, job)
    full = [f"database {pair[1]} has {it[1]:,} keys" for pair, it in sizes.items() if it[1]]
    job.begin(not any(counts[0] for counts in sizes.values()), ", ".join(full))
    return [*sizes]


async def _info(client: Client) -> str:
    """Return the reply to INFO, or "" if the user may not run it, as after `-@dangerous`."""
    (reply,) = await client.run([(b"INFO",)])
    return reply.decode(errors="replace") if isinstance(reply, bytes) else ""


async def _size(client: Client, database: int) -> int | None:
    """Return the number of keys in a database, or None if it cannot be selected."""
    return int(await client.call(b"DBSIZE")) if await client.select(database) else None


async def _compare_clocks(sides: _Sides, job: Job) -> None:
    """Expiries are copied as points in time, so warn if the servers disagree on the time."""
    times = [(await client.run([(b"TIME",)]))[0] for client in sides]
    if not has_error(times):
        source_ms, target_ms = map(redis_values.milliseconds, times)
        if abs(ahead_ms := target_ms - source_ms) > TRANSFER_CLOCK_MS_MAX:
            job.warnings.append(
                f"The clocks differ, so keys expire {abs(ahead_ms) / 1000:,.0f} s "
                f"{'earlier' if ahead_ms > 0 else 'later'} in the target."
            )


class _Database:
    """The transfer of the database that both sides have selected.

    A target that was empty is not read before it is written. It may not exist yet, and ringleader
    then asks its coordinator for each read.
    """

    def __init__(self, sides: _Sides, number: int, job: Job, was_empty: bool) -> None:
        self._source, self._target = self._sides = sides
        self._number, self._job, self._was_empty = number, job, was_empty
        #: The error that the target gave for each key that it did not take.
        self._refused: dict[bytes, str] = {}
        self._problems: dict[bytes, str] = {}
        #: The keys that were written with an expiry, or None if the target had keys before.
        self._expiring: set[bytes] | None = set() if was_empty else None
        #: Whether a key with an expiry was compared.
        self._has_expiries = False
        #: An expiry that is computed from a time to live is not exact.
        is_exact = all(client.has_expire_time for client in sides)
        self._slack_ms = 0 if is_exact else TRANSFER_CLOCK_MS_MAX

    async def transfer(self) -> None:
        """Delete, copy and verify, as far as the job asks for that."""
        job, before = self._job, self._job.verified
        try:
            if job.deletes:  # first, because that makes room
                await self._scan("deleting", self._delete, of_target=True)
            if not job.only_checks:
                await self._scan("copying", self._copy)
            await self._scan("verifying", self._verify)
            if {*await self._counts()} != {job.verified - before}:
                await self._scan("looking for other keys", self._list_others, of_target=True)
                await self._compare_counts()
        finally:
            found = sorted(self._problems.items())
            job.problems += (Problem(self._number, shown(key), reason) for key, reason in found)

    async def _counts(self) -> list[int]:
        return [await client.call(b"DBSIZE") for client in self._sides]

    async def _compare_counts(self) -> None:
        """Record a problem if the numbers of keys differ, and no other problem explains that.

        A server counts an expired key until it frees it. So if keys expire, the numbers prove
        nothing, and only a key that is found to be missing is a problem.
        """
        source, target = await self._counts()
        if self._problems or source == target:
            return
        await self._scan("looking for missing keys", self._list_missing)
        if not (self._problems or self._expiring or self._has_expiries):
            reason = f"the source has {source:,} keys, and the target has {target:,}"
            self._job.problems.append(Problem(self._number, "*", reason))

    async def _scan(
        self,
        step: str,
        work: Callable[[list[bytes]], Awaitable[None]],
        *,
        of_target: bool = False,
    ) -> None:
        """Scan one side, and give each page of keys to `work`, several pages at once."""
        client = self._target if of_target else self._source
        total = await client.call(b"DBSIZE")
        cursor, is_over, done, turn = b"0", False, 0, asyncio.Lock()

        async def serve() -> None:
            nonlocal cursor, is_over, done
            while True:
                async with turn:
                    if is_over:
                        return
                    command = b"SCAN", cursor, b"COUNT", b"%d" % TRANSFER_BATCH_KEYS
                    cursor, keys = await client.call(*command)
                    is_over = cursor == b"0"
                if keys:
                    await work([*dict.fromkeys(keys)])
                done += len(keys)
                self._job.show(done, total, f"database {self._number}: {step}, {done:,} keys")

        tasks = [asyncio.create_task(serve()) for _ in range(TRANSFER_BATCHES)]
        try:
            await asyncio.gather(*tasks)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    # --- copying --------------------------------------------------------------------------------

    async def _copy(self, keys: list[bytes]) -> None:
        for batch in await _batches(self._source, keys):
            records = await read(self._source, batch)
            if not self._was_empty:
                found = await read(self._target, batch)
                records = {key: records[key] for key in self._differences(records, found)}
            await self._write(records)

    async def _write(self, records: Records) -> None:
        """Write keys. One that the target refuses in part is deleted."""
        if self._expiring is not None:
            self._expiring.update([key for key, it in records.items() if it[1] != NEVER])
        commands, owners = writing(records)
        replies = await self._target.ask(b"".join(commands), len(commands))
        refused: dict[bytes, str] = {}
        for key, reply in zip(owners, replies, strict=True) if has_error(replies) else ():
            if isinstance(reply, ReplyError):
                refused.setdefault(key, f"{self._target.name} answers: {reply}")
        await self._target.run([(b"DEL", key) for key in refused])
        self._refused |= refused
        self._job.copied += len(set(owners)) - len(refused)

    # --- comparing ------------------------------------------------------------------------------

    async def _verify(self, keys: list[bytes]) -> None:
        for batch in await _batches(self._source, keys):
            if differences := await self._compare(batch):
                # Look again, because a key may have expired between the two reads.
                for key, reason in (await self._compare([*differences])).items():
                    self._problems[key] = self._refused.get(key, reason)

    async def _compare(self, keys: list[bytes]) -> dict[bytes, str]:
        wanted = await read(self._source, keys)
        self._has_expiries = self._has_expiries or any(it[1] != NEVER for it in wanted.values())
        lasting = []
        if (expiring := self._expiring) is not None:  # no other key can have got an expiry
            lasting = [key for key in keys if key not in expiring]
            keys = [key for key in keys if key in expiring]
        is_empty = self._was_empty and self._job.only_checks
        found = {} if is_empty else await read(self._target, keys, lasting)
        differences = self._differences(wanted, found)
        self._job.verified += len(wanted) - len(differences)
        return differences

    def _differences(self, wanted: Records, found: Records) -> dict[bytes, str]:
        """Return how the target differs, for each key of the source in which it does."""
        differences = {}
        for key, (value, expiry) in wanted.items() if wanted != found else ():
            other, other_expiry = found.get(key, (None, NEVER))
            if isinstance(value, Unreadable):
                differences[key] = value.reason
            elif isinstance(other, Unreadable):
                differences[key] = other.reason
            elif value != other:
                differences[key] = MISSING if other is None else DIFFERENT
            elif abs(expiry - other_expiry) > self._slack_ms:
                differences[key] = "its expiry differs"
        return differences

    # --- keys that only one side has ------------------------------------------------------------

    async def _delete(self, keys: list[bytes]) -> None:
        others = await _by_existence(self._source, keys, 0)
        replies = await self._target.run([(b"DEL", key) for key in others])
        self._job.deleted += replies.count(1)

    async def _list_others(self, keys: list[bytes]) -> None:
        others = await _by_existence(self._source, keys, 0)
        for key in await _by_existence(self._target, others, 1):  # it may have expired meanwhile
            self._problems[key] = ONLY_IN_TARGET

    async def _list_missing(self, keys: list[bytes]) -> None:
        missing = await _by_existence(self._target, keys, 0)
        for key in await _by_existence(self._source, missing, 1):
            self._problems[key] = MISSING


async def _by_existence(client: Client, keys: list[bytes], wanted: int) -> list[bytes]:
    """Return the keys for which EXISTS gives this reply."""
    replies = await client.ask(for_each((b"EXISTS",), keys), len(keys))
    return [key for key, reply in zip(keys, replies, strict=True) if reply == wanted]


async def _batches(client: Client, keys: list[bytes]) -> Iterator[list[bytes]]:
    """Divide keys into batches of `TRANSFER_BATCH_BYTES`, values included, or of a single key."""
    sizes = await client.ask(for_each((b"STRLEN",), keys), len(keys))
    if has_error(sizes):
        places = [at for at, size in enumerate(sizes) if isinstance(size, ReplyError)]
        data = for_each((b"MEMORY", b"USAGE"), [keys[at] for at in places])
        for at, size in zip(places, await client.ask(data, len(places)), strict=True):
            sizes[at] = size if isinstance(size, int) else _UNKNOWN_BYTES

    def divided() -> Iterator[list[bytes]]:
        first = total = 0
        if sum(sizes) + sum(map(len, keys)) > TRANSFER_BATCH_BYTES:
            for at, key in enumerate(keys):
                size = len(key) + sizes[at]
                if (total := total + size) > TRANSFER_BATCH_BYTES and at > first:
                    yield keys[first:at]
                    first, total = at, size
        yield keys[first:]

    return divided()
