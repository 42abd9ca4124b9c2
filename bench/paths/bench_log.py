"""The Raft log: a leader appends, a follower matches and appends, and a node recovers it.

Each lap appends to a log and then empties it. The lists of plain Python only refer
to the commands, whereas `Log` copies them into the form in which they are sent and stored.
"""

from __future__ import annotations

import mmap
import operator
import pickle
import zlib
from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random
from typing import Any

import pytest

from bench.page.contents import REFERENCE
from bench.support.cases import SEED, scaled
from bench.support.harness import Case, Compare, Contestant, Within
from ringleader._reference import log as reference
from ringleader.consensus.log import Block, Log
from ringleader.consensus.ready import Ready
from ringleader.limits import WAL_FILE_BYTES
from ringleader.storage.directory import Directory
from ringleader.storage.record import LogIdentity
from ringleader.storage.wal import Wal

COMMAND_BYTES = 64
#: The entries of a lap.
ENTRIES = scaled(8192, 1024)
LISTS = "Python lists of terms and commands"
IDENTITY = LogIdentity("bench", "n1", layout="raft, 1 shard")
READING = "reading the files into new memory"


def batches_of(size: int) -> list[list[bytes]]:
    random = Random(SEED)
    return [[random.randbytes(COMMAND_BYTES) for _ in range(size)] for _ in range(ENTRIES // size)]


def copying(sources: Sequence[bytes]) -> Contestant:
    size = len(sources[0])
    target = memoryview(bytearray(size * len(sources)))
    places = [(slice(at * size, (at + 1) * size), it) for at, it in enumerate(sources)]

    def lap() -> int:
        for place, source in places:
            target[place] = source
        return ENTRIES

    return Contestant("a bare copy", lap, ENTRIES, "floor")


def appending(title: str, size: int, contestants: list[Contestant]) -> Case:
    """Each lap returns the number of entries that it has appended."""
    for each in contestants:
        if each.prepare:
            each.prepare()
        assert each.run() == each.ops, each.name
    return Case(f"{title}, {size:,} at a time", "entry", contestants, in_cpu_time=True)


@pytest.mark.parametrize("size", [1, 1024])
@pytest.mark.headline("1024")
def test_append(compare: Compare, size: int) -> None:
    batches = batches_of(size)

    def leading(name: str, log: Any) -> Contestant:
        def lap() -> int:
            for batch in batches:
                log.append(1, batch)
            count = len(log)
            log.compact(log.last)
            return count

        return Contestant(name, lap, ENTRIES, "ours")

    def with_tuples() -> int:
        entries: list[tuple[int, bytes]] = []
        for batch in batches:
            entries += [(1, command) for command in batch]
        return len(entries)

    def with_lists() -> int:
        terms: list[int] = []
        commands: list[bytes] = []
        for batch in batches:
            terms += [1] * len(batch)
            commands += batch
        return len(commands)

    contestants = [
        leading("ringleader", Log()),
        Contestant(LISTS, with_lists, ENTRIES),
        Contestant("Python list of tuples", with_tuples, ENTRIES),
        leading(REFERENCE, reference.Log()),
        copying([b"".join(batch) for batch in batches]),
    ]
    compare(appending("`Log.append`", size, contestants))


def following(name: str, log: Any, blocks: Sequence[Any], size: int) -> Contestant:
    """The blocks follow entry 1. Each lap drops them again, so that the next can repeat them."""
    log.append(1, [b""])
    messages = [(1 + at * size, block) for at, block in enumerate(blocks)]

    def lap() -> int:
        for index, block in messages:
            log.try_append(index, 1, block)
        count = len(log) - 1
        log.truncate(2)
        return count

    return Contestant(name, lap, len(blocks) * size, "ours")


def following_with_lists(batches: list[list[bytes]], is_encoded: bool) -> Contestant:
    """An encoded message is a pickle with a checksum."""
    decoded = [(1 + at * len(it), [1] * len(it), it) for at, it in enumerate(batches)]
    encoded = [(it, zlib.crc32(it)) for it in map(pickle.dumps, decoded)]

    def lap() -> int:
        terms, commands = [1], [b""]
        checked = (pickle.loads(it) for it, crc in encoded if zlib.crc32(it) == crc)
        for index, new_terms, new_commands in checked if is_encoded else decoded:
            if index == len(terms) and terms[index - 1] == 1:
                terms += new_terms
                commands += new_commands
        return len(commands) - 1

    return Contestant(LISTS + ", with pickle and CRC-32" * is_encoded, lap, ENTRIES)


@pytest.mark.parametrize("size", [1, 1024])
@pytest.mark.parametrize("is_encoded", [False, True], ids=["block", "bytes"])
@pytest.mark.headline("bytes-1024")
def test_try_append(compare: Compare, is_encoded: bool, size: int) -> None:
    """A `Block` was checked when it was made. Bytes are checked by the call."""
    batches = batches_of(size)
    blocks = [Block.pack(2 + at * size, 1, batch) for at, batch in enumerate(batches)]
    encoded = [bytes(block) for block in blocks]
    few = encoded[: 1024 // size]
    for_reference = few if is_encoded else [reference.Block(it) for it in few]
    contestants = [
        following("ringleader", Log(), encoded if is_encoded else blocks, size),
        following_with_lists(batches, is_encoded),
        following(REFERENCE, reference.Log(), for_reference, size),
        copying(encoded),
    ]
    given = "received bytes" if is_encoded else "checked entries"
    compare(appending(f"`Log.try_append` of {given}", size, contestants))


@pytest.mark.headline
def test_match(compare: Compare) -> None:
    """The indexes are random, and half of the terms match."""
    term_count, per_term, random = scaled(1_000, 3), 1_000, Random(SEED)
    log, plain = Log(), reference.Log()
    terms: list[int] = []
    for term in range(1, term_count + 1):
        log.append(term, [b"x"] * per_term)
        plain.append(term, [b"x"] * per_term)
        terms += [term] * per_term
    places = [random.randrange(len(terms)) for _ in range(ENTRIES)]
    asked = [(at + 1, terms[at] + at % 2) for at in places]

    def in_list(index: int, term: int) -> bool:
        return 0 < index <= len(terms) and terms[index - 1] == term

    def asking(match: Callable[[int, int], bool]) -> Callable[[], list[bool]]:
        return lambda: [match(index, term) for index, term in asked]

    assert asking(log.match)() == asking(in_list)() == asking(plain.match)()
    contestants = [
        Contestant("ringleader", asking(log.match), ENTRIES, "ours"),
        Contestant(LISTS, asking(in_list), ENTRIES),
        Contestant(REFERENCE, asking(plain.match), ENTRIES, "ours"),
        Contestant("a call of `operator.is_`", asking(operator.is_), ENTRIES, "floor"),
    ]
    title = f"`Log.match` among {len(terms):,} entries"
    compare(Case(title, "call", contestants, in_cpu_time=True))


def write_log(path: Path, count: int, size: int, per_sync: int) -> None:
    with Directory(path) as disk:
        wal = Wal(disk, IDENTITY)
        wal.load()
        for last in range(size, count + 1, size):
            ready = Ready(1)
            ready.block = Block.pack(last - size + 1, 1, [b"x" * 100] * size)
            wal.group(0).write(ready, lambda _: None)
            while last % per_sync == 0 and not wal.idle:
                disk.wait()


@pytest.mark.parametrize("size", [1000, 100, 10])
@pytest.mark.parametrize("has_segments", [False, True], ids=["file", "segments"])
def test_recover(compare: Compare, tmp_path: Path, has_segments: bool, size: int) -> None:
    """A directory is opened, all of its log is checked and loaded, and it is closed again.

    A segment ends only between two syncs, so a log that is synced once is one file.
    """
    count = scaled(10**6, 5_000)
    write_log(tmp_path, count, size, 5_000 if has_segments else count)

    def load() -> int:
        with Directory(tmp_path) as disk:
            wal = Wal(disk, IDENTITY)
            wal.load()
            return wal.group(0).load().log.last

    # Left to the allocator, memory is new in one run and used in another.
    room = sum(path.stat().st_size for path in tmp_path.glob("*.log")) + WAL_FILE_BYTES
    used = bytearray(room)

    def read(memory: bytearray | mmap.mmap) -> int:
        at = 0
        for path in tmp_path.glob("*.log"):
            with path.open("rb") as file:
                at += file.readinto(memoryview(memory)[at:])
        return at and count

    def read_into_new_memory() -> int:
        with mmap.mmap(-1, room, access=mmap.ACCESS_COPY) as memory:
            return read(memory)

    assert load() == count
    contestants = [
        Contestant("ringleader", load, count, "ours"),
        Contestant("reading the files into used memory", lambda: read(used), count, "floor"),
        Contestant(READING, read_into_new_memory, count, "floor"),
    ]
    files = "a node's segments" if has_segments else "one file"
    title = f"Recover {count:,} entries of 100 bytes in batches of {size:,}, from {files}"
    compare(Case(title, "entry", contestants, [Within(2.5, READING)], in_cpu_time=True))
