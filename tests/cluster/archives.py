"""The directories that a release of each feature level left behind when its nodes were killed.

    python tests/cluster/archives.py LEVEL...     writes data/level-LEVEL.tar.xz from git's history

An archive has a folder for each consensus algorithm. In it, `store` has three nodes and
`expected.json`, which is what their release answered. From level 5 on, `objects` has three members
of the program in `replicated/books.py`. Each log has snapshots, later entries and two terms.
"""

import io
import json
import sys
import tarfile
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

if __name__ == "__main__":
    sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from cluster import releases
from cluster.cells import CellCluster
from cluster.processes import Node, wait_until
from replicated.books import program

from ringleader.limits import CONFIRM_DOUBT_S

DATA = Path(__file__).resolve().with_name("data")
#: The commit that has written each level. That of level 3 can also be held back at level 2.
COMMITS = {
    1: "7056923", 2: "cedc895", 3: "cedc895", 4: "dddec4b", 5: "0535a34e",
    6: "fc3adc7d", 7: "172f0573", 8: "8da516cc", 9: "63fb26fa", 10: "671bf445",
    11: "f60d92a1",
}  # fmt: skip
#: The number of orders in the book of `objects`.
ORDERS = 150
#: In ms since 1970: the year 2100.
LATER_MS = 4_102_444_800_000
#: No test has these ports, so the nodes of an unpacked cluster all have new addresses.
_FIRST_PORT = 9_300
_READS = {
    b"string": ("GET",),
    b"hash": ("HGETALL",),
    b"list": ("LRANGE", 0, -1),
    b"set": ("SMEMBERS",),
    b"zset": ("ZRANGE", 0, -1, "WITHSCORES"),
    b"stream": ("XRANGE", "-", "+"),
}


def unpack(level: int, consensus: str, folder: Path) -> Path:
    """Unpack an archive, and return the folder that has `store` and `objects`."""
    releases.unpack((DATA / f"level-{level}.tar.xz").read_bytes(), folder)
    return folder / consensus


def settings(level: int, consensus: str) -> dict[str, object]:
    """Return the settings of the store in an archive."""
    return {"consensus": consensus, "shards": 2} | ({"locks": {}} if level >= 2 else {})


def contents(cluster: CellCluster, node: str, level: int) -> dict[str, str]:
    """Return all that a cluster of this level can have stored, as `node` answers."""
    found = {}
    for db in range(2 if level >= 5 else 1):
        with cluster.connect(node, db=db) as client:
            cursor = None
            while cursor != b"0":
                cursor, keys = _checked(client.call("SCAN", cursor or 0))
                for key in keys:
                    kind = _checked(client.call("TYPE", key))
                    value = _checked(client.call(_READS[kind][0], key, *_READS[kind][1:]))
                    value = sorted(value) if kind == b"set" else value
                    found[f"{db} {key!r}"] = repr([value, client.call("PEXPIRETIME", key)])
    if level >= 2:
        cell = cluster.client(node)
        for name in cell.get_children("/kept"):
            data, stat = cell.get(f"/kept/{name}")
            found[f"/kept/{name}"] = repr([data, stat.czxid, stat.version])
    if level >= 6:
        found["groups"] = repr(cluster.call(node, "XPENDING", "stream", "readers"))
        with cluster.connect(node) as client:
            found["user"] = repr(_checked(client.call("AUTH", "reader", "a long password")))
    return found


def _checked(reply: Any) -> Any:
    if isinstance(reply, Exception):
        raise reply
    return reply


class _Released(CellCluster):
    """Stays at its level, and takes a snapshot after every few kB."""

    level = 1

    def command(self, node: Node) -> list[str]:
        code = "from ringleader import limits; limits.SHARD_SNAPSHOT_BYTES_MIN = 4096; "
        code += "limits.SHARD_KEEP_ENTRIES = 8; "
        if self.level == 2:
            code += "from ringleader.node.cluster import level; level.NEWEST = 2; "
        code += "from ringleader.cli.app import app; app()"
        return [sys.executable, "-c", code, *super().command(node)[3:]]


def _write(cluster: CellCluster, level: int, tag: str) -> None:
    """Use each kind of data that the level has."""
    for db in range(2 if level >= 5 else 1):
        commands: list[tuple[Any, ...]] = [
            ("SET", f"later:{tag}", "v", "PXAT", LATER_MS),
            ("HSET", "hash", tag, "1", "a", "2", "", ""),
            ("INCRBY", "counter", 7),
            ("SET", "gone", "v"),
            ("DEL", "gone"),
            *(("MULTI",), ("INCR", "{n}1"), ("APPEND", "{n}2", tag), ("EXEC",)),
        ]
        if level >= 5:
            commands += [
                ("RPUSH", "list", "popped", tag, "last"),
                ("BLPOP", "list", 1),
                ("SADD", "set", tag, "both"),
                ("ZADD", "zset", 1.5, tag, 2, "both"),
                ("XADD", "stream", "*", "field", tag),
                ("PFADD", "visitors", tag, "both"),
                ("EVAL", "return redis.call('LPUSH', KEYS[1], ARGV[1])", 1, "scripted", tag),
                *(("MULTI",), ("INCR", "a"), ("INCR", "b"), ("EXEC",)),  # in two shards
            ]
        if level >= 9:
            commands.append(("ZUNIONSTORE", "{zset}union", 1, "zset"))
        with cluster.connect("eu-2", db=db, seconds=30) as client:
            for command in commands:
                _checked(client.call(*command))
            if db and level >= 8:  # until the pop is confirmed, or the next start would return it
                time.sleep(CONFIRM_DOUBT_S + 2)
    if level >= 2:
        cell = cluster.client("eu-1")
        cell.set(cell.create(f"/kept/{tag}-", b"first", sequence=True, makepath=True), b"\0\xff")


