"""Initial nodes without data create a cluster only if none of them has a sign of an earlier one."""

import asyncio
import time
from dataclasses import replace
from pathlib import Path

import pytest
from support.ports import free_ports

from ringleader.errors import ClusterFileError
from ringleader.node.serve import open_backup
from ringleader.runtime.config import environment
from ringleader.runtime.datadir import prior_cluster
from ringleader.runtime.host import SYSTEM
from ringleader.runtime.lifecycle.cluster_wait import ClusterWait
from ringleader.runtime.lifecycle.environment import EnvironmentNode
from ringleader.runtime.lifecycle.runner import Runner
from ringleader.runtime.lifecycle.spec import NodeSpec
from ringleader.runtime.monitor import logs


def environments(folder: Path) -> list[environment.Environment]:
    ports = {name: free_ports(4) for name in "ab"}
    made = []
    for name, own in ports.items():
        given = dict(zip(("PEER_PORT", "CLIENT_PORT", "HTTP_PORT", "LOCKS_PORT"), own, strict=True))
        peers = ",".join(f"{it}=127.0.0.1:{ports[it][0]}" for it in ports)
        variables = {**given, "PEERS": peers, "BIND": "127.0.0.1", "DIR": folder / name}
        env = environment.read({f"RINGLEADER_{k}": str(v) for k, v in variables.items()}, name=name)
        made.append(env)
    return made


def waits(folder: Path) -> list[ClusterWait]:
    nodes = (EnvironmentNode(env, open_backup) for env in environments(folder))
    logger = logs.get_logger("test")
    return [ClusterWait(node, logger, SYSTEM, refetch=False, is_new=False) for node in nodes]


@pytest.mark.parametrize("dialled", [0, 1])
def test_no_cluster_is_created_while_an_earlier_one_dials_any_initial_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, dialled: int
) -> None:
    monkeypatch.setattr(prior_cluster, "LISTEN_S", 0.1)

    async def main() -> None:
        nodes, stop = waits(tmp_path), asyncio.Event()
        nodes[dialled]._server.dialled_s = time.monotonic() + 3600
        tasks = [asyncio.create_task(node.run(stop)) for node in nodes]
        await asyncio.wait(tasks, timeout=0.7)
        assert not list(tmp_path.iterdir())
        nodes[dialled]._server.dialled_s = time.monotonic()
        async with asyncio.timeout(20):
            await tasks[0]
        stop.set()
        await tasks[1]
        assert (tmp_path / "a" / "bootstrap.json").exists()

    asyncio.run(main())


@pytest.mark.parametrize("restores", ["a", "b", "ab"])
def test_no_cluster_is_created_without_a_backup_that_is_missing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, restores: str
) -> None:
    monkeypatch.setattr(prior_cluster, "LISTEN_S", 0.0)
    nodes = [
        EnvironmentNode(
            replace(env, backup=str(tmp_path / "gone")) if env.name in restores else env,
            open_backup,
        )
        for env in environments(tmp_path)
    ]

    async def main() -> None:
        stop, logger = asyncio.Event(), logs.get_logger("test")
        runners = (Runner(NodeSpec.of_variables(node), logger, list) for node in nodes)
        tasks = [asyncio.create_task(runner.enter(stop)) for runner in runners]
        done, _ = await asyncio.wait(tasks, timeout=20, return_when=asyncio.FIRST_COMPLETED)
        stop.set()
        await asyncio.gather(*tasks, return_exceptions=True)
        with pytest.raises(ClusterFileError, match="RINGLEADER_RESTORE"):
            done.pop().result()

    asyncio.run(main())
    assert not list(tmp_path.iterdir())
