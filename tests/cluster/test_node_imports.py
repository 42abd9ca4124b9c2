"""Most of an idle node's memory is code, so a node imports nothing that it does not need."""

import re
from pathlib import Path

import pytest
from cluster.pages import status
from cluster.processes import Cluster

from ringleader import kernels

UNNEEDED = (
    *("numpy", "matplotlib", "pyarrow", "pygments", "rich.text", "cryptography.x509"),
    *("ringleader.sim", "ringleader.replicated", "ringleader.services.objects"),
    *("ringleader.locks.client", "ringleader.cli.rings", "ringleader.placement.maglev"),
)
COMMANDS = ("SET k v", "GET k", "MSET a 1 b 2", "ZADD z 1 m", "KEYS *", "INFO", "CLUSTER SLOTS")


@pytest.mark.soak
@pytest.mark.ci("1-raft")
@pytest.mark.skipif(kernels.PURE, reason="the reference implementations use NumPy")
@pytest.mark.parametrize(
    ("nodes", "protocol"),
    [
        (1, "raft"),
        (3, "raft"),
        (3, "paxos"),
    ],
)
def test_a_node_that_has_served_has_imported_nothing_unneeded(
    tmp_path: Path, nodes: int, protocol: str
) -> None:
    settings, listing = {"consensus": protocol}, {"PYTHONPROFILEIMPORTTIME": "1"}
    with Cluster(tmp_path, {"eu": nodes}, settings, environment=listing) as cluster:
        cluster.start()
        for life in range(2):
            for name in cluster.nodes:
                for command in COMMANDS:
                    cluster.call(name, *command.split())
                assert status(cluster, name)["shards"]
            assert cluster.admin("eu-1", "status", codes=(0, 1))
            if life == 0:  # the node then reads its log
                cluster.kill("eu-1")
                cluster.launch("eu-1")
                cluster.wait_ready()
    for node in cluster.nodes.values():
        log = node.log.read_text(encoding="utf-8")
        imported = set(re.findall(r"^import time:.*\| +(\S+)$", log, re.MULTILINE))
        assert "ringleader.node.node" in imported
        assert imported.intersection(UNNEEDED) == set()
