"""Measure what grows with the data, beside Valkey.

    python -m bench.size [MB ...]         by default 40, 400 and 4000
    python -m bench.size --restarts [MB ...]   the start after a kill, by what came before
    python -m bench.size --collections    the memory of small collections

A key and its random value have 400 bytes, so 4 GB are ten million keys. There is one shard, on
three members if they fit the machine's memory, and otherwise on one. Each figure is from one run,
and those of memory and disk are the leader's. Bulk writes wait while the leader saves a snapshot.

memory   the process after all writes, less the empty process, for each byte of data.
disk     the bytes that it writes for each byte of keys and values, from the end of one snapshot to
         the end of a later one. Valkey's snapshot is the rewrite of its append-only file.
p99.9    of single SETs, one after another, while snapshots are being saved.
rebuild  until a follower that has lost its disk has caught up, under writes of up to 1 MB/s.
restart  until all keys are served again, after all members were killed.

With --restarts, one node is killed at three moments of each load, and a cell has the longest start.
That is the CPU time of the new process until it serves, which leaves out its election's timeout.
The loads are pipelines of SETs with such records, and SUNIONSTORE of two sets of 10,000 members,
both as fast as one client can. The disk's figure is that of the SETs.
"""

import argparse
import os
import random
import socket
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import quantiles
from typing import Any, Final

from cluster.processes import Connection, wait_until

from bench.cluster.machine import real_disk, resident_bytes
from bench.size.stores import WAIT_SECONDS, Ringleader, Valkey
from bench.support import servers
from ringleader._internal.cgroup import machine_memory_bytes
from ringleader.limits import MEMORY_DATA_FACTOR

type Store = Ringleader | Valkey

RECORD_BYTES: Final = 400
KEY: Final = b"key:%012d"
BATCH: Final = 1000
#: Snapshots are probed until there are this many samples, or for this many snapshots.
SAMPLES: Final = 3000
SNAPSHOTS_MAX: Final = 20
#: A load is killed after these multiples of the time that a fresh start takes.
KILL_FACTORS: Final = (2, 3.5, 6)
#: For each kind of collection, its command and the arguments after the key.
COLLECTIONS: Final = {
    "a set of 20 integers": ("SADD", *range(1000, 1020)),
    "a hash of 10 fields": ("HSET", *(f"{it}-{n}" for n in range(10) for it in ("field", "value"))),
    "a list of 10 elements": ("RPUSH", *(f"element-{n}" for n in range(10))),
    "a sorted set of 10 members": ("ZADD", *(it for n in range(10) for it in (n, f"member-{n}"))),
}


def connect(store: Store) -> Connection:
    return Connection(socket.create_connection(("127.0.0.1", store.port), WAIT_SECONDS))


@contextmanager
def running(kind: type[Store], members: int) -> Iterator[Store]:
    with tempfile.TemporaryDirectory(dir=real_disk()) as folder:
        store = kind(Path(folder), members)
        try:
            store.begin()
            yield store
        finally:
            store.stop()


class Writer:
    """Writes the keys in a circle."""

    def __init__(self, store: Store, connection: Connection, count: int) -> None:
        self.written = 0
        self._store, self._connection, self._count = store, connection, count
        rng = random.Random(1)
        self._values = [rng.randbytes(RECORD_BYTES - len(KEY % 0)) for _ in range(BATCH)]

    def write(self, count: int = BATCH) -> float:
        """Write some keys with one command, and return the seconds that this took."""
        words = [b""] * (2 * count)
        words[::2] = [KEY % (it % self._count) for it in range(self.written, self.written + count)]
        words[1::2] = self._values[:count]
        began_s = time.perf_counter()
        reply = self._connection.call("MSET" if count > 1 else "SET", *words)
        assert reply == b"OK", reply
        self.written += count
        return time.perf_counter() - began_s

    def begin_snapshot(self) -> None:
        while not self._store.is_saving():
            self.write()

    def await_snapshot(self) -> None:
        wait_until(lambda: not self._store.is_saving(), "the snapshot ends", WAIT_SECONDS)


def _disk_bytes(store: Store) -> int:
    """Return what the leader and its ended children have written."""
    time.sleep(0.5)  # Valkey reaps its child
    lines = Path(f"/proc/{store.pid()}/io").read_text("ascii").splitlines()
    return int(dict(line.split(": ") for line in lines)["write_bytes"])


def amplification(store: Store, writer: Writer) -> float:
    """A small store goes through several snapshots, so that its log uses many segments."""
    writer.begin_snapshot()
    writer.await_snapshot()
    before, first = _disk_bytes(store), writer.written
    while (sent := RECORD_BYTES * (writer.written - first)) < 10**8:
        writer.begin_snapshot()
        writer.await_snapshot()
    return (_disk_bytes(store) - before) / sent


def tail_ms(store: Store, writer: Writer) -> float:
    waits_s: list[float] = []
    for _ in range(SNAPSHOTS_MAX):
        writer.begin_snapshot()
        waits_s.append(writer.write(1))
        while store.is_saving():
            waits_s.append(writer.write(1))
        if len(waits_s) >= SAMPLES:
            break
    return 1e3 * quantiles(waits_s, n=1000, method="inclusive")[-1]


