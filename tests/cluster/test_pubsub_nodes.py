"""Published messages between real nodes, and what subscribers see when a node fails."""

from __future__ import annotations

from pathlib import Path

import pytest
from cluster.processes import Cluster, wait_until


def test_messages_reach_all_nodes_in_order_until_a_link_changes(tmp_path: Path) -> None:
    with Cluster(tmp_path, settings={"shards": 1, "limits": {"client_idle_s_max": 1}}) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        with cluster.connect("eu-1") as near, cluster.connect("eu-2") as far:
            assert near.call("SUBSCRIBE", "c") == [b"subscribe", b"c", 1]
            assert far.call("PSUBSCRIBE", "c*") == [b"psubscribe", b"c*", 1]
            with cluster.connect("eu-2") as idle, pytest.raises(OSError):  # noqa: PT011
                idle.reply()
            sent = [b"%d" % number for number in range(2000)]
            with cluster.connect("eu-1") as publisher:
                publisher.send(*(("PUBLISH", "c", message) for message in sent))
                assert [publisher.reply() for _ in sent] == [1] * len(sent)
                publisher.send(["MULTI"], ["SET", "k", "v"], ["PUBLISH", "c", "k"], ["EXEC"])
                for subscriber in (near, far):
                    assert [subscriber.reply()[-1] for _ in range(2001)] == [*sent, b"k"]
            assert cluster.call("eu-2", "GET", "k") == b"v"
            cluster.kill("eu-3")
            for subscriber in (near, far):
                with pytest.raises(ConnectionError):
                    subscriber.reply()
        with cluster.connect("eu-1") as near:
            near.call("SUBSCRIBE", "c")
            cluster.start("eu-3")
            with pytest.raises(ConnectionError):
                near.reply()
        cluster.healthy("eu-1")
        with cluster.connect("eu-1") as near:
            near.call("SUBSCRIBE", "c")
            assert wait_until(lambda: cluster.call("eu-3", "PUBLISH", "c", "m") == 0, "eu-3 serves")
            assert near.reply() == [b"message", b"c", b"m"]
