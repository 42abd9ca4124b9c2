"""What `ringleader cluster set` has changed reaches a backup, and the restored cluster."""

import time
from pathlib import Path

import pytest
from cluster.cells import CellCluster


@pytest.mark.soak
def test_changed_settings_are_kept_or_named(tmp_path: Path) -> None:
    settings, saved = {"replicas": 1, "timing": {"election_ms": 500}}, str(tmp_path / "saved")
    with CellCluster(tmp_path / "old", {"eu": 2}, settings) as old:
        old.start()
        for words in ("replicas 2", "eu-2 zone=b weight=2", "moves 5 repair-after never"):
            old.healthy("eu-1")
            old.admin("eu-1", "set", *words.split())
        old.admin("eu-1", "set", "redis-mode", "cluster", "notify-keyspace-events", "Ex")
        old.healthy("eu-1")
        assert old.run("backup", saved)[0] == 0
    with CellCluster(tmp_path / "new", {"eu": 2}, settings) as new:
        token = str(int(time.time()))
        for name in new.nodes:
            code, said = new.run("restore", saved, "--node", name, "--token", token)
            assert code == 0
            assert "replicas: the old cluster had 2, the new one has 1" in said
            assert "node eu-2: the old cluster had dc=eu zone=b weight=2," in said
        new.start()
        policy = new.healthy("eu-1")["policy"]
        assert (policy["replicas"], policy["moves"], policy["repair_after_s"]) == (1, 5, 0)
        assert (policy["redis_mode"], policy["keyspace_events"]) == ("cluster", "xE")
