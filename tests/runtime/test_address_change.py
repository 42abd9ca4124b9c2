"""Nodes at new addresses, copies of their directories, `readdress` and `fork`."""

import asyncio
import contextlib
import json
import random
import shlex
import shutil
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest
from click.testing import CliRunner, Result
from cluster import archives
from msgspec.structs import replace
from support.ports import free_ports

from ringleader.cli.app import app
from ringleader.errors import IdentityError
from ringleader.node import serve
from ringleader.node.node import Node, replicated_services
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.config import node_file
from ringleader.runtime.config.cluster import ClusterConfig, Tls
from ringleader.runtime.config.parse import load_config
from ringleader.runtime.datadir import addresses, checksummed, identity
from ringleader.runtime.datadir.addresses import AddressRecord
from ringleader.runtime.datadir.level import OLDEST
from ringleader.runtime.lifecycle import address_change
from ringleader.runtime.lifecycle.spec import NodeSpec
from ringleader.runtime.membership.admin_server import AdminServer
from ringleader.runtime.membership.map import bootstrap, cluster_map, map_file, relocation
from ringleader.runtime.membership.map.effective import config_at_start, effective, stored_map
from ringleader.runtime.membership.map.interfaces import AgentState
from ringleader.runtime.membership.planner import decide, goal
from ringleader.runtime.membership.planner.requests import SetNode
from ringleader.runtime.peers import admin
from ringleader.runtime.peers.peers import Peers
from ringleader.storage.directory import locked

KEY = b"the original's key, of 32 bytes."
STORED = Path(__file__).parents[1] / "vectors" / "addresses-1.json"


def run(*words: object) -> Result:
    return CliRunner().invoke(app, list(map(str, words)), catch_exceptions=False)


def refused(result: Result, words: str) -> None:
    assert (result.exit_code, words in result.output) == (2, True), result.output


def file(folder: Path, *names: str, shards: int = 2) -> ClusterConfig:
    """Write a cluster file whose nodes have new ports."""
    ports = iter(free_ports(3 * len(names)))
    lines = ['name = "test"', f"shards = {shards}", f"replicas = {len(names)}"]
    for name in names:
        lines += ["[[nodes]]", f'name = "{name}"', 'host = "127.0.0.1"']
        lines += [f"{key} = {next(ports)}" for key in ("port", "peer_port", "http_port")]
    folder.mkdir(exist_ok=True)
    (folder / "cluster.toml").write_text("\n".join(lines), encoding="utf-8")
    return load_config(folder / "cluster.toml")


class Grown:
    """The directory of n1, which founded a cluster alone.  n2 has joined, and only listens."""

    def __init__(self, folder: Path, n2: socket.socket) -> None:
        self.folder, self.n2 = folder, n2
        self.config = file(folder / "original", "n1")
        self.directory = directory = self.config.directory("n1")
        self.config.check_identity(directory, "n1")
        disk = bytes.fromhex(identity.update(directory, {identity.STATE: None})[identity.DISK])
        joined = cluster_map.NodeDescriptor(
            "n2", host="127.0.0.1", peer_port=n2.getsockname()[1], disk="ab" * 16
        )
        self.map = replace(
            bootstrap.completed(bootstrap.initial_map(self.config), {"n1": disk}, KEY, OLDEST),
            epoch=1,
        )
        self.map = self.map.with_nodes(joined)
        map_file.write(directory, AgentState(self.map))
        node_file.copy(directory, self.config, "n1")
        admin.write_key(directory, KEY, [n2.getsockname()], Tls())
        (directory / "log").mkdir()
        addresses.update(directory, inode=directory.stat().st_ino)

    def copy(self) -> tuple[ClusterConfig, Path]:
        config = file(self.folder / "staging", "n1")
        return config, shutil.copytree(self.directory, config.directory("n1"))

    @property
    def was_dialled(self) -> bool:
        self.n2.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            self.n2.accept()[0].close()
            return True
        return False


@pytest.fixture
def grown(tmp_path: Path) -> Iterator[Grown]:
    with socket.create_server(("127.0.0.1", free_ports(1)[0])) as n2:
        yield Grown(tmp_path, n2)


async def waiting(config: ClusterConfig, directory: Path, stop: asyncio.Event) -> tuple[Any, str]:
    """Start n1 until it waits.  Returns the task and the reason that it logs."""
    logger = Mock()
    task = asyncio.create_task(
        address_change.wait(config, "n1", directory, logger, replicated_services, stop)
    )
    while not logger.warning.called:
        assert not task.done(), task.result()
        await asyncio.sleep(0.01)
    return task, logger.warning.call_args.kwargs["why"]


