"""Machines join real clusters, and those that must not are refused."""

import asyncio
import shutil
import signal
import socket
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
import uvloop
from click.testing import CliRunner, Result
from cluster.processes import Cluster, Node, wait_until
from support.certificates import Authority
from support.ports import free_ports

from ringleader.cli.app import app
from ringleader.runtime.agent_host import PREFIX
from ringleader.runtime.config.cluster import Tls
from ringleader.runtime.config.parse import load_config
from ringleader.runtime.membership import standalone
from ringleader.runtime.membership.map import cluster_map
from ringleader.runtime.membership.map.cluster_map import Move, MoveStep, ReplicaDescriptor
from ringleader.runtime.membership.map.effective import stored_map
from ringleader.runtime.membership.moves import messages
from ringleader.runtime.membership.planner import requests
from ringleader.runtime.membership.report import ClusterStatus
from ringleader.runtime.net.tls import peer_dial
from ringleader.runtime.peers import admin, secret
from ringleader.runtime.peers.peers import Peers
from ringleader.runtime.peers.rpc import rpc_call
from ringleader.storage import durable

pytestmark = pytest.mark.ci


def run(*words: object) -> Result:
    return CliRunner().invoke(app, list(map(str, words)), catch_exceptions=False)


def refused(result: Result, words: str) -> None:
    assert (result.exit_code, words in result.output) == (2, True), result.output


class Growing(Cluster):
    """Its commands run in this process.  Nodes start without the cluster file once they can."""

    contact = "eu-1"

    def command(self, node: Node) -> list[str]:
        command = super().command(node)
        has_map = (node.directory / "map.json").exists()
        return [*command[:4], "--dir", str(node.directory)] if has_map else command

    def begin(self) -> None:
        self.launch()
        wait_until((self.nodes[self.contact].directory / "admin.key").exists, "it has a map")
        self.rest()

    def _ask(self, request: Any, kind: Any) -> Any:
        data = msgspec.msgpack.encode(requests.AdminEnvelope(request))
        reply = admin.ask(self.nodes[self.contact].directory, data)
        return msgspec.msgpack.decode(reply, type=kind)

    def seen(self) -> ClusterStatus:
        return self._ask(None, ClusterStatus)

    def grant(self, request: requests.AdminRequest) -> None:
        wait_until(
            lambda: self._ask(request, requests.AdminReply).outcome == "done",
            repr(request),
            step=0.3,
        )

    def rest(self) -> None:
        def rests() -> bool:
            seen = self.seen()
            is_busy = seen.moves or any(job.state == "running" for job in seen.jobs)
            return bool(seen.coordinator) and not is_busy

        wait_until(rests, "nothing moves", step=0.3)

    def invite(self, name: str, *, weight: float = 0, replaces: str = "") -> str:
        key = secret.key_of(made := secret.new())
        add = requests.Add(name, key, weight=weight)
        self.grant(requests.Replace(replaces, name, key) if replaces else add)
        paths = self.directory / name, self.directory / f"{name}.log"
        self.nodes[name] = Node(name, "eu", "127.0.0.1", *free_ports(4), *paths)
        return made

    def enter(self, name: str, made: str, *more: object) -> Result:
        node, address = self.nodes[name], f"127.0.0.1:{self.nodes[self.contact].peer_port}"
        options = ("--secret", made, "--dir", node.directory, "--port", node.port, "--no-serve")
        return run("join", address, *options, *more)

    def says(self, name: str, words: str) -> None:
        wait_until(
            lambda: words in self.nodes[name].log.read_text("utf-8"), f"{name} says {words!r}"
        )


@pytest.fixture(scope="module")
def one(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Growing]:
    settings, environment = {"password_env": "PASSWORD"}, {"PASSWORD": "open sesame"}
    with Growing(tmp_path_factory.mktemp("one"), {"eu": 1}, settings, None, environment) as cluster:
        cluster.begin()
        yield cluster


