"""Real nodes that are slow, but do not fail, repeat nothing and fail no read."""

import socket
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from cluster.processes import Cluster, wait_until
from support.resp import encoded

ENDLESS = "while true do redis.call('GET', KEYS[1]) end"
LEADER, FOLLOWER, IDLE = "eu-1", "us-1", "ap-1"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    settings = {"shards": 2, "leaders": ["eu"], "timing": {"election_ms": 3000}}
    with Cluster(tmp_path_factory.mktemp("busy"), {"eu": 1, "us": 1, "ap": 1}, settings) as made:
        made.start()
        made.healthy(LEADER)
        for name in (LEADER, FOLLOWER):
            wait_until(lambda name=name: made.call(name, "INCR", "open", db=1), "it is open")
            made.call(name, "MSET", "a", 0, "b", 0)
        time.sleep(5)  # the preferred leader takes over
        yield made


@contextmanager
def held(cluster: Cluster, db: int) -> Iterator[None]:
    """Keep a script running in the shard of the key "a"."""
    with cluster.connect(LEADER, db=db) as caller:
        caller.send(("EVAL", ENDLESS, 1, "a"))
        wait_until(lambda: "held by a script" in str(cluster.healthy(LEADER)), "the status says so")
        try:
            yield
        finally:
            assert cluster.call(LEADER, "SCRIPT", "KILL") == b"OK"


def send_and_close(cluster: Cluster, name: str, data: bytes, after_s: float) -> socket.socket:
    sock = cluster.socket_to(cluster.nodes[name])
    sock.connect((cluster.nodes[name].host, cluster.nodes[name].port))
    sock.sendall(data, socket.MSG_MORE * (not after_s))  # the end then shares its packet
    time.sleep(after_s)
    sock.shutdown(socket.SHUT_WR)
    return sock


def wait_for_end(sock: socket.socket) -> None:
    sock.settimeout(60)
    with sock:
        while sock.recv(2**16):
            pass


pytestmark = [
    pytest.mark.soak,
    pytest.mark.skipif(sys.platform != "linux", reason="it uses options of Linux's TCP"),
]


@pytest.mark.parametrize("db", [0, 1])
def test_only_clients_that_close_at_once_are_served(cluster: Cluster, db: int) -> None:
    select, incr = encoded("SELECT", db), encoded("INCR", "a")
    transaction = encoded("MULTI") + incr + encoded("INCR", "b") + encoded("EXEC")
    scripts = encoded("EVAL", "redis.call('INCR', KEYS[1])", 1, "a") * 100
    sent = [
        (name, it)
        for name in (LEADER, FOLLOWER)
        for it in (incr, incr * 1000, transaction, scripts)
    ]
    with held(cluster, db), ThreadPoolExecutor(len(sent)) as pool:
        socks = [*pool.map(lambda it: send_and_close(cluster, it[0], select + it[1], 3), sent)]
        socks += [send_and_close(cluster, it, select + incr * 10, 0) for it in (LEADER, FOLLOWER)]
        time.sleep(2)
    for sock in socks:
        wait_for_end(sock)
    assert [int(it or 0) for it in cluster.call(LEADER, "MGET", "a", "b", db=db)] == [20, 0]


def test_large_pipelines_through_a_follower_get_all_their_values(cluster: Cluster) -> None:
    cluster.call(LEADER, "SET", "large", bytes(10**6), db=1)

    def read(_: int) -> int:
        with cluster.connect(FOLLOWER, db=1) as reader:
            reader.send(*[("GET", "large")] * 30)
            return sum(len(reader.reply()) for _ in range(30))

    with ThreadPoolExecutor(10) as pool:
        assert list(pool.map(read, range(10))) == [30 * 10**6] * 10


def test_a_pop_that_a_write_has_confirmed_outlasts_a_long_script(cluster: Cluster) -> None:
    cluster.call(LEADER, "RPUSH", "jobs", "job", db=1)
    with cluster.connect(FOLLOWER, db=1) as worker:
        assert (worker.call("LPOP", "jobs"), worker.call("INCR", "taken")) == (b"job", 1)
    with held(cluster, 1):
        time.sleep(11)
    time.sleep(2)
    assert cluster.call(LEADER, "LLEN", "jobs", db=1) == 0


def test_a_node_that_has_only_paused_serves_the_clients_that_have_left(cluster: Cluster) -> None:
    cluster.pause(IDLE)
    late = send_and_close(cluster, IDLE, encoded("INCRBY", "accepted", 100), 1.0)
    prompt = send_and_close(cluster, IDLE, encoded("INCRBY", "accepted", 1), 0)
    cluster.resume(IDLE)
    wait_for_end(late)
    wait_for_end(prompt)
    assert cluster.call(IDLE, "INCR", "accepted") == 102
