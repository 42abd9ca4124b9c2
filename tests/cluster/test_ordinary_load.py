"""Real nodes refuse and drop nothing because of latency, but shed what a disk cannot write."""

import resource
import shutil
import socket
import ssl
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
import redis
from click.testing import CliRunner
from cluster.pages import status
from cluster.processes import Cluster, Connection, Node, wait_until
from support.resp import encoded

from ringleader.cli.app import app

#: A busy machine neither changes the leader, nor lets a command time out.
SETTINGS = {"shards": 1, "timing": {"election_ms": 3000}, "limits": {"patience_ms": 30_000}}


@contextmanager
def on_a_slow_disk(folder: Path, sync_ms: int, bytes_per_s: float = 1e12) -> Iterator[Cluster]:
    """Yield one node whose disk has just become slow."""
    compiler = shutil.which("cc")
    if sys.platform != "linux" or compiler is None:
        pytest.skip("a C compiler, and Linux, make a disk slow")
    library, source = folder / "slow_disk.so", Path(__file__).with_name("slow_disk.c")
    subprocess.run([compiler, "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    environment = {
        "LD_PRELOAD": str(library),
        "SLOW_FILE": str(folder / "slow"),
        "SYNC_MS": str(sync_ms),
        "BYTES_PER_S": str(bytes_per_s),
    }
    with Cluster(folder / "cluster", {"eu": 1}, SETTINGS, environment=environment) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        (folder / "slow").touch()
        yield cluster


class Initialized(Cluster):
    """The cluster that `ringleader init` makes, with its nodes moved to free ports."""

    def write_config(self, **changes: object) -> None:
        super().write_config(locks={})
        made = self.directory / "made"
        machines = [f"{dc}=127.0.0.{at + 1}" for at, dc in enumerate(self.dcs)]
        options = "--users=eu", "--round-trips=eu-us=1,us-ap=1,eu-ap=1", "--tls-name=127.0.0.1"
        result = CliRunner().invoke(app, ["init", str(made), *machines, *options])
        assert result.exit_code == 0, result.output
        nodes = self.config.read_text("utf-8").partition("[[nodes]]")[2]
        for name in self.nodes:
            file = made / name / "cluster.toml"
            settings = file.read_text("utf-8").partition("[[nodes]]")[0]
            settings = settings.replace("/var/lib/ringleader", str(self.directory))
            file.write_text(f"{settings}[[nodes]]{nodes}", "utf-8")
        self.tls = ssl.create_default_context(cafile=made / "ca.pem")
        self.login = ["default", (made / "password").read_text("ascii").strip()]

    def command(self, node: Node) -> list[str]:
        file = self.directory / "made" / node.name / "cluster.toml"
        return [str(file) if it == str(self.config) else it for it in super().command(node)]

    def connect(self, name: str, **options: Any) -> Connection:
        connection = super().connect(name, **options)
        if (reply := connection.call("AUTH", *self.login)) != b"OK":
            connection.close()
            raise reply
        return connection


def outcomes(cluster: Cluster, name: str, rate: int, seconds: int, size: int = 1) -> Counter[str]:
    """Write at a steady rate, each time on a new connection. Count the replies by their code."""
    with ExitStack() as stack:
        connections, began_s = [], time.monotonic()
        for number in range(rate * seconds):
            time.sleep(max(0, began_s + number / rate - time.monotonic()))
            connections.append(stack.enter_context(cluster.connect(name, seconds=60)))
            connections[-1].send(("SET", "key", bytes(size)))
        replies = [it.reply() for it in connections]
    return Counter("OK" if it == b"OK" else str(it).split()[0] for it in replies)


def bulk_load(cluster: Cluster, name: str, count: int, length: int) -> Counter[str]:
    """Let `count` connections each send one pipeline of values of 5 kB. Count the replies."""

    def load(_: int) -> list[str]:
        with cluster.connect(name, seconds=60) as connection:
            connection.send(*[("SET", f"page:{at}", bytes(5000)) for at in range(length)])
            return [str(connection.reply()) for _ in range(length)]

    with ThreadPoolExecutor(count) as pool:
        return Counter(reply for replies in pool.map(load, range(count)) for reply in replies)


def check_that_nothing_is_shed(cluster: Cluster, name: str, size: int = 1) -> None:
    """Send ordinary writes, and then pipelines whose senders leave without their replies."""
    replies = outcomes(cluster, name, 50, 1, size) + outcomes(cluster, name, 100, 3, size)
    assert replies == {"OK": 350}
    for seconds in (0, 0.25, 1):
        with cluster.connect(name) as sender:
            sender.send(("PING",), *[("RPUSH", "events", "a", "b")] * 50)
            time.sleep(seconds)
    wait_until(lambda: cluster.call(name, "LLEN", "events") == 300, "all events have arrived")
    for each in cluster.nodes:
        own = status(cluster, each)
        assert (own["overloaded"], own["clients"]["dropped_commands"]) == ([], 0)


@pytest.mark.ci
def test_a_slow_disk_is_no_overload(tmp_path: Path) -> None:
    with on_a_slow_disk(tmp_path, 600) as cluster:
        check_that_nothing_is_shed(cluster, "eu-1")


@pytest.mark.ci
def test_a_distant_majority_is_no_overload(tmp_path: Path) -> None:
    wan = {"eu": {"us": 600, "ap": 600}, "us": {"ap": 600}}
    settings = {**SETTINGS, "leaders": ["eu"], "wan": wan}
    with Cluster(tmp_path, {"eu": 1, "us": 1, "ap": 1}, settings) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        check_that_nothing_is_shed(cluster, "us-1")


@pytest.mark.ci
def test_a_batch_job_is_served_and_keeps_the_queue_short(tmp_path: Path) -> None:
    with on_a_slow_disk(tmp_path, 600) as cluster, ExitStack() as stack:
        other, *workers = [
            stack.enter_context(cluster.connect("eu-1", seconds=60)) for _ in range(101)
        ]
        assert cluster.call("eu-1", "INCR", "count") == 1
        for worker in workers:
            worker.sock.sendall(encoded("INCR", "count") * 1000)
        for _ in range(3):
            time.sleep(0.4)  # the node takes in what it can
            other.send(("GET", "count"), ("INCR", "count"))
            before, count = int(other.reply()), other.reply()
            assert count - before < 32_000  # the gate has room for about 27,000
        assert {type(worker.reply()) for worker in workers for _ in range(1000)} == {int}


@pytest.mark.ci
def test_the_cluster_of_init_serves_a_user_with_tls_and_real_values(tmp_path: Path) -> None:
    with Initialized(tmp_path, {"eu": 1, "us": 1, "ap": 1}) as cluster:
        cluster.start()
        rules = "on", ">sesame", "~*", "+@all"
        wait_until(lambda: cluster.call("eu-1", "ACL", "SETUSER", "shop", *rules), "a user exists")
        cluster.login = ["shop", "sesame"]
        cluster.wait_ready()
        check_that_nothing_is_shed(cluster, "us-1", 5000)
        assert bulk_load(cluster, "us-1", 100, 100) == {"b'OK'": 10_000}


@pytest.mark.soak
@pytest.mark.parametrize(("has_tls", "at_once"), [(False, 2000), (True, 200)])
def test_a_pool_of_2000_opens_although_its_program_pauses(
    tmp_path: Path, has_tls: bool, at_once: int
) -> None:
    """A slow machine cannot do more handshakes at once before the first one times out."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 4096), hard))
    with Initialized(tmp_path, {"eu": 1, "us": 1, "ap": 1}) as cluster, ExitStack() as stack:
        if not has_tls:
            for file in tmp_path.glob("made/*/cluster.toml"):
                file.write_text(file.read_text("utf-8").replace("clients = true", ""), "utf-8")
            cluster.tls = None
        cluster.start()
        node, pool = cluster.nodes["eu-1"], []
        for _ in range(2000):
            sock = socket.create_connection((node.host, node.port))
            if cluster.tls:
                sock = cluster.tls.wrap_socket(
                    sock, server_hostname=node.host, do_handshake_on_connect=False
                )
                sock.setblocking(False)
                with suppress(ssl.SSLWantReadError):
                    sock.do_handshake()
            pool.append(stack.enter_context(Connection(sock)))
            if len(pool) % at_once == 0:
                time.sleep(1.5)
                for connection in pool[-at_once:]:
                    connection.sock.settimeout(30)
                    connection.send(("AUTH", *cluster.login))
        assert [it.reply() for it in pool] == [b"OK"] * 2000


@pytest.mark.soak
def test_a_bulk_load_on_a_slow_disk_is_served(tmp_path: Path) -> None:
    with on_a_slow_disk(tmp_path, 600) as cluster:
        assert bulk_load(cluster, "eu-1", 100, 200) == {"b'OK'": 20_000}


@pytest.mark.soak
@pytest.mark.parametrize("is_transaction", [False, True])
def test_redis_py_repeats_no_pipeline_of_a_bulk_load_that_outlasts_its_timeout(
    tmp_path: Path, is_transaction: bool
) -> None:
    """The disk needs 10 s for it. Version 8 of redis-py has this timeout by default."""

    def load(_: int) -> None:
        with redis.Redis(node.host, node.port, socket_timeout=5) as client:
            pipeline = client.pipeline(transaction=is_transaction).incr("runs")
            for at in range(150):
                pipeline.set(f"page:{at}", bytes(5000))
            pipeline.execute()

    with on_a_slow_disk(tmp_path, 5, bytes_per_s=7.5e6) as cluster, ThreadPoolExecutor(100) as pool:
        node = cluster.nodes["eu-1"]
        list(pool.map(load, range(100)))
        assert cluster.call("eu-1", "GET", "runs") == b"100"
        assert status(cluster, "eu-1")["clients"]["dropped_commands"] == 0


@pytest.mark.soak
def test_large_values_within_the_bandwidth_of_a_slow_disk_are_no_overload(tmp_path: Path) -> None:
    with on_a_slow_disk(tmp_path, 600) as cluster:
        assert outcomes(cluster, "eu-1", 60, 10, 50_000) == {"OK": 600}


@pytest.mark.ci
def test_a_disk_that_is_the_bottleneck_refuses_the_excess_and_recovers(tmp_path: Path) -> None:
    with on_a_slow_disk(tmp_path, 5, bytes_per_s=2e6) as cluster:
        peak = outcomes(cluster, "eu-1", 100, 8, 50_000)
        assert peak.keys() == {"OK", "TRYAGAIN"}
        assert peak["OK"] > 150  # half of what the disk can write meanwhile
        assert outcomes(cluster, "eu-1", 10, 5, 50_000) == {"OK": 50}


@pytest.mark.soak
def test_pipelines_whose_clients_give_up_on_a_slow_disk_do_not_all_end_late(tmp_path: Path) -> None:
    """25 arrive each second, and the disk writes 10. In the order of arrival, none is in time."""

    def is_in_time(number: int) -> bool:
        time.sleep(max(0, began_s + number / 25 - time.monotonic()))
        until_s = time.monotonic() + 5
        with suppress(OSError), cluster.connect("eu-1") as connection:
            connection.send(*[("SET", "key", bytes(5000))] * 40)
            for _ in range(40):
                connection.sock.settimeout(max(0.001, until_s - time.monotonic()))
                if connection.reply() != b"OK":
                    return False
            return True
        return False

    with on_a_slow_disk(tmp_path, 5, bytes_per_s=2e6) as cluster, ThreadPoolExecutor(200) as pool:
        began_s = time.monotonic()
        results = list(pool.map(is_in_time, range(25 * 22)))
    assert sum(results[25 * 8 : 25 * 18]) > 25  # a quarter of what the disk writes meanwhile
