"""A database with `replicas eu=3` never reaches a disk outside eu."""

import secrets
import time
from pathlib import Path
from typing import Any

import pytest
from cluster.cells import CellCluster
from cluster.processes import Cluster, wait_until
from cluster.test_backup import run

KEYS = [b"%d" % number for number in range(20)]


def holders(cluster: Cluster, value: bytes) -> set[str]:
    """Return the nodes that have this value in any of their files, including their text logs."""

    def has(path: Path) -> bool:
        try:
            return value in path.read_bytes()
        except FileNotFoundError, IsADirectoryError:  # a running node deletes files
            return False

    return {
        name
        for name, node in cluster.nodes.items()
        if any(map(has, [node.log, *node.directory.rglob("*")]))
    }


def database(cluster: Cluster, asked: str, number: int) -> dict[str, Any]:
    """Return what `cluster status` says of a database, or {} if it does not list it."""
    listed = cluster.admin(asked, "status", codes=(0, 1)).get("databases", ())
    return next((each for each in listed if each["number"] == number), {})


def wait_until_whole(cluster: Cluster, without: str = "") -> set[str]:
    """Wait until database 2 has three working replicas, none of them on `without`; return them."""

    def whole() -> set[str]:
        found = database(cluster, "us-1", 2)
        is_whole = found.get("state") == "ready" and without not in found["replicas"]
        return set(found["replicas"]) if is_whole else set()

    found: set[str] = wait_until(whole, f"database 2 is whole without {without!r}", step=0.3)
    assert len(found) == 3
    return found


@pytest.mark.soak
def test_repair_replacement_and_restore_keep_a_database_in_eu(
    tmp_path: Path, consensus: str
) -> None:
    secret, znode, public = (secrets.token_hex(16).encode() for _ in range(3))
    file, copy = tmp_path / "backup", tmp_path / "copy"
    settings = {"consensus": consensus, "shards": 1, "locks": {}}
    with CellCluster(tmp_path / "old", dcs={"eu": 4, "us": 1}, settings=settings) as old:
        old.start()
        old.healthy("us-1")
        old.admin("us-1", "set", "--db", "2", "replicas", "eu=3", "memory", "1GB")
        old.admin("us-1", "set", "lock-replicas", "eu=3")
        for db, value in ((0, public), (1, public), (2, secret)):  # us-1 relays the secret
            assert old.call("us-1", "SET", "k", value, db=db, seconds=20) == b"OK"
        old.admin("us-1", "split", "--shards", "2")  # its number follows the databases
        assert old.call("us-1", "MSET", *(it for key in KEYS for it in (key, key))) == b"OK"
        first = wait_until_whole(old)
        old.client("eu-1", "eu-2").create("/z", znode)
        old.end_clients()

        old.admin("us-1", "set", "repair-after", "2s")
        old.kill(dead := min(first))
        repaired = wait_until_whole(old, without=dead)
        old.admin("us-1", "set", "repair-after", "30m")
        old.join("eu-5", max(repaired), replaces=(replaced := min(repaired)))
        last = wait_until_whole(old, without=replaced)
        assert "eu-5" in last
        assert old.call("us-1", "GET", "k", db=2) == secret
        made = run("backup", file, "--config", old.config, "--prefer", "us-1")
        assert [(it["number"], it["keys"]) for it in made["databases"]] == [(1, 1), (2, 1)]
        old.kill()
        assert last <= holders(old, secret) <= old.nodes.keys() - {"us-1"}
        assert "us-1" in holders(old, public)
        survivors = [f"--from-dir={old.nodes[name].directory}" for name in last]
        rescued = run("backup", tmp_path / "rescued", *survivors, "--db", 2)
        assert (rescued["databases"], rescued["doubtful"]) == (made["databases"][1:], [])

    run("backup", copy, "--copy-of", file, "--for-dc", "us")
    assert secret in file.read_bytes()
    assert secret not in copy.read_bytes()
    settings["shards"] = 2
    with CellCluster(tmp_path / "new", dcs={"us": 1, "eu": 3}, settings=settings) as new:
        token = int(time.time())
        for name, node in new.nodes.items():
            source = file if node.dc == "eu" else copy
            run("restore", source, "--config", new.config, "--node", name, "--token", token)
        new.start()
        assert wait_until_whole(new) == {"eu-1", "eu-2", "eu-3"}
        assert [new.call("us-1", "GET", "k", db=db) for db in range(3)] == [public, public, secret]
        assert new.call("us-1", "MGET", *KEYS) == KEYS
        assert new.client("eu-1").get("/z")[0] == znode
        new.end_clients()
        status = new.healthy("us-1")
        assert status["policy"]["cell_replicas"] == {"eu": 3}
        assert database(new, "us-1", 2)["memory_bytes"] == made["databases"][1]["memory_bytes"] > 0
        assert new.call("us-1", "SET", "later", secret, db=2) == b"OK"
        new.kill()
        new.start("us-1", "eu-2", "eu-3")
        assert wait_until(lambda: new.call("us-1", "GET", "later", db=2), "it reopens") == secret
        new.kill()
        assert holders(new, secret) == holders(new, znode) == {"eu-1", "eu-2", "eu-3"}
        assert "us-1" in holders(new, public)
