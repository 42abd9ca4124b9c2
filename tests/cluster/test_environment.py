"""Nodes that their environment alone configures: bootstrap, joining, lost volumes, scaling down."""

import asyncio
import contextlib
import json
import os
import shutil
import socket
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
from click.testing import CliRunner
from support.certificates import Authority
from support.ports import free_ports

from ringleader.cli.app import app
from ringleader.cli.cluster import bench, load
from ringleader.runtime.config.cluster_secret import new_secret
from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.runtime.membership.map.effective import stored_map

pytestmark = pytest.mark.soak

PASSWORD = "correct-horse"
RINGLEADER = [sys.executable, "-m", "ringleader"]


def until(condition: Callable[[], object]) -> None:
    end_s = time.monotonic() + 40
    while not condition():
        assert time.monotonic() < end_s
        time.sleep(0.1)


class Pods:
    """Processes of `ringleader serve`, each with the variables that a container would have."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.secret, self.peers = folder, new_secret(), "abc"
        self.ports = {name: free_ports(4) for name in "abcde"}
        self.extra: dict[str, dict[str, str]] = {name: {} for name in self.ports}
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def environment(self, name: str) -> dict[str, str]:
        kinds = ("CLIENT_PORT", "PEER_PORT", "HTTP_PORT", "LOCKS_PORT")
        given = dict(zip(kinds, map(str, self.ports[name]), strict=True)) | {
            "PEERS": ",".join(f"{it}=127.0.0.1:{self.ports[it][1]}" for it in self.peers),
            "NODE": name,
            "HOST": "127.0.0.1",
            "BIND": "127.0.0.1",
            "DIR": str(self.folder / name / "data"),
            "SECRET": self.secret,
            "PASSWORD": PASSWORD,
            "SHARDS": "2",
            "DC": "eu",
            "ZONE": f"zone-{name}",
            "TIMING_ELECTION_MS": "1000",
            **self.extra[name],
        }
        return os.environ | {f"RINGLEADER_{key}": value for key, value in given.items()}

    def start(self, names: str, *flags: str) -> None:
        for name in names:
            with (self.folder / f"{name}.log").open("wb") as log:
                self.running[name] = subprocess.Popen(
                    [*RINGLEADER, "serve", *flags], env=self.environment(name), stderr=log
                )

    def stop(self, names: str, *, wipe: bool = False) -> None:
        for name in names:
            self.running[name].terminate()
        for name in names:
            assert self.running[name].wait(20) == 0
            assert self.secret not in self.log(name)
            assert PASSWORD not in self.log(name)
            if wipe:
                shutil.rmtree(self.folder / name)

    def log(self, name: str) -> str:
        return (self.folder / f"{name}.log").read_text(encoding="utf-8")

    def run(self, name: str, *words: str, code: int = 0) -> str:
        done = subprocess.run(
            [*RINGLEADER, *words], env=self.environment(name), capture_output=True, encoding="utf-8"
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def page(self, name: str, path: str) -> bytes:
        assert self.running[name].poll() is None, self.log(name)
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.ports[name][2]}{path}") as page:
                return bytes(page.read())
        except urllib.error.HTTPError as error:
            error.close()
        except urllib.error.URLError, ConnectionError:
            pass
        return b""

    def waits(self, name: str, words: str) -> None:
        until(
            lambda: words in (json.loads(self.page(name, "/status") or "{}").get("waiting") or "")
        )
        assert self.page(name, "/live")
        assert not self.page(name, "/ready")

    def map(self, name: str = "a") -> ClusterMap:
        found = stored_map(self.folder / name / "data")
        assert found is not None
        return found

    def settle(self, names: str) -> None:
        for name in names:
            until(lambda name=name: (self.folder / name / "data" / "admin.key").exists())
            until(lambda name=name: self.page(name, "/health"))
        until(lambda: not any(it.goal or it.move for it in self.map(names[0]).groups.values()))

    def client(self, name: str, password: str = PASSWORD, **options: Any) -> redis.Redis:
        return redis.Redis("127.0.0.1", self.ports[name][0], password=password, **options)


@pytest.fixture
def pods(tmp_path: Path) -> Iterator[Pods]:
    made = Pods(tmp_path)
    yield made
    for name, process in made.running.items():
        process.kill()
        process.wait()
        sys.stdout.write(made.log(name)[-1500:])


def test_bootstrap_spreads_by_labels_and_variables_change_at_a_restart(pods: Pods) -> None:
    pods.peers = "abcd"
    pods.extra["d"]["ZONE"] = "zone-c"
    pods.start("dba")
    pods.waits("a", "no answer from c")
    pods.start("c")
    pods.settle("abcd")
    map = pods.map()
    assert [map.nodes[name].zone for name in "abcd"] == ["zone-a", "zone-b", "zone-c", "zone-c"]
    assert all({"a", "b"} < set(shard.nodes) for shard in map.slot_shards)
    with pods.client("d") as client:
        assert client.set("key", "value")
    pods.run("b", "status", "--wait", "20")
    pods.run("b", "backup", str(pods.folder / "backup"))
    pods.stop("d")
    pods.extra["d"] = {"CLUSTER": "other"}
    assert "RINGLEADER_CLUSTER" in pods.run("d", "serve", code=2)
    pods.peers = "abcde"
    pods.ports["d"][0] = free_ports(1)[0]
    pods.extra["d"] = {"PASSWORD": "new", "LIMITS_MEMORY_BYTES_MAX": "1GB"}
    pods.start("d")
    until(lambda: pods.map().nodes["d"].zone == "zone-d")
    until(lambda: pods.map().nodes["d"].port == pods.ports["d"][0])
    assert json.loads(pods.page("d", "/status"))["memory_bytes_max"] == 10**9
    with pods.client("d", "new") as client:
        assert client.get("key") == b"value"


def test_nodes_join_at_once_and_a_removed_one_waits_for_an_invitation(pods: Pods) -> None:
    pods.start("de")
    pods.waits("d", "no answer")
    pods.start("abc")
    pods.settle("abcde")
    assert pods.map().nodes["e"].zone == "zone-e"
    pods.run("a", "cluster", "remove", "e")
    pods.waits("e", "cluster add e")
    pods.stop("e")
    pods.start("e")
    pods.waits("e", "cluster add e")
    assert "e" not in pods.map().nodes
    pods.run("a", "cluster", "add", "e")
    until(lambda: "e" in pods.map().nodes)
    pods.settle("ae")
    assert any("e" in group.nodes for group in pods.map().groups.values())


def test_a_lost_volume_is_refetched_only_when_that_is_safe(pods: Pods) -> None:
    pods.start("abc")
    pods.settle("abc")
    with pods.client("a") as client:
        assert client.set("key", "value")
    pods.stop("ab")
    (pods.folder / "a").rename(pods.folder / "old")
    disk = pods.map("c").nodes["a"].disk
    pods.start("a")
    pods.waits("a", "majority")
    assert not (pods.folder / "a" / "data" / "identity.json").exists()
    pods.start("b")
    pods.settle("abc")
    assert pods.map().nodes["a"].disk != disk
    pods.stop("b", wipe=True)
    pods.extra["b"]["RESTORE"] = str(pods.folder / "missing")  # only a new cluster needs it
    pods.extra["b"]["SHARDS"] = ""
    pods.start("b")
    pods.settle("abc")
    assert len(pods.map("b").slot_shards) == 2
    pods.stop("c")
    with pods.client("a") as client:
        until(lambda: pods.page("a", "/ready"))
        assert client.get("key") == b"value"
    pods.start("c")
    pods.stop("a", wipe=True)
    (pods.folder / "old").rename(pods.folder / "a")
    pods.start("a")
    pods.waits("a", "another data directory")


def test_a_single_initial_node_creates_no_second_cluster(pods: Pods) -> None:
    pods.peers = "a"
    pods.start("ab")
    pods.settle("ab")
    pods.stop("a", wipe=True)
    pods.start("a")
    pods.waits("a", "creates no new one")


def test_an_interrupted_join_continues_and_a_backup_creates_a_new_cluster(pods: Pods) -> None:
    pods.peers = "ab"
    pods.start("ab")
    pods.run("a", "serve", "--check")
    until((pods.folder / "a" / "data").exists)
    pods.run("a", "status", "--wait", "30")
    token = pods.folder / "c" / "data" / "joining.json"
    # The join fails after the cluster has accepted the node, at its first file.
    blocker = token.with_name("password.new")
    pods.start("c")
    while not token.exists():
        time.sleep(0.001)
    blocker.mkdir()
    assert pods.running["c"].wait(20) != 0
    assert "c" in pods.map().nodes
    blocker.rmdir()
    pods.start("c")
    pods.settle("abc")
    with pods.client("c") as client:
        assert client.set("key", "value")
    pods.run("c", "backup", backup := str(pods.folder / "backup"))
    pods.stop("abc", wipe=True)
    pods.peers = "de"
    pods.extra["d"] = pods.extra["e"] = {"RESTORE": backup, "SHARDS": ""}
    pods.start("de")
    pods.settle("de")
    with pods.client("e") as client:
        assert client.get("key") == b"value"


def test_one_of_two_nodes_on_loopback_without_a_secret_needs_refetch(pods: Pods) -> None:
    pods.peers = "ab"
    pods.extra["a"] = pods.extra["b"] = {"SECRET": "", "PASSWORD": ""}
    pods.start("ab")
    pods.settle("ab")
    with pods.client("b", "") as client:
        assert client.set("key", "value")
    pods.stop("a", wipe=True)
    pods.start("a")
    pods.waits("a", "--refetch")
    pods.stop("a")
    pods.start("a", "--refetch")
    pods.settle("ab")
    pods.stop("a")
    pods.start("a")
    pods.settle("ab")
    with pods.client("a", "") as client:
        assert client.get("key") == b"value"


def test_multi_paxos_in_two_datacenters_grows_and_refetches(pods: Pods) -> None:
    pods.peers = "abcd"
    for name, dc in zip("abcde", ("eu", "eu", "us", "us", "us"), strict=True):
        pods.extra[name] = {
            "CONSENSUS": "paxos",
            "DC": dc,
            "REPLICAS": "eu=1,us=2",
            "LEADERS": "us",
            "ROUND_TRIPS": "eu.us=20",
        }

    def is_as_asked() -> bool:
        seen = json.loads(pods.run("a", "status", "--json"))
        dcs = {it["name"]: it["dc"] for it in seen["nodes"]}
        for shard in seen["shards"]:
            assert sorted(dcs[name] for name in shard["replicas"]) == ["eu", "us", "us"]
        return all(dcs.get(it["leader"]) == "us" for it in seen["shards"])

    pods.start("abcd")
    pods.settle("abcd")
    assert pods.map().head.consensus == "paxos"
    until(is_as_asked)
    with pods.client("a") as client:
        assert client.set("key", "value")
    pods.start("e")
    pods.settle("eabcd")
    pods.stop("c", wipe=True)
    pods.start("c")
    pods.settle("abcde")
    pods.run("c", "status", "--wait", "30")
    until(is_as_asked)
    for name in "ce":
        assert json.loads(pods.page(name, "/status"))["consensus"] == "paxos"
        with pods.client(name) as client:
            assert client.get("key") == b"value"
    pods.stop("e")
    assert "only a new cluster" not in pods.log("e")
    pods.extra["e"]["CONSENSUS"] = "raft"
    assert "RINGLEADER_CONSENSUS" in pods.run("e", "serve", code=2)


def test_own_certificates_serve_peers_clients_and_commands(pods: Pods) -> None:
    authority = Authority(pods.folder / "tls")
    for name in "abcd":
        cert = authority.issue(name, f"subjectAltName=DNS:{name},IP:127.0.0.1")
        pods.extra[name] = {
            "SECRET": "",
            "TLS_CERT": str(cert),
            "TLS_KEY": str(cert.with_suffix(".key")),
            "TLS_CA": str(authority.pem),
            "TLS_PEERS": "true",
            "TLS_CLIENTS": "true",
        }
    tls = {"ssl": True, "ssl_ca_certs": str(authority.pem)}
    pods.extra["e"] = pods.extra["d"]
    assert "DNS:e" in pods.run("e", "serve", "--check", code=2)
    pods.start("abcd")
    pods.settle("abcd")
    with pods.client("d", **tls) as client:
        assert client.set("key", "value")
    pods.stop("b", wipe=True)
    pods.start("b")
    pods.settle("abcd")
    with pods.client("b", **tls) as client:
        assert client.get("key") == b"value"
    pods.run("b", "status", "--wait", "30")
    pods.run("d", "backup", str(pods.folder / "backup"))
    assert "locked" in pods.run("b", "lock", "/job", "--", "echo", "locked")
    pods.run("b", "cluster", "remove", "d")
    pods.waits("d", "cluster add d")


def test_a_running_cluster_with_a_secret_turns_on_tls_for_its_clients(pods: Pods) -> None:
    authority = Authority(pods.folder / "tls")
    cert = authority.issue("store", "subjectAltName=DNS:*.peers.shop.svc,IP:127.0.0.1")
    tls = {"ssl": True, "ssl_ca_certs": str(authority.pem)}
    variables = {
        "TLS_CERT": str(cert),
        "TLS_KEY": str(cert.with_suffix(".key")),
        "TLS_CA": str(authority.pem),
        "TLS_CLIENTS": "true",
        "LOCKS_ADDRESS": "store.shop.svc:2181",
    }

    def restart(names: str, **more: str) -> None:
        for name in names:
            pods.stop(name)
            pods.extra[name] = variables | more
            pods.start(name)
            pods.settle("abc")

    def ruok(name: str, *, has_tls: bool) -> bytes:
        sock = socket.create_connection(("127.0.0.1", pods.ports[name][3]), 20)
        if has_tls:
            context = ssl.create_default_context(cafile=authority.pem)
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
            sock = context.wrap_socket(sock, server_hostname="127.0.0.1")
        with sock, contextlib.suppress(ConnectionError):
            sock.sendall(b"ruok\n")
            return sock.recv(4)
        return b""

    pods.start("abc")
    pods.settle("abc")
    restart("a", TLS_ALLOW_PLAIN="true")
    with pods.client("a") as plain, pods.client("a", **tls) as secure:
        assert plain.set("key", "value")
        assert secure.get("key") == b"value"
    assert ruok("a", has_tls=False) == ruok("a", has_tls=True) == b"imok"
    assert pods.log("a").count("client without TLS") == 2  # once for each port
    assert "lock service at store.shop.svc:2181" in pods.run("a", "status", "--wait", "30")
    pods.run("a", "backup", str(pods.folder / "beside plain nodes"))
    restart("bc", TLS_ALLOW_PLAIN="true")
    restart("a")
    pods.run("b", "backup", str(pods.folder / "beside a strict node"))
    assert "safe to stop" in pods.run("a", "cluster", "drain", "c")
    with pods.client("a", **tls) as secure:
        assert secure.get("key") == b"value"
    with pods.client("a", retry=None) as plain, pytest.raises(redis.ConnectionError):
        plain.ping()
    assert ruok("a", has_tls=False) != b"imok"
    # The clients' authority admits no node.
    pods.extra["d"] = variables | {"SECRET": "", "TLS_PEERS": "true"}
    own = authority.issue("d", "subjectAltName=DNS:d")
    pods.extra["d"] |= {"TLS_CERT": str(own), "TLS_KEY": str(own.with_suffix(".key"))}
    pods.start("d")
    until(lambda: "peer refused" in pods.log("a"))
    assert "d" not in pods.map().nodes


def test_commands_outside_the_nodes_network_use_the_host_for_clients(
    pods: Pods, monkeypatch: pytest.MonkeyPatch
) -> None:
    pods.peers = "a"
    pods.extra["a"] = {
        "PEERS": f"a=localhost:{pods.ports['a'][1]}",
        "HOST": "localhost",
        "ADVERTISED_CLIENT_HOST": "127.0.0.1",
    }
    pods.start("a")
    pods.settle("a")
    until(lambda: list(pods.map("a").reserved_groups))  # the lock service enters the map last
    look_up = socket.getaddrinfo

    def outside(host: str, *more: Any, **named: Any) -> Any:
        if host == "localhost":
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return look_up(host, *more, **named)

    monkeypatch.setattr(socket, "getaddrinfo", outside)
    for words in (["backup", str(pods.folder / "backup")], ["cell", "ls", "/"]):
        done = CliRunner().invoke(app, words, env=pods.environment("a"))
        assert done.exit_code == 0, done.output


@pytest.fixture
def published(pods: Pods) -> Pods:
    """Two nodes whose host for clients works only outside their network, as in Compose."""
    pods.peers = "ab"
    for name in "ab":
        pods.extra[name] = {"ADVERTISED_CLIENT_HOST": "outside.invalid", "REPLICAS": "2"}
    pods.start("ab")
    pods.settle("ab")
    return pods


def test_the_url_of_a_database_has_the_host_for_clients(published: Pods) -> None:
    made = json.loads(published.run("a", "cluster", "set", "--db", "1", "memory", "1GB", "--json"))
    port = published.ports[made["database"]["leader"]][0]
    assert made["url"] == f"redis://outside.invalid:{port}/1"


def test_a_benchmark_inside_the_nodes_network_stays_there(
    published: Pods, monkeypatch: pytest.MonkeyPatch
) -> None:
    run_load = bench.run_load

    def checked(plan: load.BenchPlan, processes: int) -> load.BenchResult:
        owners = {it for each in asyncio.run(load.owners_of(plan)) for it in each}
        assert owners == {("127.0.0.1", published.ports[name][0]) for name in "ab"}
        return run_load(plan, processes)

    monkeypatch.setattr(bench, "run_load", checked)
    words = ["bench", "--cluster", "--clients", "2", "--requests", "20", "--json"]
    done = CliRunner().invoke(app, words, env=published.environment("a"), catch_exceptions=False)
    assert json.loads(done.stdout)["kinds"]["all"]["count"] > 0


def test_a_scheduled_backup_restores_with_advice_on_what_differs(pods: Pods) -> None:
    (root := pods.folder / "backups").mkdir()
    pods.peers = "a"
    pods.extra["a"] = {"BACKUP_NODES": "a", "BACKUP_DIR": str(root), "BACKUP_INTERVAL_S": "2"}
    pods.start("a")
    pods.settle("a")
    with pods.client("a") as client:
        client.set("key", "value")
    before = pods.log("a").count("backup verified")  # the next one may have begun already
    until(lambda: pods.log("a").count("backup verified") >= before + 2)
    pods.stop("a", wipe=True)
    pods.extra["a"] = {"RESTORE": str(max(root.glob("a/*.backup"))), "ZONE": "other"}
    pods.start("a")
    pods.settle("a")
    with pods.client("a") as client:
        assert client.get("key") == b"value"
    assert "the old cluster had dc=eu zone=zone-a weight=1, the new one has" in pods.log("a")
