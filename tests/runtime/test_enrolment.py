"""Initial nodes without data found a cluster only if none of them has a sign of an earlier one."""

from __future__ import annotations

import asyncio
import time
from functools import partial
from pathlib import Path

import pytest
from support.ports import free_ports

from ringleader.runtime import environment_settings as settings
from ringleader.runtime.config import environment
from ringleader.runtime.datadir import prior_cluster
from ringleader.runtime.enrolment import Enrolment
from ringleader.runtime.monitor import logs


def enrolments(folder: Path) -> list[Enrolment]:
    ports = {name: free_ports(4) for name in "ab"}
    made = []
    for name, own in ports.items():
        given = dict(zip(("PEER_PORT", "CLIENT_PORT", "HTTP_PORT", "LOCKS_PORT"), own, strict=True))
        peers = ",".join(f"{it}=127.0.0.1:{ports[it][0]}" for it in ports)
        variables = {**given, "PEERS": peers, "BIND": "127.0.0.1", "DIR": folder / name}
        env = environment.read({f"RINGLEADER_{k}": str(v) for k, v in variables.items()}, name=name)
        config, check = settings.provisional(env, may_found=True), partial(settings.founded, env)
        made.append(Enrolment(env, config, settings.proposal(env), check, logs.get_logger("test")))
    return made


@pytest.mark.parametrize("dialled", [0, 1])
def test_no_cluster_is_founded_while_an_earlier_one_dials_any_initial_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, dialled: int
) -> None:
    monkeypatch.setattr(prior_cluster, "LISTEN_S", 0.1)

    async def main() -> None:
        nodes, stop = enrolments(tmp_path), asyncio.Event()
        nodes[dialled]._server.dialled_s = time.monotonic() + 3600
        tasks = [asyncio.create_task(node.run(stop)) for node in nodes]
        await asyncio.wait(tasks, timeout=0.7)
        assert not list(tmp_path.iterdir())
        nodes[dialled]._server.dialled_s = time.monotonic()
        async with asyncio.timeout(20):
            assert await tasks[0]
        stop.set()
        await tasks[1]
        assert (tmp_path / "a" / "founding.json").exists()

    asyncio.run(main())
