"""The Raft log: a leader appends, a follower matches and appends, and a node recovers it.

Each lap appends to a log and then empties it, unless the log is new. The lists of plain Python only
refer to the commands, whereas `Log` copies them into the form in which they are sent and stored.
NumPy's columns have their room in advance, and cannot be compacted or protect a view.
"""

import itertools
import mmap
import operator
import pickle
import sqlite3
import struct
import threading
import zlib
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from random import Random
from typing import Any

import numpy as np
import pytest

from bench.page.contents import REFERENCE
from bench.paths import rocksdb
from bench.support.cases import SEED, scaled
from bench.support.harness import Absent, Case, Compare, Contestant, Faster, Kind, Within
from bench.support.peers import missing
from ringleader._internal.descriptors import sync
from ringleader._reference import log as reference
from ringleader.consensus.log import BLOCK_HEADER_BYTES, ENTRY_BYTES, Block, Log, Ragged
from ringleader.consensus.ready import Ready
from ringleader.limits import WAL_SEGMENT_BYTES
from ringleader.storage import DurableLog
from ringleader.storage.directory import Directory
from ringleader.storage.record import LogIdentity
from ringleader.storage.recovery import Recovery
from ringleader.storage.wal import Wal

COMMAND_BYTES = 64
HUGE_PAGE_BYTES = 2**21
#: The entries of a lap.
ENTRIES = scaled(8192, 1024)
LISTS = "Python lists of terms and commands"
COLUMNS = "NumPy columns"
IDENTITY = LogIdentity("bench", "n1", layout="raft, 1 shard")
READING = "reading the files into new memory"