@pytest.mark.parametrize(
    ("new", "awaited"),
    [("", ""), ("b", ""), ("abc", ""), ("a", "bc"), ("ab", "c")],
    ids=["nothing", "a peer", "all", "this node", "all but one"],
)
@pytest.mark.parametrize("has_map", [True, False])
def test_a_node_at_a_new_address_waits_for_the_peers_at_old_ones(
    new: str, awaited: str, has_map: bool
) -> None:
    map = cluster_map.EMPTY.with_nodes(
        *(cluster_map.NodeDescriptor(name, host=name, peer_port=1) for name in "abc")
    )
    old = relocation.addresses_of(map.nodes.values())
    now = old | {name: (name, 2) for name in new}
    known = (AddressRecord(), map) if has_map else (AddressRecord(used=old), None)
    assert relocation.peers_to_await("a", now, *known) == list(awaited)


def test_a_copy_dials_nobody_and_names_both_commands(grown: Grown) -> None:
    config, directory = grown.copy()

    async def test() -> None:
        task, why = await waiting(config, directory, stop := asyncio.Event())
        assert f"`ringleader fork --config {config.path}`" in why
        assert f"`ringleader readdress --dir {directory} n1 port=" in why
        await asyncio.sleep(0.1)
        stop.set()
        assert await task is False

    asyncio.run(test())
    assert not grown.was_dialled


def test_the_printed_readdress_lets_a_waiting_node_go_on(grown: Grown) -> None:
    config, directory = grown.copy()

    async def test() -> None:
        task, why = await waiting(config, directory, asyncio.Event())
        command = shlex.split(why.split("`")[3])
        assert run(*command[1:]).exit_code == 0
        assert await asyncio.wait_for(task, 30)

    asyncio.run(test())


def test_one_edited_address_needs_no_command_once_a_peer_dials_it(grown: Grown) -> None:
    config, directory = grown.copy()

    async def test() -> None:
        task, _ = await waiting(config, directory, asyncio.Event())
        edited, loop = effective(config, grown.map), asyncio.get_running_loop()
        grown.n2.close()
        n2 = Peers(edited, "n2", loop, Mock(), Mock())
        await n2.start()
        assert await asyncio.wait_for(task, 30)
        await n2.stop()

    asyncio.run(test())


def test_commands_do_not_follow_a_copy_to_its_original(grown: Grown) -> None:
    config, directory = grown.copy()
    for words in (("cluster", "remove", "n2"), ("cluster", "upgrade", "--finish"), ("bench",)):
        refused(run(*words, "--dir", directory), "could reach the original cluster")
    addresses.update(directory, inode=directory.stat().st_ino)  # as in an image of the disk
    refused(run("cluster", "remove", "n2", "--config", config.path), "none of the addresses")
    addresses.update(directory, is_waiting=True)
    refused(run("cluster", "remove", "n2", "--dir", directory), "ringleader fork")
    assert not grown.was_dialled
    addresses.check_in_place(grown.directory)


def test_commands_do_not_follow_the_old_map_of_a_copy_with_only_new_addresses(
    grown: Grown,
) -> None:
    _, directory = grown.copy()
    used = {"n1": ("staging", 1), "n2": ("staging", 2)}
    addresses.update(directory, inode=directory.stat().st_ino, used=used)
    identity.update(directory, {identity.MAPPED: True})
    refused(run("cluster", "upgrade", "--finish", "--dir", directory), "give --config")
    assert not grown.was_dialled


@pytest.mark.parametrize(
    ("visitor", "moves_n1", "connected", "coordinator", "is_taken"),
    [
        ("n3", True, "", None, True),
        ("n3", False, "n1", None, True),
        ("n3", False, "", "n1", True),  # its reports arrive, but it cannot be asked
        ("n3", True, "n1", None, False),
        ("n1", False, "n1", None, False),  # a copy that has kept its host name
        ("n3", False, "n1", "n1", False),  # a node that has joined such a copy
        ("n3", False, "", "n2", False),
    ],
)
def test_a_visitor_s_map_is_not_taken_while_the_cluster_is_in_reach(
    grown: Grown,
    visitor: str,
    moves_n1: bool,
    connected: str,
    coordinator: str | None,
    is_taken: bool,
) -> None:
    peers, agent = Mock(connected=lambda name: name in connected.split(), disks=None), Mock()
    peers.name, agent.liveness.coordinator = "n2", lambda: coordinator
    server = AdminServer(peers, agent, None, bytes, Mock(), Mock(), Mock(), Mock())
    server.use(grown.map, effective(grown.config, grown.map))
    offered = replace(grown.map, epoch=2)
    if moves_n1:
        offered = offered.with_nodes(replace(offered.nodes["n1"], peer_port=1))
    request = msgspec.msgpack.encode(
        {"epoch": 2, "map": cluster_map.encode(offered), "name": visitor}
    )
    peers.rpc_handlers["map"].serve(Mock(names=None), request)
    assert agent.adopt.called == is_taken


