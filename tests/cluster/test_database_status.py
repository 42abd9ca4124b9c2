"""`cluster set --db` on real nodes, and what the commands, metrics and console then show."""

import json
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
from click.testing import CliRunner, Result
from cluster.browser import chromium
from cluster.cells import CellCluster
from cluster.processes import wait_until

from ringleader.cli.app import app


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[CellCluster]:
    settings = {"shards": 2, "locks": {}, "timing": {"election_ms": 500}}
    with CellCluster(tmp_path / "cluster", {"eu": 3, "us": 1, "ap": 1}, settings) as started:
        started.start()
        started.healthy("us-1")
        yield started


def run(cluster: CellCluster, line: str, *codes: int) -> Result:
    result = CliRunner().invoke(app, [*line.split(), "--dir", str(cluster.directory / "us-1")])
    print(f"$ ringleader {line}\n{result.output}")
    assert result.exit_code in (codes or (0,)), result.output
    return result


def statuses(cluster: CellCluster, state: str) -> list[dict[str, Any]]:
    """Return the JSON of both status commands, once database 2 is in this state."""

    def both() -> list[dict[str, Any]]:
        found = [
            json.loads(CliRunner().invoke(app, [*words, "--json", *where]).stdout)
            for words in (["status"], ["cluster", "status"])
        ]
        return found if all(it["databases"][1]["state"] == state for it in found) else []

    where = ["--dir", str(cluster.directory / "us-1")]
    return wait_until(both, f"database 2 is {state}", step=0.3)


@pytest.mark.soak
def test_databases_are_placed_and_shown(cluster: CellCluster, tmp_path: Path) -> None:
    first = json.loads(run(cluster, "cluster set --db 1 leaders us,eu --json").stdout)
    assert first["url"] == f"redis://127.0.0.1:{cluster.nodes['us-1'].port}/1"
    assert (first["database"]["leader"], first["database"]["survives"]["dcs"]) == ("us-1", 1)
    run(cluster, "cluster set --db 2 replicas eu=4", 2)
    run(cluster, "cluster set --db 2 replicas eu=3 memory 2GB --dry-run")
    second = run(cluster, "cluster set --db 2 replicas eu=3 memory 2GB")
    assert second.output.startswith("warning: ")
    with redis.Redis.from_url(second.stdout.split()[-1]) as client:
        client.mset({f"key:{at}": "x" * 1000 for at in range(50)})
    locks = run(cluster, "cluster set lock-replicas eu=3 lock-leaders eu")
    assert locks.output.startswith("warning: ")
    run(cluster, "status --wait 30")
    run(cluster, "cluster status")
    for status in statuses(cluster, "ready"):
        found = status["databases"][1]
        assert (found["dcs"], found["keys"], found["memory_bytes"]) == ({"eu": 3}, 50, 2 * 10**9)
        assert found["survives"] == {"nodes": 1, "zones": 0, "dcs": 0, "fatal_dcs": ["eu"]}
        assert sum(node["shards"] for node in status["nodes"]) == 6
    with urllib.request.urlopen(
        f"http://127.0.0.1:{cluster.nodes['eu-1'].http_port}/metrics"
    ) as page:
        assert 'ringleader_database_keys{database="2"} 50.0' in page.read().decode()

    run(cluster, "cluster set --db 2 memory 10kB")
    statuses(cluster, "full")
    assert "database 2 has reached" in run(cluster, "status --check", 1).output
    assert "database 2 has reached" in run(cluster, "cluster status", 1).output
    with chromium(tmp_path / "profile") as browser:
        browser.open(cluster.nodes["us-1"].http_port)
        browser.sees("database 2 has reached", "#verdict")
        assert [row[:2] for row in browser.rows("Databases")] == [["1", "ready"], ["2", "full"]]
        browser.picture(tmp_path / "full.png")
        run(cluster, "cluster set --db 2 memory default")

        cluster.kill("eu-1")
        statuses(cluster, "degraded")
        assert "database 2" in run(cluster, "cluster drain eu-2 --dry-run").output
        cluster.kill("eu-2")
        statuses(cluster, "no majority")
        problem = "no majority answers for database 2"
        assert problem in run(cluster, "status --check", 1).output
        assert problem in run(cluster, "cluster status", 1).output
        browser.sees("no reads or writes of database 2", "#headline")
        browser.picture(tmp_path / "stopped.png")
        assert not browser.errors()
