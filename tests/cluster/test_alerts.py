"""A real Prometheus scrapes real nodes, and raises the packaged alerts.

`test_monitoring.py` tries every rule with its own delay, on recorded samples.
"""

import http.client
import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import hiredis
import pytest
from cluster.processes import Cluster, inside, wait_until
from support import deploy
from support.ports import free_ports

pytestmark = [pytest.mark.soak, pytest.mark.needs("prometheus")]


class Prometheus:
    def __init__(self, port: int) -> None:
        self._port = port

    def firing(self, topic: str) -> set[str]:
        """Return the firing alerts on a topic, each with the number of its database."""
        with closing(http.client.HTTPConnection("127.0.0.1", self._port, 10)) as connection:
            connection.request("GET", "/api/v1/alerts")
            if (response := connection.getresponse()).status != 200:
                raise ConnectionError("Prometheus is starting")
            alerts = json.load(response)["data"]["alerts"]
        return {
            f"{name} {it['labels'].get('database', '')}".strip()
            for it in alerts
            if it["state"] == "firing"
            and topic in (name := it["labels"]["alertname"].removeprefix("Ringleader"))
        }

    def expect(self, topic: str, *alerts: str) -> None:
        wait_until(lambda: self.firing(topic) == {*alerts}, f"exactly {alerts} fire", step=0.3)


@contextmanager
def scraping(cluster: Cluster, folder: Path) -> Iterator[Prometheus]:
    """Run Prometheus with the rules, whose delays and ranges are cut to two seconds."""
    rules = (deploy.PACKAGED / "alerts.yml").read_text("utf-8")
    rules = re.sub(r"(for: |\[)\d+[smh]\b", r"\g<1>2s", rules)
    (folder / "alerts.yml").write_text(rules, "utf-8")
    targets = [f"127.0.0.1:{node.http_port}" for node in cluster.nodes.values()]
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["alerts.yml"],
        "scrape_configs": [{"job_name": "ringleader", "static_configs": [{"targets": targets}]}],
    }
    (folder / "prometheus.yml").write_text(json.dumps(config), "utf-8")
    (port,) = free_ports(1)
    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=samples", "--log.level=error"]
    command = [*inside(), "prometheus", *options, f"--web.listen-address=127.0.0.1:{port}"]
    with subprocess.Popen(command, cwd=folder) as process:
        try:
            yield Prometheus(port)
        finally:
            process.kill()


def fill(cluster: Cluster, database: int, command: str) -> None:
    with cluster.connect("eu-1", db=database) as client:
        for number in range(200):
            reply = client.call(command, f"key:{number}", "x" * 10_000)
            if isinstance(reply, hiredis.ReplyError) and str(reply).startswith("OOM"):
                return
    pytest.fail("the database takes more than its limit")


def test_full_and_leaderless_databases_raise_alerts(tmp_path: Path) -> None:
    settings = {"shards": 1, "timing": {"election_ms": 500}}
    with Cluster(tmp_path / "c", {"eu": 3, "us": 1}, settings) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        cluster.admin("eu-1", "set", "--db", "1", "replicas", "eu=3", "memory", "1MB")
        cluster.admin("eu-1", "set", "--db", "15", "replicas", "us=1")
        with scraping(cluster, tmp_path) as prometheus:
            fill(cluster, 1, "RPUSH")
            queue = "DatabaseMemoryLow 1", "DatabaseRefusingPushes 1"
            prometheus.expect("Database", *queue)
            fill(cluster, 1, "SET")
            prometheus.expect("Database", *queue, "DatabaseFull 1")
            cluster.call("eu-1", "FLUSHDB", db=1)
            prometheus.expect("Database")

            cluster.kill("us-1")  # no replica of database 15 is left to report anything
            prometheus.expect("Database", "DatabaseNoLeader 15")
            cluster.start("us-1")
            prometheus.expect("Database")
            cluster.pause("eu-2")
            cluster.pause("eu-3")
            prometheus.expect("Database", "DatabaseNoLeader 1")
            prometheus.expect("NodeDown", "NodeDown")


def test_missing_backups_raise_alerts_until_one_is_made(tmp_path: Path) -> None:
    schedule = {"nodes": ["eu-1"], "dir": str(tmp_path / "backups"), "interval_s": 3}
    with Cluster(tmp_path / "c", {"eu": 1}, {"shards": 1, "backup": schedule}) as cluster:
        cluster.start()
        with scraping(cluster, tmp_path) as prometheus:
            prometheus.expect("Backup", "BackupFails", "BackupMissing")
            (tmp_path / "backups").mkdir()
            prometheus.expect("Backup")
