"""Nodes and members serve without compiled cores, and without any compiled code.

A compiled class starts its attributes as None, so only these modes show one that is read too early.
"""

import os
import subprocess
import sys

import pytest
from cluster.cells import CellCluster

pytestmark = [pytest.mark.ci, pytest.mark.parametrize("pure", ["1", "cores"])]

MEMBER = """
import sys
from dataclasses import dataclass
from ringleader.replicated import command, replicate

@dataclass
class Counter:
    total: int = 0

    @command
    def add(self, number: int) -> int:
        self.total += number
        return self.total

with replicate(Counter, directory=sys.argv[1]) as member:
    print(member.get().add(5))
"""


def test_nodes_serve_redis_and_zookeeper_clients(tmp_path, pure):
    settings = {"locks": {}, "shards": 1, "timing": {"election_ms": 2000}}
    environment = {"RINGLEADER_PURE": pure}
    with CellCluster(tmp_path, {"eu": 2}, settings, environment=environment) as cluster:
        cluster.start()
        for count, name in enumerate(cluster.nodes, 1):  # one of them forwards its commands
            assert cluster.call(name, "PING") == b"PONG"
            assert cluster.call(name, "INCR", "count") == count
            assert cluster.call(name, "EVAL", "return redis.call('GET', KEYS[1])", 1, "count") == (
                b"%d" % count
            )
        sequencer = cluster.client("eu-1").take("/job")
        assert cluster.client("eu-2").holds(sequencer)


def test_a_member_serves_and_starts_again(tmp_path, pure):
    command = [sys.executable, "-c", MEMBER, tmp_path / "data"]
    environment = os.environ | {"RINGLEADER_PURE": pure}
    totals = [subprocess.check_output(command, env=environment, timeout=120) for _ in range(2)]
    assert [*map(int, totals)] == [5, 10]
