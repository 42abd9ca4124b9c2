"""Published messages between real nodes, and what subscribers see when a node fails."""

from contextlib import ExitStack
from pathlib import Path

import pytest
from cluster.processes import Cluster, wait_until

pytestmark = pytest.mark.soak


def test_messages_reach_all_nodes_in_order_also_across_a_crash(tmp_path: Path) -> None:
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
                wait_until(lambda: publisher.call("PUBSUB", "NUMPAT"), "eu-1 hears eu-2")
                publisher.send(*(("PUBLISH", "c", message) for message in sent))
                assert [publisher.reply() for _ in sent] == [2] * len(sent)
                publisher.send(["MULTI"], ["SET", "k", "v"], ["PUBLISH", "c", "k"], ["EXEC"])
                for subscriber in (near, far):
                    assert [subscriber.reply()[-1] for _ in range(2001)] == [*sent, b"k"]
            assert cluster.call("eu-2", "GET", "k") == b"v"
            cluster.kill("eu-3")
            cluster.start("eu-3")
            cluster.healthy("eu-1")
            wait_until(lambda: cluster.call("eu-3", "PUBSUB", "NUMSUB", "c")[1], "it hears eu-1")
            wait_until(lambda: cluster.call("eu-3", "PUBSUB", "NUMPAT"), "it hears eu-2")
            assert cluster.call("eu-3", "PUBLISH", "c", "m") == 2
            assert near.reply()[-1] == far.reply()[-1] == b"m"


@pytest.mark.ci
def test_a_subscriber_is_closed_if_it_has_missed_a_message(tmp_path: Path) -> None:
    with Cluster(tmp_path, settings={"shards": 1}) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        with cluster.connect("eu-3") as missed, cluster.connect("eu-3") as other:
            for subscriber, channel in ((missed, "c"), (other, "d")):
                subscriber.call("READONLY")  # or a node that finds itself cut off would close it
                subscriber.call("SUBSCRIBE", channel)
            wait_until(lambda: cluster.call("eu-1", "PUBSUB", "NUMSUB", "c")[1], "it is counted")
            cluster.pause("eu-3")
            wait_until(lambda: not cluster.call("eu-1", "PUBSUB", "NUMSUB", "c")[1], "it has gone")
            wait_until(lambda: cluster.call("eu-1", "PUBLISH", "c", "lost") == 0, "it is published")
            cluster.resume("eu-3")
            with pytest.raises(ConnectionError):
                missed.reply()
            wait_until(lambda: cluster.call("eu-1", "PUBSUB", "NUMSUB", "d")[1], "it is back")
            assert cluster.call("eu-1", "PUBLISH", "d", "m") == 1
            assert other.reply() == [b"message", b"d", b"m"]


def all_get_all(cluster: Cluster) -> bool:
    """Publish through each node. Raise ConnectionError if a subscriber is closed instead."""
    with ExitStack() as stack:
        subscribers = [stack.enter_context(cluster.connect(name)) for name in cluster.nodes]
        for subscriber in subscribers:
            subscriber.call("SUBSCRIBE", "all")
        for name in cluster.nodes:
            cluster.call(name, "PUBLISH", "all", name)
            assert [it.reply()[-1] for it in subscribers] == [name.encode()] * len(subscribers)
    return True
