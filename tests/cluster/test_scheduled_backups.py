"""Real nodes take, keep and report backups on a schedule."""

import re
import shutil
import time
from pathlib import Path

import kazoo.security
import pytest
from click.testing import CliRunner
from cluster.cells import CellCluster
from cluster.processes import wait_until

from ringleader.cli.app import app
from ringleader.runtime.membership.map.effective import stored_map

pytestmark = pytest.mark.soak


def metric(cluster: CellCluster, node: str, name: str) -> float | None:
    found = re.search(rf"^ringleader_backup_{name} (\S+)", cluster.page(node, "/metrics"), re.M)
    return float(found[1]) if found else None


def verified(cluster: CellCluster, node: str) -> int:
    return cluster.nodes[node].log.read_text("utf-8").count('"backup verified"')


def test_backups_are_taken_pruned_kept_through_failures_and_restored(tmp_path: Path) -> None:
    (root := tmp_path / "backups").mkdir()
    (password := tmp_path / "password").write_text("sesame", "utf-8")
    common = {"shards": 2, "locks": {}, "timing": {"election_ms": 500}}
    schedule = {"nodes": ["eu-2"], "dir": str(root), "interval_s": 2, "keep": 2}
    settings = {**common, "backup": schedule, "password_file": str(password)}
    with CellCluster(tmp_path / "old", settings=settings) as cluster:
        cluster.launch()
        cluster.healthy("eu-1")
        with cluster.connect("eu-1") as client:
            client.call("AUTH", "sesame")
            assert client.call("SET", "key", "value") == b"OK"
        before = verified(cluster, "eu-2")
        wait_until(lambda: verified(cluster, "eu-2") >= before + 3, "three more backups", step=0.3)
        assert 0 <= (metric(cluster, "eu-2", "age_seconds") or 0) < 60
        assert metric(cluster, "eu-2", "bytes")
        assert metric(cluster, "eu-1", "age_seconds") is None
        assert metric(cluster, "eu-1", "interval_seconds") == 2

        root.rename(away := tmp_path / "away")
        wait_until(lambda: "is no directory" in cluster.run("status")[1], "a warning", step=0.3)
        assert metric(cluster, "eu-2", "failed") == 1
        assert cluster.run("status", "--wait", "30")[0] == 0
        away.rename(root)
        wait_until(lambda: metric(cluster, "eu-2", "failed") == 0, "it recovers", step=0.3)
        assert cluster.stop("eu-2") == {"eu-2": 0}
    assert [it.name for it in root.iterdir()] == ["eu-2"]
    files = sorted(root.glob("eu-2/test-*.backup"))
    assert 2 <= len(files) <= 3  # the node may have stopped between a backup and the deletion
    with CellCluster(tmp_path / "new", {"eu": 1}, common) as cluster:
        assert cluster.run("restore", str(files[-1]), "--node", "eu-1")[0] == 0
        cluster.nodes["eu-1"].lives = 1  # or it would be started as a new node
        cluster.start()
        assert cluster.call("eu-1", "GET", "key") == b"value"


@pytest.mark.ci
def test_a_cluster_that_is_founded_anew_keeps_the_backups_of_the_old_one(tmp_path: Path) -> None:
    schedule = {"nodes": ["eu-1"], "dir": str(tmp_path), "interval_s": 2, "keep": 1}
    with CellCluster(tmp_path / "c", {"eu": 1}, {"backup": schedule}) as cluster:
        cluster.start()
        wait_until(lambda: verified(cluster, "eu-1"), "the first backup", step=0.3)
        cluster.stop("eu-1")
        old, before = sorted(tmp_path.glob("eu-1/*.backup")), verified(cluster, "eu-1")
        id = stored_map(cluster.nodes["eu-1"].directory).head.founding_id
        assert (
            f"test ({id}) at "
            in CliRunner().invoke(app, ["backup", str(old[-1]), "--verify"]).stdout
        )
        shutil.rmtree(cluster.nodes["eu-1"].directory)
        cluster.start()
        wait_until(lambda: verified(cluster, "eu-1") >= before + 2, "two more backups", step=0.3)
        assert all(map(Path.exists, old))
        assert f"of an earlier cluster or release, up to {old[-1].name}" in cluster.run("status")[1]


def test_a_restart_remembers_the_newest_backup(tmp_path: Path) -> None:
    offset_s = (int(time.time()) - 3600) % 86_400  # the next period is 23 hours away
    schedule = {"nodes": ["eu-1"], "dir": str(tmp_path), "offset_s": offset_s}
    with CellCluster(tmp_path / "c", {"eu": 1}, {"backup": schedule}) as cluster:
        cluster.start()
        wait_until(lambda: verified(cluster, "eu-1"), "the first backup", step=0.3)
        cluster.kill()
        cluster.start()
        age_s = wait_until(lambda: metric(cluster, "eu-1", "age_seconds"), "its age", step=0.3)
        wait_until(lambda: (metric(cluster, "eu-1", "age_seconds") or 0) > age_s + 4, "it grows")
        assert len([*(tmp_path / "eu-1").iterdir()]) == verified(cluster, "eu-1") == 1


def test_the_error_of_the_command_is_reported_and_deletes_nothing(tmp_path: Path) -> None:
    (tmp_path / "eu-1").mkdir()
    schedule = {"nodes": ["eu-1"], "dir": str(tmp_path / "later"), "interval_s": 2, "keep": 1}
    with CellCluster(tmp_path / "c", {"eu": 1}, {"backup": schedule, "locks": {}}) as cluster:
        cluster.start()
        acl = [kazoo.security.make_digest_acl("ann", "secret", all=True)]
        cluster.client("eu-1").create("/private", acl=acl)
        cluster.healthy("eu-1")
        assert cluster.call("eu-1", "ACL", "SETUSER", "default", "off") == b"OK"
        id = stored_map(cluster.nodes["eu-1"].directory).head.founding_id
        older = {tmp_path / "eu-1" / f"test-2020010{day}T000000Z-{id}.backup" for day in (1, 2)}
        for path in older:
            path.touch()
        key_file = cluster.nodes["eu-1"].directory / "admin.key"
        key = key_file.read_bytes()
        key_file.write_bytes(b"damaged")
        (tmp_path / "later").symlink_to(tmp_path)

        def failure() -> str:
            return cluster.status("eu-1")["backups"]["failed"] or ""

        wait_until(lambda: failure().startswith("eu-1 refuses: "), "a refusal", step=0.3)
        assert "admin key" in failure()
        assert {*(tmp_path / "eu-1").glob("*.backup")} == older
        key_file.write_bytes(key)  # with it, neither the ACL nor the user default matters
        wait_until(lambda: not any(map(Path.exists, older)), "a backup replaces them", step=0.3)