def test_a_bad_join_changes_nothing(one: Growing, tmp_path: Path) -> None:
    voided, made, first = one.invite("eu-2"), one.invite("eu-2"), one.nodes["eu-1"]
    epoch, file = one.seen().epoch, tmp_path / "notes"
    file.touch()
    for options, words in (
        (("--secret", secret.new()), "the secret is wrong"),
        (("--secret", voided), "the secret is wrong"),
        (("--secret", made[:-1]), "copy it whole"),
        (("--peer-port", first.port), "give another --peer-port"),
        (("--port", 65_535), "not a valid port"),
        (("--host", "0.0.0.0"), "give it as --bind"),
        (("--dir", tmp_path), "it has notes"),
        (("--dir", first.directory), "belongs to eu-1 of test"),
        (("--cert", file, "--key", file), "uses no TLS"),
    ):
        refused(one.enter("eu-2", made, *options), words)
        assert not one.nodes["eu-2"].directory.exists()
    refused(one.enter("eu-2", made, "--http-port", one.nodes["eu-2"].port), "is already eu-2's")
    assert not one.nodes["eu-2"].directory.exists()
    one.says("eu-1", "the secret is wrong")
    assert one.seen().epoch == epoch

    assert "eu-2 joined test at epoch" in one.enter("eu-2", made).output
    assert "has joined already" in one.enter("eu-2", made).output
    one.rest()
    epoch = one.seen().epoch
    refused(one.enter("eu-2", made, "--dir", tmp_path / "other"), "used by another machine")
    one.says("eu-1", "used by another machine")
    assert one.seen().epoch == epoch
    assert made not in first.log.read_text("utf-8")


def test_a_bad_admin_request_changes_nothing(one: Growing, tmp_path: Path) -> None:
    first, epoch = one.nodes["eu-1"], one.seen().epoch
    refused(run("cluster", "add", "eu-1", "--dir", first.directory), "already")
    refused(run("cluster", "remove", "eu-1", "--dir", first.directory), "add 1 first")
    one.says("eu-1", '"request": "remove"')
    admin.write_key(tmp_path, b"open sesame", [(first.host, first.peer_port)], Tls())
    refused(run("cluster", "pause", "--dir", tmp_path), "not this cluster's")
    assert b"does not understand" in admin.ask(first.directory, b"\xff")
    assert one.seen().epoch == epoch


def test_an_old_coordinator_is_not_obeyed(one: Growing) -> None:
    assert one.enter("old", one.invite("old")).exit_code == 0
    config, name = standalone.load(one.nodes["old"].directory)
    answers: list[messages.MoveOrderReply] = []

    def hear(peer: str, data: bytes) -> None:
        if data.startswith(PREFIX) and isinstance(
            seen := messages.decode(data[1:]), messages.MoveOrderReply
        ):
            answers.append(seen)

    async def coordinate(peers: Peers) -> None:
        def order(epoch: int, term: int) -> None:
            message = messages.MoveOrder(0, epoch, term, Move(None, ReplicaDescriptor(name, 99)))
            peers.send_data("eu-1", PREFIX + messages.encode(message))
            peers.flush()

        async def look() -> messages.MoveOrderReply:
            answers.clear()
            while not answers:
                order(config.epoch, 0)
                await asyncio.sleep(0.1)
            return answers[-1]

        first = await look()
        for _ in range(3):
            order(config.epoch - 1, first.term)
            assert (await look()).step == MoveStep.LEARN
        while (await look()).step == MoveStep.LEARN:  # only its epoch was wrong
            order(config.epoch, first.term)

    async def connected() -> None:
        ignore = lambda *_: None  # noqa: E731
        peers = Peers(config, name, asyncio.get_running_loop(), ignore, ignore, on_data=hear)
        peers.auth.credentials.set_passwords(config.password)
        await peers.start()
        try:
            await asyncio.wait_for(coordinate(peers), 30)
        finally:
            await peers.stop()

    uvloop.run(connected())
    one.says("eu-1", "refused an old order")