# --- readdress ----------------------------------------------------------------------------------


def test_readdress_counts_until_the_map_has_another_value(grown: Grown) -> None:
    def hosts() -> list[str]:
        return [node.host for node in config_at_start(grown.config, "n1", grown.directory).nodes]

    where = ("readdress", "--dir", grown.directory)
    assert run(*where, "n1", "host=127.0.0.9", "n2", "host=127.0.0.2").exit_code == 0
    nodes = json.loads(run(*where, "n1", "host=localhost", "--json").output)["nodes"]
    assert [(it["host"], it["given"]) for it in nodes] == [
        ("localhost", True),
        ("127.0.0.2", False),
    ]
    assert hosts() == ["localhost", "127.0.0.2"]
    assert stored_map(grown.directory) == grown.map
    later = grown.map.with_nodes(replace(grown.map.nodes["n2"], host="127.0.0.3"))
    map_file.write(grown.directory, AgentState(later))
    assert hosts() == ["localhost", "127.0.0.3"]


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("host=a", "name the node first"),
        ("n1", "say where n1 is now"),
        ("n1 host=a n1 port=1", "named twice"),
        ("n1 host=a n9 host=b", "no node 'n9'"),
        ("n1 weight=2", "unknown setting 'weight'"),
        ("n1 port=x", "whole number"),
        ("n1 peer-port=0", "not between 1 and 65,535"),
        ("n1 host=0.0.0.0", "nobody can reach"),
        ("n1 host=a/b", "invalid host"),
        ("n1 port=9 n2 port=9", "is already"),
    ],
)
def test_a_bad_readdress_changes_nothing(grown: Grown, words: str, said: str) -> None:
    before = addresses.read(grown.directory)
    refused(run("readdress", "--dir", grown.directory, *words.split()), said)
    assert addresses.read(grown.directory) == before


