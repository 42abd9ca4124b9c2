"""What Redis clients see of databases at a memory limit, after a split, and without a majority."""

import itertools
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

import pytest
import redis
from cluster.processes import Cluster, wait_until
from cluster.test_clients import NODES, client_of
from cluster.test_residency import database as status_of
from redis.exceptions import OutOfMemoryError

pytestmark = pytest.mark.soak


def accepts_data(client: redis.Redis) -> bool:
    try:
        return bool(client.set("small", 1))
    except OutOfMemoryError:
        return False


def test_a_full_database_refuses_only_its_own_growth(cluster: Cluster) -> None:
    cluster.admin("eu-1", "set", "--db", "1", "memory", "1MB")
    with client_of(cluster, "eu-1", db=1) as client:
        client.set("large", bytes(2**21))
        wait_until(lambda: not accepts_data(client), "the database is full")
        for name in NODES:
            with client_of(cluster, name, db=1) as full:
                with pytest.raises(OutOfMemoryError, match="cluster set --db 1 memory"):
                    full.pipeline().incr("n").execute()
                replies = full.pipeline(False).set("a", 1).delete("a").execute(False)
                assert [type(reply) for reply in replies] == [OutOfMemoryError, int]
                assert full.strlen("large") == 2**21
            for database in (0, 2):
                with client_of(cluster, name, db=database) as other:
                    assert accepts_data(other)
        cluster.admin("eu-1", "set", "--db", "1", "memory", "3MB")
        wait_until(lambda: accepts_data(client), "the limit is raised")
        client.set("larger", bytes(2**21))
        wait_until(lambda: not accepts_data(client), "the database is full again")
        assert client.delete("larger") == 1
        wait_until(lambda: accepts_data(client), "the deletion has made room")


def test_databases_between_the_shards_of_a_split(tmp_path: Path) -> None:
    with Cluster(tmp_path, settings={"shards": 1}) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        keys = [{f"{db}:{at}".encode(): 1 for at in range(3000)} for db in range(3)]
        with (
            client_of(cluster, "eu-1") as zero,
            client_of(cluster, "eu-2", db=1) as one,
            client_of(cluster, "eu-3", db=2) as two,
        ):
            zero.mset(keys[0])
            one.mset(keys[1])
            cluster.admin("eu-1", "split", "--shards", "3")
            wait_until(lambda: len(cluster.call("eu-1", "CLUSTER", "SHARDS")) == 3, "the split")
            two.mset(keys[2])
            for client, own in zip((zero, one, two), keys, strict=True):
                assert set(client.scan_iter(count=500)) == set(client.keys()) == set(own)
                assert client.dbsize() == client.exists(*own) == len(own)
            assert zero.flushdb()
            assert [it.dbsize() for it in (zero, one, two)] == [0, 3000, 3000]
            assert one.flushall()
            assert two.dbsize() == 0


def test_without_a_majority_no_database_is_created_or_called_empty(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        with client_of(cluster, "eu-1", db=3, socket_timeout=30) as client:
            client.set("a", 1)
            cluster.kill("eu-2", "eu-3")
            log = cluster.nodes["eu-1"].log
            wait_until(lambda: "closing clients" in log.read_text("utf-8"), "it is cut off")
            # A later client waits for a leader, which takes longer than the coordinator's lease.
            with pytest.raises(ConnectionError):
                cluster.call("eu-1", "SET", "a", 2, db=3, seconds=30)
            assert "client closed: its command got no answer" in log.read_text("utf-8")
            with cluster.connect("eu-1") as reader, cluster.connect("eu-1") as writer:
                reader.send(("SELECT", 1), ("GET", "a"))
                writer.send(("SELECT", 2), ("SET", "a", 1))
                for connection, words in ((reader, "which databases"), (writer, "database 2")):
                    connection.sock.settimeout(30)
                    connection.reply()
                    assert words in str(connection.reply())
        cluster.start("eu-2")
        with client_of(cluster, "eu-1", db=2, socket_timeout=30) as client:
            assert client.get("a") is None
            assert client.incr("a") == 1


@pytest.mark.soak("paxos")
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_writes_take_effect_once_while_leaders_are_killed(tmp_path: Path, consensus: str) -> None:
    with Cluster(tmp_path, settings={"shards": 1, "consensus": consensus}) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        with client_of(cluster, "eu-1", db=1) as client:
            client.set("n", 0)
        is_over = Event()

        def work(name: str, key: str) -> int:
            with cluster.connect(name, seconds=20) as connection:
                connection.call("SELECT", 1)
                for count in itertools.count(1):
                    connection.send(["MULTI"], ["INCR", "n"], ["LPUSH", key, count], ["EXEC"])
                    assert [connection.reply() for _ in range(4)][3][1] == 1
                    assert connection.call("RPOP", key) == b"%d" % count
                    assert connection.call("INCR", key + ":count") == count
                    if is_over.is_set():
                        break
            return count

        total = 0
        for turn in range(3):
            leader = wait_until(lambda: status_of(cluster, "eu-1", 1).get("leader"), "a leader")
            others = [name for name in NODES if name != leader]
            is_over.clear()
            with ThreadPoolExecutor(8) as pool:
                jobs = [pool.submit(work, others[at % 2], f"{turn}:{at}") for at in range(8)]
                try:
                    time.sleep(0.5)
                    cluster.kill(leader)
                    time.sleep(0.5)
                finally:
                    is_over.set()
                total += sum(job.result() for job in jobs)
            cluster.start(leader)
            cluster.healthy(leader)
            with client_of(cluster, leader, db=1) as client:
                assert client.incrby("n", 0) == total