def test_a_join_goes_on_after_a_crash_at_each_write(one: Growing, monkeypatch: Any) -> None:
    made, replace, crashed = one.invite("eu-3"), durable.replace, []
    directory = one.nodes["eu-3"].directory

    def crash_once(path: Path, content: bytes) -> None:
        if path.name not in crashed:
            crashed.append(path.name)
            path.with_name(f"{path.name}.new").touch(0o600)
            raise KeyboardInterrupt
        replace(path, content)

    monkeypatch.setattr(durable, "replace", crash_once)
    while (result := one.enter("eu-3", made)).exit_code == 130:
        if len(crashed) > 1:
            refused(run("serve", "--dir", directory), "repeat `ringleader join`")
    assert result.exit_code == 0, result.output
    assert crashed == ["joining.json", "password", "node.toml", "map.json", "identity.json"]
    assert {file.stat().st_mode & 0o077 for file in directory.iterdir()} == {0}

    one.launch("eu-3")
    one.says("eu-3", '"serving"')
    with one.connect("eu-3") as client:
        assert "NOAUTH" in str(client.call("GET", "k"))
        assert client.call("AUTH", "open sesame") == client.call("SET", "k", "v") == b"OK"
    (directory / "password").write_text("another\n", encoding="utf-8")
    one.grant(requests.SetPolicy(moves=3))
    one.signal("eu-3", signal.SIGHUP)
    one.says("eu-3", '"reloaded"')
    assert one.call("eu-3", "AUTH", "another") == b"OK"
    assert "need a restart" not in one.nodes["eu-3"].log.read_text("utf-8")
    one.kill("eu-3")

    assert "eu-3 holds 0" in run("serve", "--dir", directory, "--check").output
    text = (directory / "node.toml").read_text("utf-8")
    for edited, words in (
        ("shards = 9\n" + text, "cluster split"),
        (text.replace("election_ms", "#"), "must be a number"),
        ("bnid = 1\n" + text, "bnid"),
    ):
        (directory / "node.toml").write_text(edited, encoding="utf-8")
        refused(run("serve", "--dir", directory, "--check"), words)


def test_a_join_with_tls_needs_a_certificate_for_its_name(tmp_path: Path) -> None:
    ca, other = Authority(tmp_path / "ca"), Authority(tmp_path / "other")

    def files(name: str, by: Authority = ca) -> dict[str, str]:
        cert = by.issue(name, f"subjectAltName=DNS:{name}")
        return {"cert": str(cert), "key": str(cert.with_suffix(".key")), "ca": str(ca.pem)}

    def enter(given: dict[str, str]) -> Result:
        return cluster.enter("eu-2", made, *(f"--{key}={path}" for key, path in given.items()))

    with Growing(tmp_path / "c", {"eu": 1}, {"tls": files("eu-1") | {"peers": True}}) as cluster:
        cluster.begin()
        made = cluster.invite("eu-2")
        assert "TLS" in enter({}).output
        refused(enter(files("eu-9")), "must have DNS:eu-2")
        assert enter(files("eu-2", other)).exit_code != 0
        cluster.says("eu-1", "its certificate is not accepted")
        assert cluster.seen().invited == ("eu-2",)
        assert enter(files("eu-2")).exit_code == 0
        cluster.start("eu-2")
        assert cluster.call("eu-2", "SET", "k", "v") == b"OK"
        assert "without any shard" not in cluster.logs()

        # The commands follow a certificate that is renewed under another path.
        cluster.contact, file = "eu-2", cluster.nodes["eu-2"].directory / "node.toml"
        (tmp_path / "ca").rename(tmp_path / "renewed")
        file.write_text(file.read_text("utf-8").replace("/ca/", "/renewed/"), encoding="utf-8")
        cluster.signal("eu-2", signal.SIGHUP)
        cluster.says("eu-2", '"reloaded"')
        assert cluster.seen().epoch

        # A removed machine's certificate changes nothing, even with the present key.
        shutil.copytree(tmp_path / "renewed", tmp_path / "ca")
        cluster.contact, gone = "eu-1", cluster.nodes["eu-2"]
        cluster.grant(requests.Remove("eu-2"))
        wait_until(lambda: not gone.is_running, "it has left")
        cluster.rest()
        epoch, map = cluster.seen().epoch, stored_map(gone.directory)
        refused(run("cluster", "pause", "--dir", gone.directory), "is out of date")
        admin.replace_key(gone.directory, stored_map(cluster.nodes["eu-1"].directory).head.key)
        refused(run("cluster", "pause", "--dir", gone.directory), "eu-2 was removed")
        assert map is not None
        forged = cluster_map.encode(msgspec.structs.replace(map, epoch=epoch + 100))
        offer = msgspec.msgpack.encode({"epoch": epoch + 100, "map": forged})
        context = peer_dial(Tls(**files("eu-2"), peers=True))
        address = ("127.0.0.1", cluster.nodes["eu-1"].peer_port)
        answer = asyncio.run(rpc_call(address, context, "map", map.head.admin_key, offer))
        assert msgspec.msgpack.decode(answer)["epoch"] == epoch == cluster.seen().epoch


