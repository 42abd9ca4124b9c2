"""Copies the keys of one Redis server to another, and verifies the copy. Either may be ringleader.

One scan of the source copies, and a second scan compares. Only the second reports problems, so a
key is listed whatever kept it from arriving, also if the source has changed meanwhile. All
databases are copied before any is compared, because a later one may make the target evict keys.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing
from typing import Final

from hiredis import ReplyError

from ringleader.cli.transfer import redis_plan
from ringleader.cli.transfer.endpoints import Endpoint
from ringleader.cli.transfer.job import (
    DIFFERENT,
    MISSING,
    ONLY_IN_TARGET,
    Job,
    Problem,
    check_is_copy,
    shown,
)
from ringleader.cli.transfer.redis_client import Client, for_each, has_error
from ringleader.cli.transfer.redis_plan import Pair, Sides
from ringleader.cli.transfer.redis_values import NEVER, Records, Unreadable, read, writing
from ringleader.errors import RefusedError
from ringleader.limits import (
    TRANSFER_BATCH_BYTES,
    TRANSFER_BATCH_KEYS,
    TRANSFER_BATCHES,
    TRANSFER_CLOCK_MS_MAX,
)

#: The size that is assumed for a key if the server does not tell.
_UNKNOWN_BYTES: Final = TRANSFER_BATCH_BYTES // 64


async def transfer(source: Endpoint, target: Endpoint, job: Job) -> None:
    """Do a job, and record its results in it."""
    sides = Sides(Client("source", source), Client("target", target))
    with closing(sides.source), closing(sides.target):
        for client in sides:
            await client.open()
        named = [it.database for it in (source, target) if it.database is not None]
        databases = [_Database(sides, it, job) for it in await redis_plan.plan(sides, named, job)]
        for database in databases:
            await database.prepare(is_named=bool(named))
        job.has_begun = True
        for database in databases:  # first, because that makes room
            await database.delete()
        for database in () if job.only_checks else databases:
            await database.copy()
        for database in databases:
            await database.verify()
        for client in sides:
            await client.confirm()


class _Database:
    """The transfer of one database.

    A target that was empty is not read before it is written. It may not exist yet, and ringleader
    then asks its coordinator for each read.
    """

    def __init__(self, sides: Sides, pair: Pair, job: Job) -> None:
        self._source, self._target = self._sides = sides
        self._pair, self._number, self._job = pair, pair.source, job
        self._was_empty = was_empty = not pair.target_keys
        #: The keys that only the target had at the start.
        self._others: set[bytes] = set()
        #: The error that the target gave for each key that it did not take.
        self._refused: dict[bytes, str] = {}
        self._problems: dict[bytes, str] = {}
        #: The keys that were written with an expiry, or None if the target had keys before.
        self._expiring: set[bytes] | None = set() if was_empty else None
        #: Whether a key with an expiry was compared.
        self._has_expiries = False
        #: An expiry that is computed from a time to live is not exact.
        is_exact = all(client.server.has_expire_time for client in sides)
        self._slack_ms = 0 if is_exact else TRANSFER_CLOCK_MS_MAX

    async def prepare(self, *, is_named: bool) -> None:
        """Find the keys that only the target has, if they decide anything. Change nothing."""
        if self._was_empty or not self._job.resumes or (is_named and not self._job.deletes):
            return
        await self._select()
        await self._scan("looking for other keys", self._note_others, of_target=True)
        await self._confirm_source()
        if not is_named:
            place, naming = f"database {self._pair.target}", f"end the URL with /{self._number}"
            total = max(self._pair.target_keys, len(self._others))
            check_is_copy(place, len(self._others), total, naming)

    async def delete(self) -> None:
        """Delete the keys that `prepare` has found, if the job asks for that."""
        keys, self._others = [*self._others], set()
        if not (keys and self._job.deletes):
            return
        await self._select()
        self._job.say(
            f"Deleting {len(keys):,} of the {self._pair.target_keys:,} keys in database "
            f"{self._pair.target} of the target, because the source lacks them."
        )
        for at in range(0, len(keys), TRANSFER_BATCH_KEYS):
            some = keys[at : at + TRANSFER_BATCH_KEYS]
            replies = await self._target.ask(for_each((b"DEL",), some), len(some))
            self._job.deleted += replies.count(1)
            self._job.show(at, len(keys), f"database {self._number}: deleting")

    async def copy(self) -> None:
        """Write the keys that the target lacks, or in which it differs."""
        await self._select()
        await self._scan("copying", self._copy)

    async def verify(self) -> None:
        """Compare both sides, and add what differs to the job's problems."""
        job, before = self._job, self._job.verified
        await self._select()
        try:
            await self._scan("verifying", self._verify)
            if {*await self._counts()} != {job.verified - before}:
                await self._scan("looking for other keys", self._list_others, of_target=True)
                await self._compare_counts()
            await self._confirm_source()
        finally:
            found = sorted(self._problems.items())
            job.problems += (Problem(self._number, shown(key), reason) for key, reason in found)

    async def _select(self) -> None:
        for client, number in zip(self._sides, (self._pair.source, self._pair.target), strict=True):
            if error := await client.select(number):
                raise RefusedError(f"{client.name} refuses database {number}: {error}")

    async def _confirm_source(self) -> None:
        """Refuse to rely on what the source has answered, if it has lost its keys or its role."""
        await self._source.confirm()
        if self._pair.source_keys and not await self._source.call(b"DBSIZE"):
            raise RefusedError(
                f"database {self._number} of {self._source.name} has become empty: check that "
                "this is intended"
            )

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
        commands, owners = writing(records, self._target.server)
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

    async def _note_others(self, keys: list[bytes]) -> None:
        self._others.update(await _by_existence(self._source, keys, 0))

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