def rebuild_s(store: Store, writer: Writer) -> float:
    def has_caught_up() -> bool:
        wanted = store.position(0)
        time.sleep(max(0, 0.2 - writer.write(200_000 // RECORD_BYTES)))
        return store.position(2) >= wanted > 0

    store.kill(2)
    store.wipe(2)
    began_s = time.monotonic()
    store.launch(2)
    wait_until(has_caught_up, "the follower has caught up", WAIT_SECONDS, 0)
    return time.monotonic() - began_s


def restart_s(store: Store, members: int, count: int) -> float:
    def serves() -> bool:
        with connect(store) as connection:
            return connection.call("DBSIZE") == count

    for member in range(members):
        store.kill(member)
    began_s = time.monotonic()
    for member in range(members):
        store.launch(member)
    wait_until(serves, "all keys are served", WAIT_SECONDS)
    return time.monotonic() - began_s


def measure(kind: type[Store], size: int) -> list[str]:
    count = size // RECORD_BYTES
    members = 3 if 3 * MEMORY_DATA_FACTOR * size < machine_memory_bytes() else 1
    with running(kind, members) as store, connect(store) as connection:
        empty, writer = resident_bytes(store.pid()), Writer(store, connection, count)
        while writer.written < count:
            writer.write()
        writer.await_snapshot()
        disk, tail = amplification(store, writer), tail_ms(store, writer)
        memory = (resident_bytes(store.pid()) - empty) / size
        rebuild = f"{rebuild_s(store, writer):.1f} s" if members > 1 else ""
        restart = f"{restart_s(store, members, count):.1f} s"
    return [str(members), f"{memory:.2f}x", f"{disk:.1f}x", f"{tail:.0f} ms", rebuild, restart]


def restarts(size: int) -> list[str]:
    """Return the time of a start from a fresh snapshot, the longest after each load, and the
    bytes that small writes put on the disk."""
    count = size // RECORD_BYTES
    members = [b"%d" % it for it in range(15_000)]
    small = [("SET", KEY % (it * 7919 % count), b"v" * 384) for it in range(min(count, 50 * BATCH))]
    loads = small, [("SUNIONSTORE", "{s}all", "{s}a", "{s}b")]

    def send(store: Store, commands: list[Any], seconds: float) -> int:
        sent, end_s = 0, time.monotonic() + seconds
        with connect(store) as connection:
            while time.monotonic() < end_s:
                some = commands[sent % len(commands) :][:BATCH]
                connection.send(*some)
                errors = [it for _ in some if isinstance(it := connection.reply(), Exception)]
                assert not errors, errors[0]
                sent += len(some)
        return sent

    def start_s(store: Store) -> float:
        restart_s(store, 1, count + 3)
        fields = Path(f"/proc/{store.pid()}/stat").read_bytes().rpartition(b")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    with running(Ringleader, 1) as store:
        with connect(store) as connection:
            writer = Writer(store, connection, count)
            while writer.written < count:
                writer.write()
            connection.call("SADD", "{s}a", *members[:10_000])
            connection.call("SADD", "{s}b", *members[5_000:])
            connection.call(*loads[1][0])
            connection.call("BGREWRITEAOF")
            done = b"aof_rewrite_in_progress:0"
            wait_until(lambda: done in connection.call("INFO"), "it is saved", WAIT_SECONDS)
        fresh_s = start_s(store)
        longest_s, stored, sent = [], 0, 0
        for commands in loads:
            starts_s = []
            for factor in KILL_FACTORS:
                before = _disk_bytes(store)
                number = send(store, commands, factor * fresh_s)
                if commands is small:
                    stored, sent = stored + _disk_bytes(store) - before, sent + number
                starts_s.append(start_s(store))
            longest_s.append(max(starts_s))
    times = [f"{it:.1f} s ({it / fresh_s:.1f}x)" for it in longest_s]
    return [f"{fresh_s:.1f} s", *times, f"{stored / (sent * RECORD_BYTES):.1f}x"]


def collection_bytes(kind: type[Store], name: object, *args: object) -> str:
    """Return by how much the process grows for each of the second 100,000 collections."""
    sizes = []
    with running(kind, 1) as store, connect(store) as connection:
        for first in range(0, 200 * BATCH, BATCH):
            connection.send(*((name, KEY % it, *args) for it in range(first, first + BATCH)))
            assert {connection.reply() for _ in range(BATCH)} <= {10, 20}
            sizes.append(resident_bytes(store.pid()))
    return f"{(sizes[199] - sizes[99]) / (100 * BATCH):,.0f} bytes"


def _print_row(*cells: str) -> None:
    print("|", " | ".join(cells), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        "python -m bench.size", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("sizes", nargs="*", type=int, default=[40, 400, 4000], metavar="MB")
    parser.add_argument("--collections", action="store_true")
    parser.add_argument("--restarts", action="store_true")
    parser.add_argument("--no-valkey", action="store_true")
    chosen = parser.parse_args()
    if min(chosen.sizes) < 20:
        parser.error("a size must be at least 20 MB, or its snapshots are too short to be seen")
    if chosen.restarts:
        _print_row("data", "fresh snapshot", "after small writes", "after merges", "disk")
        for size in chosen.sizes:
            _print_row(f"{size:,} MB", *restarts(size * 10**6))
        return
    if not chosen.no_valkey and (reason := servers.needs("valkey-server", "valkey-server")):
        parser.error(reason)
    kinds = [Ringleader] if chosen.no_valkey else [Ringleader, Valkey]
    if chosen.collections:
        _print_row("collection", *(kind.name for kind in kinds))
        for title, command in COLLECTIONS.items():
            _print_row(title, *(collection_bytes(kind, *command) for kind in kinds))
        return
    _print_row("data", "store", "members", "memory", "disk", "p99.9", "rebuild", "restart")
    for size in chosen.sizes:
        for kind in kinds:
            _print_row(f"{size:,} MB", kind.name, *measure(kind, size * 10**6))


if __name__ == "__main__":
    main()
