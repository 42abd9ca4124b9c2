"""A restore keeps the old cluster's settings, or says which ones it changes."""

import json
from pathlib import Path

import pytest
from node.test_backup_databases import DATABASES, cluster_file, restore, run

from ringleader.runtime.membership.map import restored

pytestmark = pytest.mark.ci

#: Its cluster had one shard, 3 replicas, the leaders eu, 3 lock-replicas, `moves 5` and
#: `repair-after never`. eu-1 had the zone "a", eu-2 the weight 2, and us-1 nothing of its own.
SETTINGS = DATABASES.with_name("backup-1-settings.bin")


def same_cluster(folder: Path) -> Path:
    text = (
        (path := cluster_file(folder))
        .read_text("utf-8")
        .replace("[locks]", 'leaders = ["eu"]\n[locks]')
    )
    text = text.replace('"eu-1"', '"eu-1"\nzone = "a"').replace('"eu-2"', '"eu-2"\nweight = 2')
    path.write_text(text, "utf-8")
    return path


@pytest.mark.daily
def test_the_settings_are_shown() -> None:
    shown = json.loads(run("backup", SETTINGS, "--verify", "--json"))
    assert (shown["policy"]["replicas"], shown["policy"]["leaders"]) == (3, ["eu"])
    assert shown["nodes"]["eu-1"] == {"dc": "eu", "zone": "a", "weight": 1}


def test_equal_settings_get_no_warning_and_those_without_a_key_are_kept(tmp_path: Path) -> None:
    assert "warning" not in restore(SETTINGS, same_cluster(tmp_path), "eu-1")
    policy = restored.read(tmp_path / "eu-1").policy
    assert policy is not None
    assert (policy.moves, policy.repair_after_s, policy.replicas) == (5, 0, 3)


@pytest.mark.daily(
    'leaders = ["eu"]--leaders: the old cluster had eu, the new one has none',
    "[locks]-[locks]\\nreplicas = 1-lock-replicas: the old cluster had 3,",
)
@pytest.mark.parametrize(
    ("old", "new", "warning"),
    [
        ("replicas = 3", "replicas = 1", "replicas: the old cluster had 3, the new one has 1"),
        ("replicas = 3", "replicas = { us = 1, eu = 2 }", "had 3, the new one has eu=2,us=1"),
        ('leaders = ["eu"]', "", "leaders: the old cluster had eu, the new one has none"),
        ("[locks]", "[locks]\nreplicas = 1", "lock-replicas: the old cluster had 3,"),
        ('zone = "a"', "", "node eu-1: the old cluster had dc=eu zone=a weight=1,"),
        ("weight = 2", "", "had dc=eu weight=2, the new one has dc=eu weight=1"),
        ('dc = "us"', 'dc = "ap"', "had dc=us weight=1, the new one has dc=ap weight=1"),
        ('"us-1"', '"us-2"', "nodes: the new cluster lacks us-1 (dc=us weight=1)"),
    ],
)
def test_each_difference_gets_a_warning(tmp_path: Path, old: str, new: str, warning: str) -> None:
    path = same_cluster(tmp_path)
    path.write_text(path.read_text("utf-8").replace(old, new), "utf-8")
    said = restore(SETTINGS, path, "eu-1")
    assert warning in said
    assert said.count("warning:") == 1


def test_a_backup_without_settings_says_so(tmp_path: Path) -> None:
    said = json.loads(restore(DATABASES, cluster_file(tmp_path), "eu-1", "--json"))
    (warning,) = said["warnings"]
    assert "does not record the old cluster's replicas" in warning
