"""Real frameworks go on after a node has closed their subscribers."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from cluster.processes import ROOT, Cluster
from support.needs import give_up

sys.path.append(str(ROOT))

from bench.queues.application import MISSING, PYTHON

HERE = Path(__file__).parent


@pytest.mark.soak
def test_celery_rq_and_channels_subscribe_again(tmp_path: Path) -> None:
    if not PYTHON.exists():
        give_up(MISSING)
    with Cluster(tmp_path / "cluster", settings={"shards": 1}) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        variables = {
            "REDIS_URL": f"redis://127.0.0.1:{cluster.nodes['eu-1'].port}/1",
            "PYTHONPATH": f"{HERE}{os.pathsep}{HERE / 'quickstarts'}",
        }
        script = subprocess.Popen(
            [PYTHON, HERE / "subscribers.py"],
            env={**os.environ, **variables},
            cwd=tmp_path,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            encoding="utf-8",
            start_new_session=True,
        )

        def expect(wanted: str) -> None:
            assert script.stdout is not None
            for line in script.stdout:
                if line.strip() == wanted:
                    return
                assert line.strip() != "failed"
            pytest.fail(f"The script ended before it was {wanted}.")

        with script:
            try:
                for change in (cluster.kill, cluster.start):
                    expect("listening")
                    change("eu-3")
                    # They are two workers, Celery's waiter, and Channels.
                    assert cluster.call("eu-2", "CLIENT", "KILL", "TYPE", "pubsub") >= 4
                    print(file=script.stdin, flush=True)
                expect("survived")
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(script.pid, signal.SIGKILL)