def test_a_wrong_address_can_be_corrected(tmp_path: Path) -> None:
    settings = {"shards": 1, "limits": {"patience_ms": 500}}
    with (
        Growing(tmp_path / "c", {"eu": 3}, settings) as cluster,
        socket.create_server(("127.0.0.1", 0)) as taken,
    ):
        cluster.begin()
        wait_until(lambda: not cluster.seen().problems, "all are up")
        node, where = cluster.nodes["eu-3"], ("--dir", cluster.nodes["eu-1"].directory)
        assert "over 500 ms" in run("cluster", "split", "--shards=2", "--dry-run", *where).output
        cluster.grant(requests.SetNode("eu-3", peer_port=taken.getsockname()[1]))
        assert "eu-3 has a new address: restart it" in cluster.seen().problems
        refused(run("cluster", "set", "eu-2", "port=1", "--dry-run", *where), "first restart eu-3")
        check = ("serve", "--config", cluster.config, "--node", "eu-3", "--check")
        wait_until(lambda: "cluster set eu-3 peer_port=" in run(*check).output, "it knows")
        cluster.kill("eu-3")
        cluster.grant(requests.SetNode("eu-3", peer_port=node.peer_port))
        cluster.start("eu-3")
        assert "restarts at the address that was set" in node.log.read_text("utf-8")
        wait_until(lambda: not cluster.seen().problems, "it is back")


def test_nodes_that_were_away_find_the_cluster_or_learn_that_they_are_out(tmp_path: Path) -> None:
    with Growing(tmp_path / "c", {"eu": 1}, {"shards": 1}) as cluster:
        cluster.begin()
        for number in range(12):
            cluster.call("eu-1", "SET", number, bytes(2**19))
        # It knows no node but eu-1, which will be gone when it starts.
        assert cluster.enter("away", cluster.invite("away")).exit_code == 0
        cluster.grant(requests.SetPolicy(rate=300_000))
        assert cluster.enter("eu-2", cluster.invite("eu-2", replaces="eu-1")).exit_code == 0
        assert cluster.enter("gone", cluster.invite("gone")).exit_code == 0
        cluster.start("eu-2")

        def copied() -> int:
            return sum(move.bytes_done for move in cluster.seen().moves if move.group == 0)

        wait_until(copied, "the copy has begun")
        cluster.grant(requests.Pause())
        cluster.grant(requests.SetPolicy(rate=10**8))
        time.sleep(1)
        assert copied(), "unless it is paused, it ends at once"
        cluster.grant(requests.Resume())
        cluster.grant(requests.Remove("gone"))
        cluster.contact = "eu-2"
        cluster.rest()
        wait_until(lambda: not cluster.nodes["eu-1"].is_running, "eu-1 has left")

        cluster.launch("away", "gone")
        cluster.wait_ready("away")
        assert cluster.call("away", "STRLEN", 11) == 2**19
        cluster.says("eu-2", "'gone' was removed")
        wait_until(lambda: not cluster.nodes["gone"].is_running, "it has learnt that it is out")
        refused(run("serve", "--dir", cluster.nodes["gone"].directory), "was removed from test")
        assert sorted(standalone.local_node_names(load_config(cluster.config))) == ["away", "eu-2"]


def test_a_wiped_disk_and_another_cluster_get_no_say(tmp_path: Path) -> None:
    """The only initial member is told to bootstrap again, a cluster of the same name."""
    with Growing(tmp_path / "c", {"eu": 1}, {"shards": 1}) as cluster:
        cluster.begin()
        assert cluster.enter("eu-2", cluster.invite("eu-2")).exit_code == 0
        cluster.kill("eu-1")
        first, second = cluster.nodes["eu-1"], cluster.nodes["eu-2"]
        shutil.rmtree(first.directory)
        refused(run("serve", "--dir", first.directory), "cluster replace")
        before = standalone.load(second.directory)[0].epoch
        cluster.launch("eu-1", options=["--new"])
        cluster.launch("eu-2")
        wait_until((first.directory / "admin.key").exists, "it has a map")
        cluster.rest()
        cluster.says("eu-1", "the admin key is not this cluster's")
        cluster.says("eu-2", "'eu-2' is not in the cluster")
        assert [node.name for node in cluster.seen().nodes] == ["eu-1"]
        # Now the other cluster has an eu-2 too, and the higher epoch.
        made = cluster.invite("eu-2")
        assert cluster.enter("eu-2", made, "--dir", tmp_path / "twin").exit_code == 0
        cluster.nodes["eu-2"] = second
        cluster.grant(requests.Pause())
        cluster.says("eu-1", "does not answer at that node's address")
        cluster.says("eu-2", "belongs to another cluster")
        assert '"connected"' not in second.log.read_text("utf-8")
        assert standalone.load(second.directory)[0].epoch == before < cluster.seen().epoch
