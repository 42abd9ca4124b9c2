"""What an operator sees of real nodes."""

import json
import re
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from cluster.cells import CellCluster
from cluster.processes import wait_until
from support import deploy
from support.certificates import Authority

pytestmark = pytest.mark.ci

RULES = deploy.PACKAGED / "alerts.yml"
#: The alerts that a metric raises with these values: one a minute, in promtool's notation.
ALERTS = [
    ("NodeDown", "up", "0+0x30"),
    ("Failed", "ringleader_failed", "1+0x30"),
    ("Failed", 'ringleader_replica_faults{kind="failed"}', "1+0x30"),
    ("ReplicasMayDiffer", "ringleader_replicas_may_differ", "1+0x30"),
    ("Overloaded", "ringleader_overloaded", "1+0x30"),
    ("LongScript", "ringleader_script_running_seconds", "0+60x30"),
    ("DiskHangs", "ringleader_disk_silent_seconds", "0+60x30"),
    ("NoLeader", "ringleader_shards_leaderless", "1+0x30"),
    ("DatabaseNoLeader", "ringleader_database_leaderless", "1+0x30"),
    ("DatabaseNoLeader", "ringleader_database_has_majority", "0+0x30"),
    ("DatabaseNoLeader", "ringleader_database_open", "0+0x30"),
    ("DatabaseFull", "ringleader_database_full", "1+0x30"),
    ("DatabaseMemoryLow", "ringleader_database_bytes", "850000+0x30"),
    ("DatabaseMemoryLow DatabaseRefusingPushes", "ringleader_database_bytes", "900100 899900 " * 9),
    ("MemoryLow RefusingPushes", "ringleader_data_bytes", "900000100 899999900 " * 9),
    ("LocksDown", "ringleader_locks_ready", "0+0x30"),
    ("RefusingWrites", "ringleader_refusing_writes", "1+0x30"),
    ("NotReady", "ringleader_ready", "0+0x30"),
    ("Unhealthy", "ringleader_healthy", "0+0x30"),
    ("ReplicaFallsBehind", "ringleader_lag_entries", "0+500x30"),
    ("PeerLost", "ringleader_peer_connected", "0+0x30"),
    ("Detour", "ringleader_peer_relays", "1+0x30"),
    ("SnapshotsFail", "ringleader_wal_failed_snapshots_total", "0+20x30"),
    ("DiskLow", "ringleader_disk_low", "1+0x30"),
    ("MemoryLow", "ringleader_data_bytes", "850000000+0x30"),
    ("ProcessMemoryLow", "ringleader_memory_limit_bytes", "1000000+0x30"),
    ("CertificateExpires", "ringleader_certificate_left_seconds", "86400-60x30"),
    ("BackupOld", "ringleader_backup_age_seconds", "89700+60x30"),
    ("BackupMissing", "ringleader_backup_age_seconds", "_x30"),
    ("BackupFails", "ringleader_backup_failed", "1+0x30"),
    ("AlarmsOverdue", "ringleader_object_alarms_overdue", "1+0x30"),
    ("AlarmsFailed", "ringleader_object_alarms_failed", "1+0x30"),
    ("UnsupportedCommands", "ringleader_commands_unsupported_total", "0+5x30"),
    ("LeadersChange", "ringleader_shard_term", "1+1x30"),
    ("Timing", "ringleader_timing_unsuitable", "1+0x30"),
    ("Stalls", "ringleader_slow_turns_seconds_total", "0+20x30"),
]
#: A restart under load raises none.
RESTART = {
    **dict.fromkeys(("up", "ringleader_ready", "ringleader_locks_ready"), "1 1 0 1+0x27"),
    "ringleader_healthy": "1 1 0 1+0x27",
    "ringleader_peer_connected": "1 1 0 1+0x27",
    "ringleader_shards_leaderless": "0 0 1 0+0x27",
    "ringleader_database_leaderless": "0 0 1 0+0x27",
    "ringleader_object_alarms_overdue": "0 0 9 9 0+0x26",
    "ringleader_lag_entries": "3 5 9000 2000 4+0x26",
    "ringleader_backup_age_seconds": "86300 86360 stale 86480 30+60x26",
    "ringleader_backup_failed": "0 0 0 1+0x5 0+0x21",
    "ringleader_shard_term": "1 1 2 3+0x27",
    "ringleader_slow_turns_seconds_total": "7 8 0+1x28",
}
#: These depend on the machine that runs the test.
MACHINE = dict.fromkeys(
    ("ringleader_disk_low", "ringleader_timing_unsuitable", "ringleader_memory_limit_bytes"),
    "0+0x30",
)


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CellCluster]:
    folder = tmp_path_factory.mktemp("monitoring")
    ca = Authority(folder / "ca")
    cert = ca.issue("nodes", "subjectAltName=DNS:eu-1,DNS:eu-2,DNS:eu-3")
    tls = {"cert": str(cert), "key": str(cert.with_suffix(".key")), "ca": str(ca.pem)}
    settings = {"shards": 3, "locks": {}, "tls": {**tls, "peers": True}, "log": {"level": "debug"}}
    settings["limits"] = {"memory_bytes_max": 10**9}
    settings["backup"] = {"nodes": ["eu-1"], "dir": str(folder)}
    with CellCluster(folder / "c", settings=settings) as cluster:
        yield cluster


@pytest.fixture
def well(shared: CellCluster) -> CellCluster:
    if down := [name for name, node in shared.nodes.items() if not node.is_running]:
        shared.write_config()
        shared.start(*down)
    wait_until(lambda: shared.run("status", "--check")[0] == 0, "all is well", step=0.2)
    return shared