def batches_of(size: int) -> list[list[bytes]]:
    random = Random(SEED)
    return [[random.randbytes(COMMAND_BYTES) for _ in range(size)] for _ in range(ENTRIES // size)]


def copying(sources: Sequence[bytes]) -> Contestant:
    starts = [0, *itertools.accumulate(map(len, sources))]
    target = memoryview(bytearray(starts[-1]))
    places = [(slice(at, at + len(it)), it) for at, it in zip(starts, sources, strict=False)]

    def lap() -> int:
        for place, source in places:
            target[place] = source
        return ENTRIES

    return Contestant("a bare copy", lap, ENTRIES, "floor")


def any_memory(size: int) -> np.ndarray:
    return np.empty(size, np.uint8)


def new_memory(size: int) -> np.ndarray:
    """What `np.empty` gets in a program that makes its first log: new pages, which are huge from
    4 MiB on. In a benchmark, it would get the memory of the previous lap instead."""
    return new_pages(size, size >= 2 * HUGE_PAGE_BYTES)


def new_huge_memory(size: int) -> np.ndarray:
    return new_pages(size + -size % HUGE_PAGE_BYTES, True)[:size]


def new_pages(size: int, is_huge: bool) -> np.ndarray:
    pages = mmap.mmap(-1, size, access=mmap.ACCESS_COPY)
    if is_huge:
        with suppress(AttributeError, OSError):  # not every system has them
            pages.madvise(mmap.MADV_HUGEPAGE)
    return np.frombuffer(pages, np.uint8)


class Columns:
    """A log as a user of NumPy writes it, with room for `count` entries."""

    def __init__(self, count: int, allocate: Callable[[int], np.ndarray] = any_memory) -> None:
        self.terms = allocate(8 * count).view(np.uint64)
        self.ends = allocate(8 * count).view(np.uint64)
        self.payload = allocate(count * COMMAND_BYTES)
        self.count = self.end = 0

    def append(self, terms: int | np.ndarray, ends: np.ndarray, payload: np.ndarray) -> None:
        stop, end = self.count + len(ends), self.end + len(payload)
        self.terms[self.count : stop] = terms
        np.add(ends, self.end, out=self.ends[self.count : stop])
        self.payload[self.end : end] = payload
        self.count, self.end = stop, end

    def clear(self) -> int:
        """Drop all entries, and return their number."""
        count, self.count, self.end = self.count, 0, 0
        return count


def leading(name: str, log: Any, batches: Sequence[Any]) -> Contestant:
    def lap() -> int:
        for batch in batches:
            log.append(1, batch)
        count = len(log)
        log.compact(log.last)
        return count

    return Contestant(name, lap, sum(map(len, batches)), "ours")


def rows_of(batch: list[bytes]) -> np.ndarray:
    return np.frombuffer(b"".join(batch), np.uint8).reshape(len(batch), COMMAND_BYTES)


def offsets_of(size: int) -> np.ndarray:
    return np.arange(size + 1, dtype=np.uint64) * np.uint64(COMMAND_BYTES)


def appending(
    title: str, size: int, contestants: Sequence[Contestant | Absent], goals: Sequence[Faster] = ()
) -> Case:
    """Each lap returns the number of entries that it has appended."""
    for each in contestants:
        assert isinstance(each, Absent) or each.run() == each.ops, each.name
    return Case(f"{title}, {size:,} at a time", "entry", contestants, goals, in_cpu_time=True)


@pytest.mark.parametrize("size", [1, 1024])
def test_append(compare: Compare, size: int) -> None:
    compare(appending("`Log.append` of a list", size, with_lists_of(batches_of(size))))


def test_append_uneven(compare: Compare) -> None:
    """A command has 1 to 512 bytes, so the processor cannot foresee the length of its copy."""
    size, random = 1024, Random(SEED)
    batches = [
        [random.randbytes(random.randint(1, 512)) for _ in range(size)]
        for _ in range(ENTRIES // size)
    ]
    compare(appending("`Log.append` of a list of uneven sizes", size, with_lists_of(batches)))


def with_lists_of(batches: list[list[bytes]]) -> list[Contestant]:
    def with_tuples() -> int:
        entries: list[tuple[int, bytes]] = []
        if len(batches[0]) == 1:
            for (command,) in batches:
                entries.append((1, command))
        else:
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

    return [
        leading("ringleader", Log(), batches),
        Contestant(LISTS, with_lists, ENTRIES),
        Contestant("Python list of tuples", with_tuples, ENTRIES),
        leading(REFERENCE, reference.Log(), batches),
        copying([b"".join(batch) for batch in batches]),
    ]


@pytest.mark.parametrize("form", ["rows", "ragged"])
@pytest.mark.headline("rows")
def test_append_array(compare: Compare, form: str) -> None:
    """A `Ragged` was checked when it was made, which is not measured."""
    size = 1024
    arrays, offsets = [rows_of(batch) for batch in batches_of(size)], offsets_of(size)
    batches = arrays if form == "rows" else [Ragged(array, offsets) for array in arrays]
    columns, ends = Columns(ENTRIES), offsets[1:]

    def with_columns() -> int:
        for array in arrays:
            columns.append(1, ends, array.ravel())
        return columns.clear()

    contestants = [
        leading("ringleader", Log(), batches),
        Contestant(COLUMNS, with_columns, ENTRIES),
        leading(REFERENCE, reference.Log(), batches[:1]),
        copying([array.tobytes() for array in arrays]),
    ]
    given = "rows" if form == "rows" else "a `Ragged`"
    compare(appending(f"`Log.append` of {given}", size, contestants, [Faster(1, COLUMNS)]))


def test_append_to_new(compare: Compare) -> None:
    """Most of the time goes to new pages, and to giving them back."""
    size, count = 1024, scaled(2**17, 2048)
    rows, ends = rows_of(batches_of(size)[0]), offsets_of(size)[1:]

    def with_log(huge_pages: bool) -> int:
        log = Log(huge_pages=huge_pages)
        for _ in range(count // size):
            log.append(1, rows)
        return len(log)

    def with_columns(allocate: Callable[[int], np.ndarray]) -> int:
        columns = Columns(count, allocate)
        for _ in range(count // size):
            columns.append(1, ends, rows.ravel())
        return columns.clear()

    contestants = [
        Contestant("ringleader", lambda: with_log(True), count, "ours"),
        Contestant(f"{COLUMNS} in new memory", lambda: with_columns(new_memory), count),
        Contestant(f"{COLUMNS} in new huge pages", lambda: with_columns(new_huge_memory), count),
        Contestant("ringleader without huge pages", lambda: with_log(False), count, "floor"),
    ]
    compare(appending(f"`Log.append` of {count:,} rows to a new log", size, contestants))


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


def following_with_columns(encoded: list[bytes]) -> Contestant | Absent:
    """It reads our blocks, and checks their CRC32C and order. It resolves no conflict."""
    name = f"{COLUMNS} with google-crc32c"
    if reason := missing("google-crc32c"):
        return Absent(name, reason)
    from google_crc32c import value as crc32c

    columns, messages = Columns(ENTRIES), [(block, crc32c(block)) for block in encoded]

    def lap() -> int:
        for block, checksum in messages:
            first, count, _, size = struct.unpack_from("<QIIQ", block, 8)
            terms, ends = np.frombuffer(block, "<u8", 2 * count, BLOCK_HEADER_BYTES).reshape(2, -1)
            is_ordered = (terms[1:] >= terms[:-1]).all() and (ends[1:] >= ends[:-1]).all()
            is_whole = crc32c(block) == checksum and ends[-1] == size
            if is_whole and is_ordered and first == columns.count + 2:
                start = BLOCK_HEADER_BYTES + ENTRY_BYTES * count
                columns.append(terms, ends, np.frombuffer(block, np.uint8, size, start))
        return columns.clear()

    return Contestant(name, lap, ENTRIES)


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
        *([following_with_columns(encoded)] if is_encoded else []),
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


def write_log(path: Path, count: int, size: int, segment_bytes: int) -> None:
    """It is synced every 5,000 entries. A start rewrites the last batch, so that must be usual."""
    with Directory(path) as disk:
        wal = Wal(disk, IDENTITY, segment_bytes=segment_bytes)
        wal.load()
        for last in range(size, count + 1, size):
            ready = Ready(1)
            ready.block = Block.pack(last - size + 1, 1, [b"x" * 100] * size)
            wal.group(0).write(ready, lambda _: None)
            while last % 5_000 == 0 and not wal.idle:
                disk.wait()


@pytest.mark.parametrize("size", [1000, 100, 10])
@pytest.mark.parametrize("has_segments", [False, True], ids=["file", "segments"])
def test_recover(compare: Compare, tmp_path: Path, has_segments: bool, size: int) -> None:
    """A directory is opened, all of its log is checked and loaded, and it is closed again.

    A node would then begin a new segment. That is left out, so that each lap finds the same files.
    """
    count = scaled(10**6, 5_000)
    write_log(tmp_path, count, size, WAL_SEGMENT_BYTES if has_segments else 2**40)

    def load() -> int:
        with Directory(tmp_path) as disk:
            recovery = Recovery(disk, IDENTITY, shared=True)
            recovery.run()
            return recovery.groups[0].log.last

    assert load() == count
    # Left to the allocator, memory is new in one run and used in another.
    room = sum(path.stat().st_size for path in tmp_path.glob("*.log"))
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

    contestants = [
        Contestant("ringleader", load, count, "ours"),
        Contestant("reading the files into used memory", lambda: read(used), count, "floor"),
        Contestant(READING, read_into_new_memory, count, "floor"),
    ]
    files = "a node's segments" if has_segments else "one file"
    title = f"Recover {count:,} entries of 100 bytes in batches of {size:,}, from {files}"
    compare(Case(title, "entry", contestants, [Within(2.5, READING)], in_cpu_time=True))


def with_sqlite(stack: ExitStack, path: Path, payloads: list[bytes], calls: int) -> Contestant:
    base = stack.enter_context(closing(sqlite3.connect(path, timeout=600, check_same_thread=False)))
    for setting in "journal_mode = wal", "synchronous = full", "fullfsync = on":
        base.execute(f"pragma {setting}")
    base.execute("create table if not exists log (number integer primary key, payload blob)")
    rows = [(payload,) for payload in payloads]

    def lap() -> int:
        before = base.total_changes
        for _ in range(calls):
            with base:
                base.executemany("insert into log (payload) values (?)", rows)
        return base.total_changes - before

    return Contestant("SQLite", lap, calls * len(rows))


def with_lmdb(
    stack: ExitStack, path: Path, payloads: list[bytes], calls: int
) -> Contestant | Absent:
    if reason := missing("LMDB"):
        return Absent("LMDB", reason)
    import lmdb

    base = stack.enter_context(lmdb.open(str(path), map_size=2**34, sync=True, metasync=True))

    def lap() -> int:
        before = last = base.stat()["entries"]
        for _ in range(calls):
            keys = np.arange(last, last + len(payloads), dtype=">u8").view("V8").tolist()
            with base.begin(write=True) as change:
                last += change.cursor().putmulti(zip(keys, payloads, strict=True), append=True)[1]
        return last - before

    return Contestant("LMDB", lap, calls * len(payloads))


@pytest.mark.parametrize("size", [100, 100_000])
@pytest.mark.headline("100000")
def test_append_durably(compare: Compare, tmp_path: Path, size: int) -> None:
    """Each lap appends to a log that keeps growing, and waits for the disk after each array.

    The plain file gets the bytes of the arrays. The log adds 16 bytes to each row, computes two
    checksums, and keeps the rows in memory too. SQLite and LMDB store each row under its index, in
    one synced transaction for each array. They get the rows as `bytes` that were made beforehand.
    """
    rows = np.random.default_rng(SEED).integers(0, 256, (scaled(size, 10), COMMAND_BYTES), np.uint8)
    calls = scaled(50 if size == 100 else 2, 2)
    count = calls * len(rows)
    payloads = [row.tobytes() for row in rows]

    with ExitStack() as stack:
        log = stack.enter_context(DurableLog(tmp_path / "log"))
        file = stack.enter_context((tmp_path / "plain").open("wb"))

        def with_log() -> int:
            before = log.last
            for _ in range(calls):
                log.append(1, rows)
            return log.last - before

        def with_file() -> int:
            for _ in range(calls):
                file.write(rows.data)
                file.flush()
                sync(file.fileno(), data_only=True)
            return count

        contestants = [
            Contestant("ringleader", with_log, count, "ours"),
            with_sqlite(stack, tmp_path / "sqlite", payloads, calls),
            with_lmdb(stack, tmp_path / "lmdb", payloads, calls),
            Contestant("a plain write and sync of the rows", with_file, count, "floor"),
        ]
        compare(Case(f"`DurableLog.append` of rows, {size:,} at a time", "entry", contestants))


def behind_one_lock(stack: ExitStack, path: Path, payload: bytes, calls: int) -> Callable[[], int]:
    """A lap of one of the threads that share a connection to SQLite."""
    insert, lock = with_sqlite(stack, path, [payload], 1).run, threading.Lock()

    def lap() -> int:
        count = 0
        for _ in range(calls):
            with lock:
                count += insert()
        return count

    return lap


def with_rocksdb(stack: ExitStack, path: Path, payload: bytes, calls: int) -> Callable[[], int]:
    """A lap of one of the threads that share a database."""
    base, indexes = stack.enter_context(closing(rocksdb.RocksDB(path))), itertools.count(1)

    def lap() -> int:
        before = base.write_count
        for _ in range(calls):
            base.put(next(indexes).to_bytes(8), payload)
        return min(calls, base.write_count - before)

    return lap


@pytest.mark.parametrize("threads", [1, 8, 32])
def test_append_in_threads(compare: Compare, tmp_path: Path, threads: int) -> None:
    """Each thread appends single entries of 100 bytes, and waits until each is durable.

    The threads share one `DurableLog` or one RocksDB, which both let them share their syncs. With
    SQLite they share one connection, because several would contend for its write lock.
    """
    payload, calls = bytes(100), scaled(max(16, 128 // threads), 2)

    with ExitStack() as stack:
        log = stack.enter_context(DurableLog(tmp_path / "log"))
        pool = stack.enter_context(ThreadPoolExecutor(threads))

        def with_log() -> int:
            return len({log.append(1, [payload]) for _ in range(calls)})

        def together(name: str, lap: Callable[[], int], kind: Kind = "peer") -> Contestant:
            laps = [lap] * threads
            return Contestant(
                name, lambda: sum(pool.map(operator.call, laps)), calls * threads, kind
            )

        contestants = [
            together("ringleader", with_log, "ours"),
            together("SQLite", behind_one_lock(stack, tmp_path / "sqlite", payload, calls)),
            together("RocksDB", with_rocksdb(stack, tmp_path / "rocksdb", payload, calls))
            if rocksdb.LIBRARY
            else Absent("RocksDB", "it is not installed (Debian: apt-get install librocksdb-dev)"),
        ]
        title = f"`DurableLog.append` of one entry, from {threads} thread{'s' * (threads > 1)}"
        compare(Case(title, "entry", contestants))
