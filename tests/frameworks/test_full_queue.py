"""With the right `reserve`, workers lose no job although their producer keeps the queue full.

Each program in workers/ writes the numbers of its jobs to the files `acknowledged` and `ran`.
"""

from pathlib import Path

import pytest
from cluster.processes import Cluster, wait_until
from frameworks.test_killed_leader import (
    PROGRAMS,
    SETTINGS,
    Command,
    bullmq,
    running,
    sidekiq,
    taskiq,
)

pytestmark = pytest.mark.soak


def commands_of(framework: str) -> tuple[Command, Command]:
    """Install a framework, and return the commands of its producer and of its worker."""
    if framework == "celery":
        python = taskiq()[0][0]  # it installs them all
        work = "-m", "celery", "-A", "full_celery", "worker", "--pool", "solo", "--without-mingle"
        return [python, PROGRAMS / "full_celery.py"], [python, *work]
    if framework == "sidekiq":
        sidekiq()
        program = PROGRAMS / "full_kiq.rb"
        return ["ruby", program, "produce"], ["sidekiq", "-r", program]
    bullmq()
    return ["node", PROGRAMS / "full_bull.js", "produce"], ["node", PROGRAMS / "full_bull.js"]


@pytest.mark.parametrize("framework", ["celery", "sidekiq", "bullmq"])
def test_no_accepted_job_is_lost(tmp_path: Path, framework: str) -> None:
    produce, work = commands_of(framework)

    def lines(name: str) -> list[str]:
        path = tmp_path / name
        return path.read_text("ascii").splitlines() if path.exists() else []

    with Cluster(tmp_path / "cluster", settings=SETTINGS) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        cluster.admin("eu-1", "set", "--db", "1", "memory", "3MB")
        cluster.call(
            "eu-1", "ACL", "SETUSER", "worker", "on", ">pw", "~*", "&*", "+@all", "reserve"
        )
        one, other = (cluster.nodes[name].port for name in ("eu-2", "eu-3"))
        with running(produce, one, tmp_path) as producer:
            wait_until(lambda: lines("refused"), "the queue is full", 120)
            with running(work, other, tmp_path, login="worker:pw@") as worker:
                full_count = len(lines("acknowledged"))
                wait_until(lambda: len(lines("ran")) > full_count, "it has filled again", 120)
                producer.kill()
                accepted = set(lines("acknowledged"))
                wait_until(lambda: accepted <= set(lines("ran")), "all accepted jobs have run", 120)
                if framework == "bullmq":
                    count = len(lines("repeated"))
                    wait_until(lambda: len(lines("repeated")) > count + 2, "a job still repeats")
                assert worker.poll() is None
        assert all("memory limit" in it for it in lines("refused"))