def test_readdress_needs_the_user_and_the_directory_of_a_stopped_node(
    grown: Grown, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patched:
        patched.setattr("os.geteuid", lambda: -1)
        refused(run("readdress", "--dir", grown.directory, "n1", "host=a"), "run this as that user")
    refused(run("readdress", "--dir", grown.folder, "n1", "host=a"), "not a node's directory")
    with locked(grown.directory / "log"):
        assert "stop it first" in run("readdress", "--dir", grown.directory, "n1", "host=a").output
    assert not addresses.read(grown.directory).overrides


def test_two_nodes_can_take_each_other_s_addresses(grown: Grown) -> None:
    request = SetNode("n1", peer_port=grown.map.nodes["n2"].peer_port)
    observed = goal.Observations(0, {}, {}, misplaced=["n1", "n2"])
    decided = finish(decide.decide(grown.map, request, observed))
    assert decided.map.nodes["n1"].peer_port == request.peer_port
    with pytest.raises(decide.AdminRequestRefused, match="is already n2's"):
        finish(decide.decide(grown.map, request, goal.Observations(0, {}, {}, misplaced=["n1"])))


def test_the_stored_record_opens_and_a_damaged_one_is_refused(tmp_path: Path) -> None:
    path = tmp_path / addresses.FILE_NAME
    shutil.copy(STORED, path)
    stored = addresses.read(tmp_path)
    overrides = {"n1": {"host": ("10.0.0.1", "10.1.0.1"), "port": (1, 2)}}
    assert stored == AddressRecord(1, {"n1": ("10.1.0.1", 16379)}, overrides, 7, True)
    chance, data = random.Random(1), STORED.read_bytes()
    for _ in range(100):
        at = chance.randrange(len(data))
        path.write_bytes(data[:at] + chance.randbytes(1) + data[at + 1 :])
        with contextlib.suppress(IdentityError):
            assert addresses.read(tmp_path) == stored
    checksummed.write(path, {"used": {"n1": 5}})
    with pytest.raises(IdentityError, match="delete the file"):
        addresses.read(tmp_path)


@pytest.mark.ci
@pytest.mark.parametrize("is_taken", [False, True], ids=["old one free", "old one taken"])
def test_an_address_that_was_set_while_a_node_was_down_takes_one_start(
    grown: Grown, monkeypatch: pytest.MonkeyPatch, is_taken: bool
) -> None:
    old, (new,) = grown.config.node("n1").port, free_ports(1)
    node = replace(grown.map.nodes["n1"], port=new, file_fields=("name",))
    later, stop, served = replace(grown.map.with_nodes(node), epoch=2), asyncio.Event(), []
    start = Node.start

    async def start_and_hear(node: Node) -> None:
        node.agent_host.agent.adopt(later)
        await start(node)
        served.append(node.own.port)
        if node.own.port == new:
            stop.set()

    monkeypatch.setattr(Node, "start", start_and_hear)
    monkeypatch.setattr(serve, "_signals", lambda: (stop, asyncio.Event()))
    monkeypatch.setattr(serve, "gc", Mock())
    monkeypatch.setattr(serve.logs, "configure", Mock())
    grown.n2.close()
    with socket.create_server(("127.0.0.1", old if is_taken else 0)):
        assert serve.run(NodeSpec(grown.config, "n1", grown.config.directory("n1"))) == 0
    assert served == ([new] if is_taken else [old, new])


def test_a_copy_that_cannot_listen_names_both_commands_and_stays_a_copy(
    grown: Grown, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(serve, "_signals", lambda: (asyncio.Event(), asyncio.Event()))
    monkeypatch.setattr(serve, "gc", Mock())
    monkeypatch.setattr(serve.logs, "configure", Mock())
    grown.n2.close()
    _, directory = grown.copy()
    with (
        socket.create_server(("127.0.0.1", grown.config.node("n1").peer_port)),
        pytest.raises(OSError, match=r"cannot listen.*readdress --dir .*ringleader fork"),
    ):
        serve.run(NodeSpec(grown.config, "n1", directory))
    refused(run("cluster", "remove", "n2", "--dir", directory), "could reach the original cluster")


# --- fork ---------------------------------------------------------------------------------------


def contents(folder: Path) -> dict[Path, bytes]:
    files = (path for path in folder.rglob("*") if path.is_file() and path.name != "LOCK")
    return {path: path.read_bytes() for path in files}


@pytest.fixture
def staging(tmp_path: Path) -> tuple[ClusterConfig, int]:
    """A cluster file of two nodes, with copies of three others.  Also the number of their keys."""
    config = file(tmp_path, "eu-1", "stage-2")
    store = archives.unpack(1, "raft", tmp_path / "archive") / "store"
    shutil.copytree(store, config.data_dir, dirs_exist_ok=True)
    keys = json.loads((store / "expected.json").read_text("utf-8"))
    for name in ("eu-1", "eu-3"):
        admin.write_key(config.directory(name), KEY, [("127.0.0.1", 1)], Tls())
    return config, len(keys)


@pytest.mark.ci
def test_a_fork_has_the_data_a_new_identity_and_no_key_of_its_original(staging: Any) -> None:
    config, count = staging
    secret = msgspec.json.encode(KEY)
    assert any(secret in data for data in contents(Path(config.data_dir)).values())
    addresses.update(config.directory("eu-1"), used=relocation.addresses_of(config.nodes))
    result = run("fork", "--config", config.path, "--same-addresses")
    assert f"a new cluster with {count} keys" in result.output
    found = [path for path in Path(config.data_dir).iterdir() if path.is_dir()]
    assert sorted(path.name for path in found) == ["eu-1", "stage-2"]
    (mark,) = {identity.restored(path) for path in found}
    assert mark
    assert not any(secret in data for data in contents(Path(config.data_dir)).values())


@pytest.mark.ci
def test_a_fork_can_report_in_json(staging: Any) -> None:
    config, count = staging
    said = json.loads(run("fork", "--config", config.path, "--same-addresses", "--json").output)
    assert (said["keys"], [*said["directories"]]) == (count, ["eu-1", "stage-2"])


def test_a_refused_fork_changes_nothing(staging: Any, tmp_path: Path) -> None:
    config, _ = staging
    home, where = Path(config.data_dir), ("fork", "--config", config.path)
    before = contents(home)
    with locked(home / "eu-2" / "log"):
        assert "stop it first" in run(*where).output
    addresses.update(home / "eu-2", used=relocation.addresses_of(config.nodes))
    refused(run(*where), "has an address of the original cluster")
    (home / "eu-2" / addresses.FILE_NAME).unlink()
    (home / "stage-2" / "notes").mkdir(parents=True)
    refused(run(*where), "is no node's directory")
    file(tmp_path, "eu-1", shards=3)
    refused(run(*where), "write shards = 2")
    refused(run("fork", "--config", file(tmp_path / "empty", "n1").path), "put the copies there")
    assert contents(home) == before
