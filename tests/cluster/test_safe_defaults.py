"""With default settings, real nodes lose no job, invite no second write and leak nothing."""

import contextlib
import os
import shutil
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster.processes import Cluster, Connection, wait_until
from hiredis import ReplyError

pytestmark = pytest.mark.ci
ONE_SHARD = {"shards": 1, "timing": {"election_ms": 1000}}


def connect(cluster, name, source="127.0.0.1", database=0):
    sock = socket.create_connection(("127.0.0.1", cluster.nodes[name].port), 60, (source, 0))
    (connection := Connection(sock)).call("SELECT", database)
    return connection


def test_a_stopping_node_lets_a_worker_record_its_last_job(tmp_path):
    with Cluster(tmp_path, settings=ONE_SHARD) as cluster, ThreadPoolExecutor() as pool:
        cluster.start()
        cluster.call("eu-1", "RPUSH", "q", *range(1000))
        with connect(cluster, "eu-1") as pops, connect(cluster, "eu-1") as records:
            job, stopped = pops.call("BLPOP", "q", 0)[1], pool.submit(cluster.stop, "eu-1")
            while True:
                time.sleep(0.3)
                assert records.call("SADD", "taken", job) == 1
                try:
                    job = pops.call("BLPOP", "q", 0)[1]
                except OSError:
                    break
        assert stopped.result() == {"eu-1": 0}
        with connect(cluster, "eu-2") as other:
            assert other.call("SCARD", "taken") + other.call("LLEN", "q") == 1000


@pytest.mark.parametrize("uses_sentinel", [False, True])
def test_a_write_in_flight_is_answered_when_its_node_is_cut_off(tmp_path, uses_sentinel):
    """A client of Sentinel can go elsewhere, so it does not wait for the command's timeout."""
    limits = {"patience_ms": 600_000} if uses_sentinel else {}
    settings = {"timing": {"election_ms": 500}, "limits": limits}
    with Cluster(tmp_path, settings=ONE_SHARD | settings) as cluster:
        cluster.start()
        with connect(cluster, "eu-1", database=1) as first:
            wait_until(lambda: first.call("SET", "made", 1) == b"OK", "database 1 serves")

        def increments():
            """Return the reply, or None if the leader had changed, and the write did not begin."""
            leader = cluster.healthy("eu-1")["databases"][0]["leader"]
            if uses_sentinel:
                assert cluster.call(leader, "SENTINEL", "MASTERS")
            with connect(cluster, leader, database=1) as client, contextlib.ExitStack() as stack:
                client.call("SET", "awake", 1)
                for name in cluster.nodes.keys() - {leader}:
                    cluster.pause(name)
                    stack.callback(cluster.resume, name)
                with contextlib.suppress(ConnectionError):
                    return client.call("INCR", "orders")
            return None

        assert str(wait_until(increments, "a write is in flight")).startswith("UNCERTAIN")
        assert wait_until(lambda: [cluster.call("eu-1", "GET", "orders", db=1)], "it serves") in (
            [None],
            [b"1"],
        )


def test_a_worker_has_half_of_the_reserve_and_so_has_a_producer_beside_it(tmp_path):
    def fill(connection):
        count = 0
        while not isinstance(reply := connection.call("RPUSH", "q", b"x" * 10_000), ReplyError):
            count += 1
        assert str(reply).startswith("OOM")
        return count

    settings = ONE_SHARD | {"limits": {"memory_bytes_max": 4_000_000}}
    with Cluster(tmp_path, settings=settings) as cluster:
        cluster.start()
        name = min(cluster.nodes.keys() - {cluster.leader("q")})
        with (
            connect(cluster, name) as producer,
            connect(cluster, name, "127.0.0.2") as worker,
            connect(cluster, name, "127.0.0.2") as beside,
        ):
            assert fill(producer) > 300
            assert fill(beside) == 0
            assert worker.call("BLPOP", "empty", 0.01) is None
            assert fill(producer) == 0
            assert 15 <= fill(beside) <= 25
            assert worker.call("HSET", "unacked", "job", b"x" * 10_000) == 1


