"""Blocked clients and memory limits on real nodes."""

import json
import time
from pathlib import Path
from urllib.request import urlopen

import pytest
from cluster.processes import Cluster, wait_until

from ringleader.limits import CLIENT_DRAIN_SECONDS


def blocked(cluster: Cluster, name: str, count: int) -> None:
    line = b"blocked_clients:%d\r\n" % count
    wait_until(lambda: line in cluster.call(name, "INFO", "clients"), f"{count} blocked clients")


@pytest.mark.soak
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_blocked_clients(tmp_path: Path, consensus: str) -> None:
    limits = {"client_idle_s_max": 1, "memory_bytes_max": 4_000_000}
    settings = {"shards": 1, "consensus": consensus, "limits": limits}
    # If the lease lapsed on a busy machine, the client below would be gone before its pop began.
    settings["timing"] = {"election_ms": 1500}
    with Cluster(tmp_path, settings=settings) as cluster:
        cluster.start()
        cluster.call("eu-1", "RPUSH", "q", "first")
        leader = "eu-1"  # Any other first leader would hand over to it during the test.
        wait_until(lambda: cluster.leader("q") == leader, "the preferred node leads")
        own, other = sorted(set(cluster.nodes) - {leader})
        assert cluster.call(own, "BRPOP", "q", 0) == [b"q", b"first"]
        assert cluster.call(own, "BRPOP", "q", 0.05, db=2) is None

        # A closed connection is noticed, also with commands behind the blocking one.
        with cluster.connect(own) as gone:
            gone.send(("BRPOP", "q", 0), ("PING",))
            blocked(cluster, own, 1)
            gone.send(("PING",))
        blocked(cluster, own, 0)

        with cluster.connect(own) as worker:
            worker.send(("BRPOP", "q", 0))

            def shard() -> dict[str, object]:
                url = f"http://127.0.0.1:{cluster.nodes[leader].http_port}/status"
                with urlopen(url, timeout=10) as page:
                    return dict(json.load(page)["shards"][0])

            wait_until(lambda: shard()["rests"], "the shard is quiesced")
            commit = shard()["commit"]
            for _ in range(12):  # longer than a wait, and than the idle timeout
                time.sleep(0.2)
                assert (shard()["rests"], shard()["commit"]) == (True, commit)
            large = b"x" * 3_700_000
            cluster.call(other, "RPUSH", "q", large)
            assert worker.reply() == [b"q", large]

            # An element whose client leaves during the pop comes back, also to a full list.
            cluster.call(own, "LPOP", "q")  # lets the shard drop its record of the large reply
            wait_until(lambda: cluster.call(other, "RPUSH", "q", large), "there is room again")
            with pytest.raises(Exception, match="90 %"):
                cluster.call(other, "RPUSH", "q", "more")
            with cluster.connect(leader) as gone:
                gone.call("PING")
                cluster.pause(leader)  # it then finds the end right behind the command
                gone.send(("BRPOP", "q", 0))
            cluster.resume(leader)
            back = b"redelivered_pops:1\r\n"
            wait_until(lambda: back in cluster.call(leader, "INFO", "stats"), "a redelivery")
            assert cluster.call(own, "LRANGE", "q", 0, -1) == [large]
            cluster.call(own, "DEL", "q")

        with cluster.connect(own) as worker:
            worker.send(("BRPOP", "q", 0))
            blocked(cluster, own, 1)
            cluster.kill(leader)
            wait_until(lambda: cluster.call(other, "RPUSH", "q", "job"), "a push")
            assert worker.reply() == [b"q", b"job"]

            cluster.start(leader)
            worker = cluster.connect(own)
            worker.send(("BRPOP", "q", 0))
            blocked(cluster, own, 1)
            with worker:
                assert cluster.stop(own, seconds=CLIENT_DRAIN_SECONDS) == {own: 0}
                with pytest.raises(ConnectionError):
                    worker.reply()
