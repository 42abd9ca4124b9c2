"""A cluster of the last release is upgraded node by node, under load, and every write stays."""

from pathlib import Path

import pytest
from click.testing import CliRunner
from cluster.history import Load
from cluster.processes import Cluster, wait_until
from cluster.releases import LAST, release

from ringleader.cli.app import app
from ringleader.runtime.datadir.level import NEWEST
from ringleader.runtime.membership.map.effective import stored_map
from ringleader.services.store.redis.policy import redelivering

pytestmark = pytest.mark.soak


def upgrade(cluster: Cluster, *options: str) -> tuple[int, str]:
    """`ringleader cluster upgrade`: its exit code, and what it says."""
    command = ["cluster", "upgrade", "--config", str(cluster.config), *options]
    done = CliRunner().invoke(app, command)
    return done.exit_code, done.output


def levels(cluster: Cluster) -> set[int]:
    return {cluster.call(name, "CLUSTER", "LEVEL") for name in cluster.nodes}


@pytest.mark.soak("paxos")
@pytest.mark.ci("raft")
def test_a_cluster_upgrades_and_rolls_back_under_load(tmp_path: Path, consensus: str) -> None:
    last = release(LAST, tmp_path / "last")
    with Cluster(tmp_path / "c", settings={"consensus": consensus, "shards": 2}) as cluster:
        for node in cluster.nodes.values():
            node.release = last
        cluster.start()
        wait_until(lambda: levels(cluster) == {NEWEST}, "its level is in force")

        def run(name: str, code: Path | None) -> None:
            assert cluster.stop(name) == {name: 0}
            cluster.nodes[name].release = code
            cluster.start(name)
            load.wait_for_progress()

        # The last release runs as plain Python, and must keep up with two compiled nodes.
        with Load(cluster, 1, clients=4, think_seconds=0.03) as load:
            load.wait_for_progress()
            for name in cluster.nodes:
                run(name, None)
            run("eu-1", last)
            run("eu-1", None)
        load.verify()


@pytest.mark.ci
def test_a_stopped_cluster_of_level_10_can_refuse_redelivery_in_time(
    tmp_path: Path,
) -> None:
    with Cluster(tmp_path / "c", settings={"shards": 1}) as cluster:
        level_10 = release("57033d4d", tmp_path / "old")
        for node in cluster.nodes.values():
            node.release = level_10
        cluster.start()
        wait_until(lambda: levels(cluster) == {10}, "its level is in force")
        cluster.call("eu-1", "RPUSH", "tokens", "a")
        cluster.stop()
        for node in cluster.nodes.values():
            node.release = None
        cluster.start()

        def current():
            return stored_map(cluster.nodes["eu-2"].directory)

        assert cluster.call("eu-2", "LRANGE", "tokens", 0, -1) == [b"a"]
        cluster.admin("eu-2", "set", "--db", "0", "redeliver", "off")
        assert (levels(cluster), redelivering(current())) == ({10}, set())
        code, said = upgrade(cluster, "--finish")
        assert code == 0, said
        wait_until(lambda: current().head.level == NEWEST, "the map has the new level")
        assert 0 not in redelivering(current())


@pytest.mark.ci
def test_a_new_cluster_begins_at_the_newest_level(tmp_path: Path) -> None:
    with Cluster(tmp_path / "c", settings={"shards": 2}) as cluster:
        cluster.start()
        wait_until(lambda: levels(cluster) == {NEWEST}, "all begin at the newest level")
        assert upgrade(cluster)[0] == 0