def test_a_split_repeats_no_job(tmp_path):
    with Cluster(tmp_path, settings=ONE_SHARD) as cluster, ThreadPoolExecutor() as pool:
        cluster.start()
        cluster.call("eu-1", "RPUSH", "q", *range(5000))
        split, jobs = pool.submit(cluster.admin, "eu-1", "split", "--shards", "2", "--force"), []
        with connect(cluster, "eu-2") as worker:
            while not split.done():
                jobs.append(int(worker.call("BLPOP", "q", 0)[1]))
                time.sleep(0.02)
        split.result()
        jobs += map(int, cluster.call("eu-1", "LRANGE", "q", 0, -1))
        assert jobs == [*range(5000)]


def test_a_slow_reader_keeps_its_elements(tmp_path):
    with Cluster(tmp_path, settings=ONE_SHARD) as cluster:
        cluster.start()
        elements = [b"%04d" % at * 4000 for at in range(100)]
        cluster.call("eu-1", "RPUSH", "q", *elements)
        (sock := socket.socket()).setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2**12)
        sock.connect(
            ("127.0.0.1", cluster.nodes[min(cluster.nodes.keys() - {cluster.leader("q")})].port)
        )
        with Connection(sock) as reader:
            reader.send(*[["LPOP", "q"]] * 100)
            time.sleep(13)
            assert [reader.reply() for _ in elements] == elements
            time.sleep(1)
        assert cluster.call("eu-1", "LLEN", "q") == 0


@pytest.mark.parametrize(
    ("consensus", "how"), [("raft", "replaced"), ("paxos", "emptied"), ("raft", "overwritten")]
)
def test_a_copy_decides_no_election(tmp_path, consensus, how):
    with Cluster(tmp_path / "c", settings=ONE_SHARD | {"consensus": consensus}) as cluster:
        cluster.start()
        directory, pid = cluster.nodes["eu-3"].directory, cluster.nodes["eu-3"].process.pid
        os.kill(pid, signal.SIGSTOP)  # the node does not restart between the copy and the write
        shutil.copytree(directory, tmp_path / "copy")
        os.kill(pid, signal.SIGCONT)
        cluster.kill("eu-2")
        wait_until(lambda: cluster.call("eu-1", "SET", "late", 1) == b"OK", "two nodes write")
        (copied,) = os.listdir(tmp_path / "copy" / "mark")
        wait_until(lambda: not (directory / "mark" / copied).exists(), "the mark is renamed")
        cluster.kill("eu-1", "eu-3")
        if how == "replaced":
            directory.rename(tmp_path / "discarded")
        elif how == "emptied":
            for each in [*directory.rglob("*")]:
                each.is_dir() or each.unlink()
        shutil.copytree(tmp_path / "copy", directory, dirs_exist_ok=True)
        cluster.launch("eu-2", "eu-3")
        wait_until(
            lambda: cluster.call("eu-2", "PING") and cluster.call("eu-3", "PING"), "they run"
        )
        with pytest.raises(ReplyError, match="CLUSTERDOWN"):
            cluster.call("eu-2", "SET", "after", 1)
        cluster.start("eu-1")
        assert cluster.call("eu-2", "GET", "late") == b"1"
        log = cluster.nodes["eu-3"].log
        wait_until(lambda: "vote counts again" in log.read_text(encoding="utf-8"), "it catches up")
        cluster.kill("eu-1", "eu-3")
        cluster.start("eu-3")
        assert cluster.call("eu-3", "GET", "late") == b"1"


def test_a_scheduled_backup_leaves_out_what_must_not_be_in_its_datacenter(tmp_path):
    (folder := tmp_path / "backups").mkdir()
    schedule = {"nodes": ["us-1"], "dir": str(folder), "interval_s": 2}
    with Cluster(tmp_path / "c", {"eu": 1, "us": 1}, ONE_SHARD | {"backup": schedule}) as cluster:
        cluster.start()
        cluster.admin("eu-1", "set", "--db", "4", "replicas", "eu=1")
        for database, value in (4, "must stay in eu"), (0, "may travel"):
            with connect(cluster, "eu-1", database=database) as client:
                assert client.call("SET", "key", value) == b"OK"

        def saved():
            return b"".join(it.read_bytes() for it in folder.rglob("*.backup"))

        assert b"stay in eu" not in wait_until(lambda: b"travel" in saved() and saved(), "a backup")
        wait_until(
            lambda: (
                "no scheduled backup has database 4"
                in str(cluster.admin("eu-1", "status", codes=(0, 1)))
            ),
            "it warns",
        )
        refusal = cluster.admin("eu-1", "add", "eu-2", "--dc", "EU", codes=(2,))
        assert "only in letter case" in str(refusal)
