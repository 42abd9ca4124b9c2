"""The runtime hosts a service that it has never heard of, and refuses services that do not fit."""

import asyncio
import json
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from runtime import counter
from runtime.counter import CounterService
from support.ports import free_ports

import ringleader.node.node
import ringleader.replicated.member  # noqa: F401
from ringleader.errors import MisuseError, SettingError
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.runtime import Runtime
from ringleader.runtime.service import ClusterListener, GroupOwner, Service, Worker


@pytest.mark.soak
@pytest.mark.ci("raft")
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_counter_on_three_runtimes_survives_the_replacement_of_one(
    tmp_path: Path, consensus: str
) -> None:
    """The counter runs in a process of its own, which shows what the runtime imports."""
    command = [sys.executable, "-P", counter.__file__, str(tmp_path), consensus]
    command += map(str, free_ports(12))
    done = subprocess.run(command, capture_output=True, encoding="utf-8", timeout=180, check=False)
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr, done.stderr
    seen = json.loads(done.stdout.splitlines()[-1])
    modules = seen.pop("modules")
    assert "ringleader.runtime.runtime" in modules
    assert not [name for name in modules if name.split(".")[1] in ("services", "node")]
    assert seen == {
        "sums": [1, 21, 321],
        "split": "the service of this cluster cannot split its shards",
        "replace": "done",
        "removed node ended": True,
        "replicas": ["a", "b", "d"],
        "moved value": 321,
        "sum without a": 4321,
        "value": 4321,
        "stopped": [True, True, True],
    }


def single_node(**more: Any) -> ClusterConfig:
    ports = dict(zip((*counter.PORT_KINDS, "locks_port"), free_ports(4), strict=True))
    if "locks" not in more:
        del ports["locks_port"]
    node = {"name": "a", "host": counter.HOST, **ports}
    given = {"name": "c", "shards": 1, "replicas": 1, "nodes": [node], **more}
    return parse_config(given, service=CounterService.name)


class Talker(CounterService, ClusterListener):
    """A counter that may exchange data with its peers."""


def having(kind: type[Service] = ClusterListener, **attributes: Any) -> Service:
    service = kind()
    vars(service).update(attributes)
    return service


@pytest.mark.parametrize(
    ("services", "error"),
    [
        ([Service()], "but 0 do"),
        ([CounterService(), CounterService()], "but 2 do"),
        ([having(CounterService, commands=None)], "has no `commands`"),
        ([having(Talker, prefix=b"x"), having(prefix=b"x")], "not b'x'"),
        *(([having(Talker, prefix=it)], "prefix") for it in (b"m", b"r", b"\x91", b"xy")),
    ],
)
def test_services_that_do_not_fit_change_nothing(
    tmp_path: Path, services: list[Service], error: str
) -> None:
    with pytest.raises(MisuseError, match=error):
        Runtime(single_node(), "a", tmp_path / "a", Mock(), services)
    assert not list(tmp_path.iterdir())


def test_a_group_without_a_service_changes_nothing(tmp_path: Path) -> None:
    with pytest.raises(SettingError, match=r"remove \[locks\]"):
        Runtime(single_node(locks={}), "a", tmp_path / "a", Mock(), [CounterService()])
    assert not list(tmp_path.iterdir())


def test_no_service_has_a_hook_of_an_interface_that_it_lacks() -> None:
    """The runtime would never call that hook."""
    services = [Service]
    for each in services:
        services += each.__subclasses__()
    assert {"LockService", "ClientPort"} <= {each.__name__ for each in services}
    for interface in (GroupOwner, Worker, ClusterListener):
        hooks = {name for name in vars(interface) if not name.startswith("_")}
        for service in services:
            assert issubclass(service, interface) or not hooks & set(dir(service)), service


def test_hooks_are_called_in_the_documented_order(tmp_path: Path) -> None:
    calls: list[str] = []

    class Recorder(ClusterListener):
        def __init__(self, name: str) -> None:
            self.note = lambda hook: calls.append(f"{name} {hook}")
            self.prefix = name.encode()

        def attach(self, runtime: Any) -> None:
            self.note("attach")

        async def start(self) -> None:
            self.note("start")

        def receive(self, peer: str, data: bytes) -> None:
            self.note(data.decode())

        async def drain(self) -> None:
            self.note("drain")

        async def stop(self) -> None:
            self.note("stop")

        def close(self) -> None:
            self.note("close")

    async def run() -> None:
        services = [CounterService(), Recorder("1"), Recorder("2")]
        runtime = Runtime(single_node(), "a", tmp_path, Mock(), services)
        try:
            await runtime.start()
            for data in (b"2 for the second", b"3 for nobody", b""):
                runtime.receive_data("b", data)
        finally:
            await runtime.stop()

    asyncio.run(run())
    assert calls == [
        *(f"{name} {hook}" for hook in ("attach", "start") for name in "12"),
        "2 2 for the second",
        *(f"{name} {hook}" for hook in ("drain", "stop", "close") for name in "21"),
    ]


def test_leases_follow_the_shortest_timeout_of_any_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ports = iter(free_ports(6))
    kinds = ("port", "peer_port", "http_port")
    nodes = [{"name": it, "host": "127.0.0.1", **{k: next(ports) for k in kinds}} for it in "ab"]
    limits: dict[str, int] = {}
    monkeypatch.setattr(
        Replica, "limit_lease", lambda replica, ticks: limits.update({replica.core.id: ticks})
    )

    def runtime(name: str, election_ms: int) -> Runtime:
        settings = {"name": "counter", "shards": 1, "replicas": 2, "nodes": nodes}
        settings["timing"] = {"election_ms": election_ms, "heartbeat_ms": 50}
        config = parse_config(settings, service=CounterService.name)
        return Runtime(config, name, tmp_path / name, Mock(), [CounterService()])

    async def main() -> None:
        slow, quick = runtime("a", 1000), runtime("b", 150)
        try:
            await slow.start()
            await quick.start()
            async with asyncio.timeout(30):
                while len(limits) < 2 or not slow.peers.connected("b"):
                    await asyncio.sleep(0.02)
            assert set(limits.values()) == {quick.config.lease_ms // quick.config.tick_ms}
        finally:
            await asyncio.gather(slow.stop(), quick.stop())

    asyncio.run(main())
