"""What the cluster file still decides once there is a cluster map."""

import signal
from pathlib import Path

import pytest
from click.testing import CliRunner
from cluster.cells import CellCluster
from cluster.processes import wait_until
from support.ports import free_ports

from ringleader.cli.app import app
from ringleader.runtime.membership.map.cluster_map import EMPTY, ClusterMap
from ringleader.runtime.membership.map.effective import stored_map


def map_of(cluster: CellCluster, name: str) -> ClusterMap:
    return stored_map(cluster.nodes[name].directory) or EMPTY


@pytest.mark.soak
def test_new_addresses_and_a_lock_service_for_a_cluster_that_has_grown(tmp_path: Path) -> None:
    with CellCluster(tmp_path / "c", dcs={"eu": 2}) as cluster:
        cluster.start()
        cluster.call("eu-1", "SET", "k", "v")
        cluster.join("eu-3", "eu-1")
        cluster.admin("eu-1", "rebalance")
        cluster.admin("eu-1", "set", "eu-3", f"locks_port={cluster.nodes['eu-3'].locks_port}")
        cluster.kill()
        # No founder is where the map says, and the newcomer has no file to tell it.
        newcomer = cluster.nodes.pop("eu-3")
        ports = iter(free_ports(4))
        for node in cluster.nodes.values():
            node.port, node.peer_port = next(ports), next(ports)
        cluster.write_config(locks={})
        words = ["readdress", "--dir", str(newcomer.directory)]
        for node in cluster.nodes.values():
            words += [node.name, f"port={node.port}", f"peer-port={node.peer_port}"]
        # The founders could be copies, so they wait until it dials them.
        assert CliRunner().invoke(app, words).exit_code == 0
        cluster.nodes["eu-3"] = newcomer
        cluster.whole()
        wanted = [node.port for node in cluster.nodes.values()]
        wait_until(
            lambda: [it.port for it in map_of(cluster, "eu-3").nodes.values()] == wanted, "it knows"
        )
        assert wait_until(lambda: cluster.call("eu-3", "GET", "k"), "it forwards") == b"v"
        assert cluster.client("eu-3").holds(cluster.client("eu-1").take("/job"))

        cluster.config.write_text(
            f'leaders = ["eu"]\n{cluster.config.read_text("utf-8")}', encoding="utf-8"
        )
        cluster.signal("eu-1", signal.SIGHUP)
        log = cluster.nodes["eu-1"].log
        wait_until(lambda: "reloaded" in log.read_text("utf-8"), "it reads the file")
        assert "ringleader cluster set leaders eu" in log.read_text("utf-8")
        assert "need a restart" not in log.read_text("utf-8")
