"""BullMQ, Sidekiq and Taskiq's stream broker lose no acknowledged job when the leader is killed.

This installs BullMQ and Taskiq below build/. Each program in workers/ writes the numbers of its
jobs to the files `acknowledged` and `ran`.
"""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest
from cluster.processes import ROOT, Cluster, inside, wait_until
from cluster.test_residency import database
from frameworks.run import NODE_MODULES
from support.needs import needs

PROGRAMS = Path(__file__).resolve().with_name("workers")
#: With the default timeout, a busy machine would change the leader before the test kills it.
SETTINGS = {"shards": 1, "timing": {"election_ms": 1000}}
Command = list[str | Path]


def bullmq() -> tuple[Command, Command]:
    needs("node", "npm")
    subprocess.run([ROOT / ".ci/frameworks", "--install"], check=True)
    return ["node", PROGRAMS / "bull.js", "produce"], ["node", PROGRAMS / "bull.js", "work"]


def sidekiq() -> tuple[Command, Command]:
    needs("sidekiq")
    return ["ruby", PROGRAMS / "kiq.rb", "produce"], ["sidekiq", "-r", PROGRAMS / "kiq.rb"]


def taskiq() -> tuple[Command, Command]:
    subprocess.run([ROOT / ".ci/frameworks", "--install"], check=True)
    python = ROOT / "build/venv-frameworks/bin/python"
    work = "-m", "taskiq", "worker", "streams:broker", "--workers", "1", "--log-level", "WARNING"
    return [python, PROGRAMS / "streams.py"], [python, *work]


#: Each framework, and whether a job survives the loss of its worker's connection.
FRAMEWORKS = {"bullmq": (bullmq, True), "sidekiq": (sidekiq, False), "taskiq": (taskiq, True)}


@contextmanager
def running(
    command: Command, port: int, directory: Path, db: int = 1, login: str = ""
) -> Iterator[subprocess.Popen[bytes]]:
    variables = {
        "REDIS_URL": f"redis://{login}127.0.0.1:{port}/{db}",
        "NODE_PATH": str(NODE_MODULES),
        "PYTHONPATH": str(PROGRAMS),
    }
    with subprocess.Popen(
        [*inside(), *command], cwd=directory, env=os.environ | variables, start_new_session=True
    ) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.soak
@pytest.mark.ci("bullmq-0")
@pytest.mark.parametrize("db", [0, 1])
@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_no_acknowledged_job_is_lost(tmp_path: Path, framework: str, db: int) -> None:
    install, keeps_fetched_jobs = FRAMEWORKS[framework]
    produce, work = install()

    def numbers(name: str) -> set[str]:
        path = tmp_path / name
        return set(path.read_text("ascii").split()) if path.exists() else set()

    def leader_for(name: str) -> str:
        return database(cluster, name, db).get("leader", "") if db else cluster.leader("key", name)

    with Cluster(tmp_path / "cluster", settings=SETTINGS) as cluster, ExitStack() as stack:
        cluster.start()
        cluster.healthy("eu-1")
        cluster.call("eu-1", "SET", "created", 1, db=db)
        leader = wait_until(lambda: leader_for("eu-1"), "a node leads")
        one, other = (node.port for name, node in cluster.nodes.items() if name != leader)
        survivors = [
            stack.enter_context(running(work, one, tmp_path, db)),
            stack.enter_context(running(produce, other, tmp_path, db)),
        ]
        if keeps_fetched_jobs:
            stack.enter_context(running(work, cluster.nodes[leader].port, tmp_path, db))
        wait_until(lambda: len(numbers("ran")) > 150, "jobs run", 120)

        survivor = next(name for name in cluster.nodes if name != leader)
        assert leader_for(survivor) == leader
        cluster.kill(leader)
        before = len(numbers("acknowledged"))
        wait_until(lambda: len(numbers("acknowledged")) > before + 150, "jobs are taken again", 120)
        acknowledged = numbers("acknowledged")
        wait_until(lambda: acknowledged <= numbers("ran"), "every acknowledged job has run", 120)
        assert [process.poll() for process in survivors] == [None, None]