def wait_for_line(cluster: CellCluster, name: str, *words: str) -> None:
    """Until one line of the node's current life has all these words."""

    def is_there() -> bool:
        lines = cluster.nodes[name].log.read_text("utf-8").rpartition("--- life")[2].splitlines()
        return any(all(each in line for each in words) for line in lines)

    wait_until(is_there, f"{name} logs {words}")


def test_the_end_of_the_certificate_is_known(well: CellCluster) -> None:
    assert 89 < well.status("eu-1")["certificate_left_s"] / 86_400 <= 90


@pytest.mark.needs("promtool")
def test_each_alert_fires_for_its_cause_alone(well: CellCluster, tmp_path: Path) -> None:
    rules = RULES.read_text("utf-8")
    assert set(re.findall(r"alert: Ringleader(\w+)", rules)) == {
        alert for each in ALERTS for alert in each[0].split()
    }
    well.healthy("eu-1")
    well.admin("eu-1", "set", "--db", "1", "memory", "1MB")

    def scrape() -> dict[str, str]:
        """Between elections, which a busy machine has at any time."""
        pages = {name: well.page(name, "/metrics") + "up 1\n" for name in well.nodes}
        signs = ("shards_leaderless 0.0", "locks_ready 1.0", "ringleader_healthy 1.0")
        signs += ('database_leaderless{database="1"} 0.0', 'database_open{database="1"} 1.0')
        signs += ('database_bytes{database="1"}',)
        if "\nringleader_backup_age_seconds " not in pages["eu-1"]:
            return {}
        return pages if all(sign in page for sign in signs for page in pages.values()) else {}

    recorded = [
        (metric, labels, f'{metric}{{job="ringleader",instance="{name}",{labels}}}', value)
        for name, page in wait_until(scrape, "all have leaders").items()
        for metric, labels, value in re.findall(r"^(\w+)(?:\{(.*)\})? (\S+)$", page, re.MULTILINE)
        if metric in rules
    ]
    # Only members have the first, and only busy shards the others.
    for metric in re.findall(r"ringleader_(?:object_|overloaded|script_running)\w*", rules):
        recorded.append((metric, "", f'{metric}{{job="ringleader",instance="a",shard="0"}}', "0"))

    def case(changes: dict[str, str], *alerts: str) -> dict[str, Any]:
        changes = MACHINE | changes
        series = [
            {
                "series": series,
                "values": changes.get(f"{metric}{{{labels}}}")
                or changes.get(metric, f"{float(value):f}+0x30").strip(),
            }
            for metric, labels, series, value in recorded
        ]
        fired = {
            "expr": 'max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1h]))',
            "eval_time": "30m",
            "exp_samples": [
                {"labels": f'{{alertname="Ringleader{alert}"}}', "value": 1} for alert in alerts
            ],
        }
        return {"interval": "1m", "input_series": series, "promql_expr_test": [fired]}

    unlimited = {"ringleader_data_bytes": "850000000+0x30", "ringleader_data_limit_bytes": "0+0x30"}
    unlimited |= {
        "ringleader_database_limit_bytes": "0+0x30",
        "ringleader_database_bytes": "9+0x30",
    }
    spike = {"ringleader_database_bytes": "0 0 950000 0+0x27"}
    cases = [case({}), case(RESTART), case(unlimited), case(spike)]
    cases += [case({metric: values}, *alerts.split()) for alerts, metric, values in ALERTS]
    path = tmp_path / "cases.yml"
    path.write_text(json.dumps({"rule_files": [str(RULES)], "tests": cases}), encoding="utf-8")
    done = subprocess.run(
        ["promtool", "test", "rules", path], capture_output=True, encoding="utf-8"
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_pause_is_a_slow_turn(well: CellCluster) -> None:
    before = well.status("eu-1")["slow_turns"]
    well.pause("eu-1")
    time.sleep(0.3)
    well.resume("eu-1")
    wait_until(lambda: well.status("eu-1")["slow_turns"] > before, "it is counted")
    wait_for_line(well, "eu-1", '"slow turn"', "mostly waiting")


def test_leaders_and_the_end_of_a_refetch_are_logged(well: CellCluster) -> None:
    wait_for_line(well, "eu-1", '"new leader"', "locks")
    wait_for_line(well, "eu-1", '"debug"', '"term"')
    well.kill("eu-2", "eu-3")
    wait_for_line(well, "eu-1", '"election"')
    wait_for_line(well, "eu-1", '"no leader"', "eu-2 is not connected; eu-3 is not connected")
    well.start("eu-2")
    well.launch("eu-3", options=["--refetch"])
    wait_for_line(well, "eu-3", "the refetch is complete")


def test_a_node_that_tls_cuts_off(well: CellCluster) -> None:
    well.stop("eu-3")
    well.write_config(tls={})
    well.launch("eu-3")
    wait_until(lambda: "it reaches no shard's leader" in well.page("eu-3", "/ready"), "cut off")
    wait_until(lambda: well.page("eu-1", "/ready") == "ok\n", "the others serve")
    wait_until(lambda: "eu-3 is not connected to " in well.run("status")[1], "status says so")
    assert well.run("status", "--check")[0] == 1
    wait_for_line(well, "eu-1", "it speaks no TLS, and this node has tls.peers = true")
    wait_for_line(well, "eu-3", "it speaks TLS, and this node has tls.peers = false")
    well.kill("eu-3")
