"""Directories of nodes as earlier releases left them: kept in data/, and how they were made.

python tests/cluster/directories.py         rewrites data/*.tar.xz from the history

Each archive has the directories of a cluster of three nodes, and `expected.json`: every key with
its type, value, and the time of its expiry.
"""

from __future__ import annotations

import io
import json
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

if __name__ == "__main__":
    sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from cluster import releases
from cluster.processes import Cluster, Node

DATA = Path(__file__).resolve().with_name("data")
#: Of the cluster in each archive.
SHARDS = 2
#: In ms since 1970: the year 2100.
LATER_MS = 4_102_444_800_000


def unpack(name: str, folder: Path) -> dict[str, Any]:
    """The directories of an archive into `folder`; what they hold."""
    releases.unpack((DATA / f"{name}.tar.xz").read_bytes(), folder)
    expected: dict[str, Any] = json.loads((folder / "expected.json").read_text("utf-8"))
    return expected


def contents(cluster: Cluster, node: str) -> dict[str, Any]:
    """Every key, as `node` answers."""
    found: dict[str, Any] = {}
    cursor = b"0"
    while True:
        cursor, keys = cluster.call(node, "SCAN", cursor)
        for key in keys:
            kind = cluster.call(node, "TYPE", key).decode()
            value = cluster.call(node, "GET" if kind == "string" else "HGETALL", key)
            value = value.hex() if kind == "string" else [each.hex() for each in value]
            found[key.hex()] = [kind, value, cluster.call(node, "PEXPIRETIME", key)]
        if cursor == b"0":
            return found


class _SnapshotsSoon(Cluster):
    """Takes a snapshot of every few kB."""

    def command(self, node: Node) -> list[str]:
        code = (
            "from ringleader import limits; limits.SHARD_SNAPSHOT_BYTES_MIN = 4096; "
            "limits.SHARD_KEEP_ENTRIES = 8; from ringleader.cli.app import app; app()"
        )
        return [sys.executable, "-c", code, *super().command(node)[3:]]


def _fill(cluster: Cluster) -> None:
    for number in range(60):
        cluster.call("eu-1", "SET", f"key:{number}", b"\x00\xff" * 50 + b"%d" % number)
    cluster.call("eu-2", "SET", "later", "v", "PXAT", LATER_MS)
    cluster.call("eu-2", "HSET", "hash", "b", "1", "a", "2", "", "")
    cluster.call("eu-3", "SET", "gone", "v")
    cluster.call("eu-3", "DEL", "gone", "key:3")
    with cluster.connect("eu-1") as client:
        client.send(("MULTI",), ("INCR", "{n}1"), ("APPEND", "{n}2", "x"), ("EXEC",))
        assert [client.reply() for _ in range(4)][-1] == [1, 1]
    # A vote in a second term, and entries behind the snapshot.
    cluster.kill(cluster.leader("hash"))
    cluster.launch(*(name for name, node in cluster.nodes.items() if not node.is_running))
    cluster.wait_ready()
    for number in range(5):
        cluster.call("eu-2", "INCRBY", "counter", number)


def _pack(consensus: str, code: Path, folder: Path) -> None:
    settings = {"consensus": consensus, "shards": SHARDS}
    with _SnapshotsSoon(folder, settings=settings) as cluster:
        for node in cluster.nodes.values():
            node.release = code
        cluster.start()
        _fill(cluster)
        expected = contents(cluster, "eu-1")
        assert set(cluster.stop().values()) == {0}
    assert list(folder.glob("eu-*/log/*.snapshot"))
    with tarfile.open(DATA / f"first-{consensus}.tar.xz", "w:xz", preset=9) as archive:

        def add(name: str, data: bytes) -> None:
            info = tarfile.TarInfo(name)
            info.size = len(data)
            archive.addfile(info, io.BytesIO(data))

        add("expected.json", json.dumps(expected).encode())
        for path in sorted(folder.glob("eu-*/**/*")):
            if path.is_file():
                data = path.read_bytes()
                if path.suffix == ".log":  # made longer than its records, with zeros
                    data = data[: len(data.rstrip(b"\0")) // 4096 * 4096 + 4096]
                add(str(path.relative_to(folder)), data)


def main() -> None:
    from cluster.releases import FIRST, release

    DATA.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as folder:
        code = release(FIRST, Path(folder) / "code")
        for consensus in ("raft", "paxos"):
            _pack(consensus, code, Path(folder) / consensus)


if __name__ == "__main__":
    main()
