"""The libraries that the suites measure beside ours: their use, presence and versions.

A peer that cannot be imported is `Absent`, with the reason, and stays visible in the tables.
"""

import importlib
import re
import sqlite3
import subprocess
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path

#: Debian's package of etcd's sources states their version in this file.
ETCD_VERSION_FILE = Path("/usr/share/gocode/src/go.etcd.io/etcd/version/version.go")


@dataclass(frozen=True)
class Library:
    """A peer that runs without a server.

    Attributes:
        use: how the suites use it, for the table of contestants in bench/RESULTS.md.
        module: what has to be importable; "" if the library is not from PyPI.
        distribution: its name on PyPI, if that differs from its name in `LIBRARIES`.
    """

    use: str
    module: str = ""
    distribution: str = ""


#: A contestant's name contains the names of its libraries, and the page adds their versions.
LIBRARIES = {
    "aiokafka": Library("Its default partitioner runs without a broker.", "aiokafka.partitioner"),
    "cassandra-driver": Library(
        "It uses its C extension for tokens, and a replica map that was computed beforehand.",
        "cassandra.cmurmur3",
    ),
    "DuckDB": Library(
        "It works on its own tables, with all cores, and may answer in any order. For a ring, it "
        "runs an `ASOF JOIN`.",
        "duckdb",
    ),
    "essential-paxos": Library(
        "Four comparisons are repaired for Python 3. It checks no message and keeps no state "
        "durable.",
        "paxos.essential",
    ),
    "etcd raft": Library(
        "A Go program runs the whole group, with its storage and its messages in memory."
    ),
    "fastring": Library(
        "It has 160 points for each node, and answers lists with `get_node_batch`.",
        "fastring",
    ),
    "google-crc32c": Library("It checks the blocks that NumPy's columns receive.", "google_crc32c"),
    "hashring": Library("It has 120 points for each node.", "hashring"),
    "jump-consistent-hash": Library("It uses its C extension, which takes one value.", "jump"),
    "kafka-python": Library(
        "Its default partitioner runs without a broker, on the library's own metadata.",
        "kafka.partitioner.abc",
    ),
    "libraft": Library(
        "A C program runs the whole group, with its storage and its messages in memory. "
        "Followers learn of a commit with the next entries, which saves messages."
    ),
    "LMDB": Library(
        "It commits each batch as one transaction, with `append` and its default of syncing both "
        "the data and the meta page.",
        "lmdb",
    ),
    "mmh3": Library("It replaces a hash function that a peer has written in Python.", "mmh3"),
    "numba": Library(
        "It compiles loops that were written for these benchmarks, before the time is taken. "
        "They hash integers with SplitMix64, and run 16 binary searches together on one core. "
        "With buckets, and behind another library's hash, they search from a table of each "
        "bucket's first point instead. For Arrow's text, they have a hash with one wide product "
        "for each 16 bytes, which is cheaper than XXH3.",
        "numba",
    ),
    "NumPy": Library(
        "It hashes integers with SplitMix64 and uses `searchsorted`, in pieces that fit the cache.",
        "numpy",
    ),
    "Polars": Library("It uses its own hash function, and all cores.", "polars"),
    "polars-hash": Library("It computes the same hash as ours, inside Polars.", "polars_hash"),
    "pyarrow": Library("It holds the Arrow columns.", "pyarrow"),
    "pymemcache": Library(
        "Its `RendezvousHash` chooses the same nodes as ours does. In `get_many`, only the hasher "
        "differs, and the time includes that of the servers.",
        "pymemcache.client.rendezvous",
    ),
    "PySyncObj": Library(
        "Three processes talk over TCP, with a journal and a dump file. It neither syncs nor "
        "encrypts. In each row, its tuned form is the better of two settings: batching off, or "
        "ticks of 1 ms. Both draw their election timeouts from 0.5 to 1 s, as we do.",
        "pysyncobj",
    ),
    "redis-py": Library("Its `key_slot` gets keys that are already `bytes`.", "redis.crc", "redis"),
    "RocksDB": Library(
        "Threads call its C API through ctypes, with `sync` on, and share the syncs of its log."
    ),
    "SQLite": Library(
        "It commits each batch as one transaction, with a write-ahead log and "
        "`synchronous = FULL`. Threads share one connection behind a lock."
    ),
    "Swift": Library(
        "OpenStack's `RingBuilder` gets the same devices and zones.", "swift.common.ring.builder"
    ),
    "tooz": Library(
        "It gets `bytes`. A node has 160 points, or the default of 32 beside the drop-in.",
        "tooz.hashring",
    ),
    "uhashring": Library(
        "It has 160 points for each node. Its Ketama mode chooses the same nodes as `KetamaRing`.",
        "uhashring",
    ),
    "xxhash": Library("It computes XXH3 for one key in each call.", "xxhash"),
}
_BY_LOWER_CASE = {name.lower(): library for name, library in LIBRARIES.items()}


def missing(*names: str) -> str | None:
    """Return why these Python libraries cannot be used here, or None if they can."""
    for name in names:
        library = _BY_LOWER_CASE[name.lower()]
        try:
            importlib.import_module(library.module)
        except ImportError as error:
            if isinstance(error, ModuleNotFoundError) and error.name == library.module:
                return f"{name} is not installed"
            return f"{name} cannot be imported: {error}"
    return None


def versions() -> dict[str, str]:
    """Return the version of every library, or "not installed"."""
    found = {"SQLite": sqlite3.sqlite_version, "etcd raft": _etcd_raft()}
    found |= {"libraft": _of_pkg_config("raft"), "RocksDB": _of_pkg_config("rocksdb")}
    for name, library in LIBRARIES.items():
        if library.module:
            try:
                found[name] = metadata.version(library.distribution or name)
            except metadata.PackageNotFoundError:
                found[name] = ""
    return {name: found[name] or "not installed" for name in LIBRARIES}


def _of_pkg_config(package: str) -> str:
    command = ["pkg-config", "--modversion", package]
    try:
        asked = subprocess.run(command, capture_output=True, encoding="utf-8", check=False)
    except OSError:
        return "of unknown version"
    return asked.stdout.strip()


def _etcd_raft() -> str:
    if not ETCD_VERSION_FILE.exists():
        return ""
    stated = re.search(r'\bVersion += "(.+)"', ETCD_VERSION_FILE.read_text("utf-8"))
    return stated[1] if stated else "of unknown version"


def threads() -> dict[str, int]:
    """How many threads the peers use that choose it themselves; we use one."""
    found = {}
    if missing("polars") is None:
        import polars

        found["polars"] = polars.thread_pool_size()
    if missing("duckdb") is None:
        import duckdb

        with duckdb.connect() as connection:
            ((count,),) = connection.execute("select current_setting('threads')").fetchall()
        found["duckdb"] = int(count)
    return found
