"""Once a user has the right `reserve`, only such users may fill the last tenth of the memory."""

from pathlib import Path
from typing import Any

import pytest
from cluster.processes import Cluster, Connection, wait_until

pytestmark = pytest.mark.ci

SCRIPT = "return redis.call('HINCRBY', KEYS[1], ARGV[1], 1)"


def growth(connection: Connection, name: str) -> list[bool]:
    """Return, for each way to add data, whether it is refused for lack of memory."""
    script = ("EVAL", SCRIPT, 1, "hash", name)
    attempts: list[list[Any]] = [
        [("LPUSH", "jobs", "x")],
        [("SET", name, 1)],
        [("SET", name, 1), ("SET", name, 2)],
        [script],
        [("MULTI",), ("INCR", name), ("EXEC",)],
        [("MULTI",), ("RPUSH", "jobs", "y"), script, ("EXEC",)],
    ]
    refused = []
    for commands in attempts:
        connection.send(*commands)
        refused.append("OOM" in str([connection.reply() for _ in commands][-1]))
    return refused


def test_the_right_opens_the_reserve_or_else_a_pop_does(tmp_path: Path) -> None:
    with Cluster(tmp_path, settings={"shards": 1, "timing": {"election_ms": 2000}}) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        cluster.call("eu-1", "SET", "filling", bytes(920_000), db=1)
        cluster.admin("eu-1", "set", "--db", "1", "memory", "1000000")
        cluster.call("eu-1", "ACL", "SETUSER", "worker", "on", ">secret", "~*", "&*", "+@all")
        producers = [cluster.connect(name, db=1) for name in cluster.nodes]
        workers = [cluster.connect(name, db=1) for name in cluster.nodes]
        try:
            assert {it.call("AUTH", "worker", "secret") for it in workers} == {b"OK"}
            wait_until(lambda: growth(producers[0], "first")[0], "pushes are refused")
            assert growth(workers[1], "without") == [True, False, False, False, False, True]

            cluster.call("eu-1", "ACL", "SETUSER", "worker", "reserve")
            assert b"reserve" in workers[0].call("ACL", "GETUSER", "worker")[1]
            for number, (producer, worker) in enumerate(zip(producers, workers, strict=True)):
                assert growth(producer, f"producer{number}") == [True] * 6
                assert growth(worker, f"worker{number}") == [False] * 6
                assert cluster.call("eu-1", "LREM", "jobs", -1, "y", db=1) == 1

            workers[0].call("SET", "rest", bytes(90_000))
            wait_until(lambda: all(growth(workers[1], "full")), "the limit holds for all")
            workers[0].call("DEL", "rest")
            cluster.call("eu-1", "ACL", "SETUSER", "worker", "noreserve")
            wait_until(lambda: not growth(producers[1], "again")[1], "only pushes are refused")
            assert growth(workers[2], "revoked")[0]
            assert producers[2].call("RPOP", "jobs")  # which makes its host that of a worker
            assert not growth(workers[2], "beside a worker")[0]
        finally:
            for connection in (*producers, *workers):
                connection.close()