def _make_store(level: int, consensus: str, code: Path, folder: Path) -> None:
    with _Released(folder, settings=settings(level, consensus)) as cluster:
        cluster.level = level
        for at, node in enumerate(cluster.nodes.values()):
            ports = range(_FIRST_PORT + 4 * at, _FIRST_PORT + 4 * at + 4)
            node.port, node.peer_port, node.http_port, node.locks_port = ports
            node.release = code
        cluster.write_config()
        cluster.start()
        for name in cluster.nodes if level > 1 else ():
            wait_until(lambda it=name: cluster.call(it, "CLUSTER", "LEVEL") == level, "its level")
        if level >= 5:
            wait_until(lambda: cluster.call("eu-1", "SET", "first", 1, db=1), "the database opens")
        if level >= 8:
            cluster.admin("eu-1", "set", "--db", "1", "redeliver", "on")
        if level >= 11:
            cluster.admin("eu-1", "set", "--db", "3", "redeliver", "off")
        _write(cluster, level, "early")
        if level >= 6:
            cluster.call("eu-1", "ACL", "SETUSER", "reader", "on", ">a long password", "+@read")
            cluster.call("eu-1", "XGROUP", "CREATE", "stream", "readers", 0)
            cluster.call("eu-1", "XREADGROUP", "GROUP", "readers", "r", "STREAMS", "stream", ">")
        for number in range(60):
            cluster.call("eu-1", "SET", f"key:{number}", b"\x00\xff" * 50 + b"%d" % number)
        wait_until(lambda: [*folder.glob("eu-*/log/*.snapshot")], "a snapshot")
        cluster.kill(leader := cluster.leader("hash"))
        cluster.start(leader)
        cluster.wait_ready()
        wait_until(lambda: contents(cluster, "eu-2", level), "all groups serve")
        _write(cluster, level, "late")
        expected = contents(cluster, "eu-1", level)
    (folder / "expected.json").write_text(json.dumps(expected, indent=0), "utf-8")
    for path in (cluster.config, *(node.log for node in cluster.nodes.values())):
        path.unlink()


def _make_objects(level: int, consensus: str, code: Path, folder: Path) -> None:
    folder.mkdir()
    peers = {name: f"127.0.0.1:{_FIRST_PORT + at}" for at, name in enumerate("abc")}
    with ExitStack() as stack:

        def start(name: str) -> Any:
            options = {"me": name, "members": peers, "directory": name, "consensus": consensus}
            return stack.enter_context(program(folder, options, code, has_all_types=level > 5))

        members = [start(name) for name in peers]
        members[0](f"[book.add(Order(str(at))) for at in range({ORDERS - 5})]")
        wait_until(lambda: [*folder.glob("*/log/*.snapshot")], "a snapshot")
        for member in members:
            member.process.kill()
            member.process.wait()
        members = [start(name) for name in peers]
        members[1](f"[book.add(Order(str(at))) for at in range({ORDERS - 5}, {ORDERS})]")
        if level > 5:
            members[2]("it.get('keyed', timeout=120).add.with_key('key')(Order('once'))")


def _pack(folder: Path, archive_path: Path) -> None:
    with tarfile.open(archive_path, "w:xz", preset=9) as archive:
        for path in filter(Path.is_file, sorted(folder.rglob("*"))):
            data = path.read_bytes()
            if path.suffix == ".log":  # it is made longer than its records, with zeros
                data = data[: len(data.rstrip(b"\0")) // 4096 * 4096 + 4096]
            info = tarfile.TarInfo(str(path.relative_to(folder)))
            info.size, info.mode = len(data), 0o600
            archive.addfile(info, io.BytesIO(data))


def make(level: int) -> None:
    with tempfile.TemporaryDirectory() as temporary:
        code, root = releases.release(COMMITS[level], Path(temporary)), Path(temporary, "archive")
        if level == 9:  # it reads this attribute before it sets it, which works once it is compiled
            path = code / "ringleader/services/store/redis/session.py"
            line = "        self.rights: Rights | None = None\n"
            text = path.read_text("utf-8").replace(line, f"{line}        self.receipts = None\n")
            path.write_text(text, "utf-8")
        for consensus in ("raft", "paxos"):
            _make_store(level, consensus, code, root / consensus / "store")
            if level >= 5:
                _make_objects(level, consensus, code, root / consensus / "objects")
        _pack(root, DATA / f"level-{level}.tar.xz")


if __name__ == "__main__":
    for each in sys.argv[1:]:
        make(int(each))
