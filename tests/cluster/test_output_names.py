"""A running cluster shows every metric, JSON key and INFO field in vectors/output-names.json.

The recorded lists only grow. RINGLEADER_RECORD=1 adds the names that the cluster shows now.
"""

import http.client
import json
import os
import re
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner
from cluster.cells import CellCluster
from cluster.processes import wait_until
from prometheus_client.parser import text_string_to_metric_families

from ringleader.cli.app import app

VECTORS = Path(__file__).parents[1] / "vectors" / "output-names.json"
#: The keys of these objects depend on what has happened.
VARYING = ("refused", "closed", "replica_states", "faults", "slack_s")
#: The console's paths, with their arguments.
CONSOLE = {"now": "-", "plan": "dc=eu", "access": "-", "key": "key=a", "locks": "part="}


def json_keys(value: object, path: str = "") -> Iterator[str]:
    """Yield the path of each key. A star stands for the name of a node, or for a number."""
    if isinstance(value, list):
        for each in value:
            yield from json_keys(each, f"{path}[]")
    elif isinstance(value, dict):
        for key, each in value.items():
            below = path + "." + re.sub(r"^(eu-)?\d+$", "*", key)
            yield below
            if key not in VARYING:
                yield from json_keys(each, below)


def metric_names(page: str) -> Iterator[str]:
    """Yield each metric with its type, and each series with the names of its labels."""
    for family in text_string_to_metric_families(page):
        if family.name.startswith("ringleader_"):
            yield f"{family.name} {family.type}"
            yield from (f"{it.name}{{{','.join(sorted(it.labels))}}}" for it in family.samples)


def get(port: int, path: str, query: str = "-") -> str:
    connection = http.client.HTTPConnection("127.0.0.1", port, 30)
    try:
        connection.request("GET", path, None, {"Ringleader-Query": query})
        return connection.getresponse().read().decode()
    finally:
        connection.close()


def shown_names(cluster: CellCluster) -> Iterator[tuple[str, Iterator[str] | list[str]]]:
    for name, node in cluster.nodes.items():
        yield "/metrics", metric_names(get(node.http_port, "/metrics"))
        yield "/status", json_keys(json.loads(get(node.http_port, "/status")))
        for view, query in CONSOLE.items():
            path = f"/console/{view}"
            yield path, json_keys(json.loads(get(node.http_port, path, query)))
        for command in ("INFO everything", "CLUSTER INFO"):
            text = cluster.call(name, *command.split()).decode()
            yield command, re.findall(r"^(# \w+|\w+(?=:))", text, re.MULTILINE)
    status = CliRunner().invoke(app, ["status", "--config", str(cluster.config), "--json"])
    yield "status --json", json_keys(json.loads(status.stdout))
    yield "cluster status --json", json_keys(cluster.admin("eu-1", "status", codes=(0, 1)))
    yield "cluster add --json", json_keys(cluster.admin("eu-1", "add", "eu-9", "--dry-run"))


@pytest.mark.ci
def test_recorded_names_are_shown(tmp_path: Path) -> None:
    recorded: dict[str, list[str]] = json.loads(VECTORS.read_text("utf-8"))
    seen: defaultdict[str, set[str]] = defaultdict(set)

    def missing() -> dict[str, list[str]]:
        for source, names in shown_names(cluster):
            seen[source].update(names)
        lost = {source: sorted({*names} - seen[source]) for source, names in recorded.items()}
        return {source: names for source, names in lost.items() if names}

    settings = {"shards": 4, "replicas": 2, "locks": {"replicas": 1}}
    with CellCluster(tmp_path, {"eu": 2}, settings) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        wait_until(lambda: cluster.call("eu-1", "SET", "a", "b") == b"OK", "a key is written")
        # Some names appear only after a heartbeat, and the pages are cached for half a second.
        for _ in range(20):
            if not (lost := missing()):
                break
            time.sleep(0.5)
    assert not lost
    if "RINGLEADER_RECORD" in os.environ:
        grown = {source: sorted(names) for source, names in seen.items()}
        VECTORS.write_text(json.dumps(grown, indent=1) + "\n", encoding="utf-8")
