"""Keys of every type on real nodes: long replies, and a split, a move, a backup and a restore."""

import time
from pathlib import Path
from typing import Any

import pytest
from cluster.processes import Cluster, wait_until
from cluster.test_backup import restore, run

#: Each key has one of these sizes. The larger needs steps, and a stream for its reply.
SIZES = (1, 3, 5000)
EXPIRY_MS = 4_000_000_000_000


def writes_and_read(kind: str, key: str, size: int) -> tuple[list[tuple[Any, ...]], list[Any]]:
    """Return the commands that fill a key of one type, and the command that reads all of it."""
    items = [b"\xff%d" % at for at in range(size)]
    pairs = [part for at, item in enumerate(items) for part in (repr(-at / 3), item)]
    entries = [("XADD", key, "*", "field", item) for item in items]
    return {
        "string": ([("SETBIT", key, size, 1)], ["GET", key]),
        "hash": ([("HSET", key, *pairs)], ["HGETALL", key]),
        "list": ([("LPUSH", key, b"", *items)], ["LRANGE", key, 0, -1]),
        "set": ([("SADD", key, b"", *items), ("SPOP", key)], ["SMEMBERS", key]),
        "zset": ([("ZADD", key, *pairs, "inf", b"")], ["ZRANGE", key, 0, -1, "WITHSCORES"]),
        "stream": (entries, ["XRANGE", key, "-", "+"]),
    }[kind]


KEYS = {
    f"{kind}:{size}:{copy}": (kind, size)
    for kind in ("string", "hash", "list", "set", "zset", "stream")
    for size in SIZES
    for copy in range(3)
}


def fill(cluster: Cluster, database: int) -> None:
    with cluster.connect("eu-1") as client:
        commands = [("SELECT", database), ("XADD", "empty", "MAXLEN", 0, "7-7", "field", 1)]
        for key, (kind, size) in KEYS.items():
            commands += writes_and_read(kind, key, size)[0]
            commands += [("PEXPIREAT", key, EXPIRY_MS)] * key.endswith("1")
        for at in range(0, len(commands), 1000):
            client.send(*commands[at : at + 1000])
            replies = [client.reply() for _ in commands[at : at + 1000]]
            assert not [reply for reply in replies if isinstance(reply, Exception)]


def contents(cluster: Cluster, name: str) -> dict[tuple[int, str], Any]:
    """Return all values, with their expiries and sizes, as a client of this node reads them."""
    found = {}
    with cluster.connect(name, seconds=30) as client:
        client.call("HELLO", 3)
        for database in (0, 1):
            client.call("SELECT", database)
            assert client.call("DBSIZE") == len(KEYS) + 1
            assert "smaller than" in str(client.call("XADD", "empty", "7-7", "field", 1))
            for key, (kind, size) in KEYS.items():
                assert client.call("TYPE", key) == kind.encode()
                assert client.call("PEXPIRETIME", key) == (EXPIRY_MS if key[-1] == "1" else -1)
                value = client.call(*(read := writes_and_read(kind, key, 0)[1]))
                assert kind == "string" or len(value) == size + (kind in ("list", "zset"))
                client.send(["MULTI"], read, ["EXEC"])
                assert [client.reply() for _ in range(3)][2] == [value]
                found[database, key] = value, client.call("MEMORY", "USAGE", key)
    return found


@pytest.mark.soak
def test_every_type_survives(tmp_path: Path) -> None:
    settings = {"shards": 1, "timing": {"election_ms": 1500}}
    file = tmp_path / "backup"
    with Cluster(tmp_path / "old", settings=settings) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        for database in (0, 1):
            fill(cluster, database)
        expected = contents(cluster, "eu-1")
        cluster.admin("eu-1", "split", "--shards=3")
        wait_until(lambda: len(cluster.call("eu-2", "CLUSTER", "SHARDS")) == 3, "the split")
        assert contents(cluster, "eu-2") == expected
        # In the end, every replica has received its state as a snapshot from another node.
        for old, new in (("eu-1", "eu-4"), ("eu-2", "eu-5"), ("eu-3", "eu-6")):
            cluster.join(new, old)
            cluster.healthy(new)
            cluster.admin(new, "remove", old)
            cluster.kill(old)
        assert contents(cluster, "eu-4") == expected
        run("backup", file, "--dir", cluster.nodes["eu-4"].directory)
    with Cluster(tmp_path / "new", settings=settings | {"shards": 3}) as cluster:
        restore(file, cluster, int(time.time()))
        cluster.start()
        cluster.healthy("eu-1")
        for name in cluster.nodes:
            assert contents(cluster, name) == expected
