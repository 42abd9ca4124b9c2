"""Scripts on real nodes: from any node, at their limits, and across a restart."""

import re
import time
from pathlib import Path

import pytest
import redis
from cluster.pages import status
from cluster.processes import Cluster, wait_until
from cluster.test_residency import database

from ringleader.runtime.config.timing import ELECTION_MS, HEARTBEAT_MS

pytestmark = pytest.mark.soak

ENDLESS = (
    "while true do end",
    "while true do pcall(function() while true do end end) end",
    "while true do pcall(redis.call, 'get', 'n') end",
    "while true do redis.pcall('incr', 'n') end",
    "local t = {} while true do t[#t + 1] = string.rep('x', 2^16) .. #t redis.call('ping') end",
)


def test_endless_scripts_change_nothing_and_cost_no_leader(tmp_path: Path) -> None:
    # A busy machine may withhold the CPU for the default timeout, so turns are judged by CPU time.
    settings = {"shards": 1, "timing": {"election_ms": 500}, "limits": {"script_ms_max": 500}}
    with Cluster(tmp_path, settings=settings) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        names = ["eu-1", "eu-2", "eu-3"]
        clients = [redis.Redis(port=cluster.nodes[name].port, db=1) for name in names]
        incr = clients[0].register_script("return redis.call('incr', 'n')")
        assert [incr(client=client) for client in clients * 2] == [1, 2, 3, 4, 5, 6]
        with clients[1].lock("lock", timeout=5) as lock:
            assert lock.extend(5)

        def terms() -> list[list[int]]:
            statuses = (status(cluster, name) for name in names)
            return [[shard["term"] for shard in each["shards"]] for each in statuses]

        def preferred_nodes_lead() -> bool:
            found = database(cluster, "eu-1", 1)
            return cluster.leader("n") == "eu-1" and found["leader"] == found["replicas"][0]

        # A handover to a preferred leader would raise a term too.
        wait_until(preferred_nodes_lead, "the preferred nodes lead")
        wait_until(lambda: len(set(map(tuple, terms()))) == 1, "all nodes know the terms")
        before = terms()
        assert all(len(each) >= 2 for each in before), before
        for at, rest in enumerate(ENDLESS):
            with pytest.raises(redis.ResponseError, match="stopped and has changed nothing"):
                clients[at % 3].eval(f"redis.call('set', 'n', 0) {rest}", 0)
        assert (clients[0].mget("n", "lock"), terms()) == ([b"6", None], before)
        leader = database(cluster, "eu-1", 1)["leader"]
        has_slow_turn = status(cluster, leader)["slow_turns"] > 0
        cluster.stop(leader)  # it then logs its last slow turn
        assert '"cpu_ms": ' in cluster.nodes[leader].log.read_text("utf-8") or not has_slow_turn
        logs = "".join(node.log.read_text("utf-8") for node in cluster.nodes.values())
        turns_ms = [int(each) for each in re.findall(r'"cpu_ms": (\d+)', logs)]
        assert max(turns_ms, default=0) < ELECTION_MS - HEARTBEAT_MS
        cluster.kill(*(name for name in names if name != leader))
        cluster.start()
        cluster.healthy("eu-1")
        assert incr(client=redis.Redis(port=cluster.nodes["eu-2"].port, db=1)) == 7


def test_a_script_outlasts_timeouts_and_its_client_until_it_is_killed(tmp_path: Path) -> None:
    settings = {"shards": 1, "timing": {"election_ms": 1000}, "limits": {"patience_ms": 2000}}
    with Cluster(tmp_path, settings=settings) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        cluster.call("eu-1", "SET", "n", 1, db=1)

        def preferred_leader() -> str | None:
            found = database(cluster, "eu-1", 1)
            return found["leader"] if found["leader"] == found["replicas"][0] else None

        leader = wait_until(preferred_leader, "the preferred node leads")
        one, other = (name for name in cluster.nodes if name != leader)
        with cluster.connect(one, db=1) as endless, cluster.connect(other, db=1) as writer:
            endless.send(("EVAL", "redis.call('set', 'n', 7) while true do end", 0))
            time.sleep(1)
            writer.send(("INCR", "m"))
            time.sleep(4)
            assert cluster.call(other, "GET", "n", db=1) == b"1"
            assert cluster.call(other, "INCR", "elsewhere") == 1
            assert redis.Redis(port=cluster.nodes[other].port).script_kill()
            assert "killed by user" in str(endless.reply())
            assert writer.reply() == 1
            writer.send(("EVAL", "for i = 1, 70000 do redis.call('incr', 'n') end", 0))
            time.sleep(0.3)
        seen = {b"1"}
        wait_until(
            lambda: seen.add(cluster.call(one, "GET", "n", db=1)) or len(seen) > 1, "it ends", 90
        )
        assert (seen, status(cluster, leader)["scripts_stopped"]) == ({b"1", b"70001"}, 1)
        assert "script stopped" in cluster.nodes[leader].log.read_text("utf-8")
