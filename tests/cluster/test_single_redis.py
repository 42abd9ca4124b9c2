"""With its defaults, a cluster is one Redis to programs, and shows what they are refused."""

import http.client
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import hiredis
import pytest
import redis
from cluster.processes import Cluster, Connection, wait_until

pytestmark = pytest.mark.soak

#: With the default timeout, a busy machine would change the leader before a test kills it.
SETTINGS = {"shards": 1, "timing": {"election_ms": 2000}}
UNDECLARED = "return redis.call('HSET', 'job:' .. redis.call('INCR', KEYS[1]), 'name', 'x')"
FILL = "for n = 1, ARGV[1] do redis.call('SET', 'k' .. n, n) end"


def says_cluster(cluster: Cluster, db: int) -> set[bool]:
    with cluster.connect("eu-1", db=db) as it:
        return {
            isinstance(it.call("CLUSTER", "INFO"), bytes),
            b"cluster_enabled:1" in it.call("INFO", "cluster"),
            b"redis_mode:cluster" in it.call("INFO", "server"),
            b"cluster" in it.call("HELLO", 2),
            b"yes" in it.call("CONFIG", "GET", "cluster-enabled"),
        }


def policy(cluster: Cluster) -> Any:
    return cluster.admin("eu-1", "status", codes=(0, 1))["policy"]


def metrics(cluster: Cluster) -> str:
    with closing(http.client.HTTPConnection("127.0.0.1", cluster.nodes["eu-1"].http_port)) as page:
        page.request("GET", "/metrics")
        return page.getresponse().read().decode()


def test_one_shard_is_one_redis_until_a_split_is_forced(tmp_path: Path) -> None:
    with Cluster(tmp_path, dcs={"eu": 1}, settings=SETTINGS) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        assert [says_cluster(cluster, db) for db in (0, 1)] == [{True}, {False}]
        for mode in ("cluster", "standalone"):
            cluster.admin("eu-1", "set", "redis-mode", mode)
            assert says_cluster(cluster, 0) | says_cluster(cluster, 1) == {mode == "cluster"}
        with redis.RedisCluster("127.0.0.1", cluster.nodes["eu-1"].port) as client:
            assert client.zunionstore("{a}1", ["{a}2"]) == client.spublish("room", "hi") == 0
        cluster.admin("eu-1", "set", "redis-mode", "mixed")
        cluster.admin("eu-1", "split", "--shards", "2", "--dry-run")

        assert cluster.call("eu-1", "EVAL", UNDECLARED, 1, "ids") == 1
        assert cluster.call("eu-1", "EVAL", "return redis.call('DBSIZE')", 0) == 2
        wait_until(lambda: policy(cluster)["one_shard_use"], "the use is recorded")
        cluster.admin("eu-1", "set", "--db", "0", "redeliver", "on")
        cluster.call("eu-1", "RPUSH", "jobs", "a", "b")
        with cluster.connect("eu-1") as worker, cluster.connect("eu-1") as mover:
            assert worker.call("BRPOP", "jobs", 0) == [b"jobs", b"b"]
            assert mover.call("RPOPLPUSH", "jobs", "taken") == b"a"
            cluster.kill()
        cluster.start()
        wait_until(lambda: cluster.call("eu-1", "LLEN", "jobs") == 2, "the jobs return")
        refusal = cluster.admin("eu-1", "split", "--shards", "2", codes=(2,))["message"]
        assert all(it in refusal for it in ("HSET", "redeliver on", "--force"))

        cluster.admin("eu-1", "split", "--shards", "2", "--force")
        again = cluster.admin("eu-1", "set", "--db", "0", "redeliver", "on", codes=(2,))
        assert "several shards" in again["message"]
        for refused in (("EVAL", UNDECLARED, 1, "ids"), ("GEOPOS", "a"), ("RENAME", "a", "b")):
            with pytest.raises(hiredis.ReplyError):
                cluster.call("eu-1", *refused)
        assert cluster.call("eu-1", "GET", "ids") == b"1"
        page = metrics(cluster)
        assert 'ringleader_commands_total{kind="other",outcome="error"} 0.0' not in page
        for name in ("hset", "geopos", "rename"):
            assert f'ringleader_commands_unsupported_total{{command="{name}"}} 1.0' in page
        assert "GEOPOS" in cluster.run("eu-1", "status")


def listen(cluster: Cluster, name: str, *command: str) -> Connection:
    connection = cluster.connect(name, seconds=60)
    connection.call("READONLY")  # or a node that finds itself cut off would close it
    connection.call(*command)
    return connection


@pytest.mark.parametrize("size", [10, 1000, 100_000])
def test_events_channels_and_unions_outlast_a_leader(
    tmp_path: Path, consensus: str, size: int
) -> None:
    settings = SETTINGS | {"consensus": consensus}
    with Cluster(tmp_path, settings=settings) as cluster, ExitStack() as stack:
        cluster.start()
        cluster.healthy("eu-1")
        leader = cluster.leader("k")
        one, other = (name for name in cluster.nodes if name != leader)
        sets, expiries, room = (
            stack.enter_context(listen(cluster, one, *command))
            for command in (
                ("SUBSCRIBE", "__keyevent@0__:set"),
                ("PSUBSCRIBE", "__keyspace@1__:*"),
                ("SSUBSCRIBE", "room"),
            )
        )
        assert cluster.call(other, "CONFIG", "SET", "notify-keyspace-events", "KEA") == b"OK"
        cluster.call(other, "SET", "session", 1, "PX", 200, db=1, seconds=60)
        assert [expiries.reply()[-1] for _ in range(3)] == [b"set", b"expire", b"expired"]

        with pytest.raises(hiredis.ReplyError):  # a script that is undone has no events
            cluster.call(other, "EVAL", f"{FILL} redis.call('GEOPOS', 'a')", 0, 3)
        cluster.call(other, "EVAL", FILL, 0, size, seconds=120)
        assert [sets.reply()[-1] for _ in range(size)] == [b"k%d" % (n + 1) for n in range(size)]
        cluster.call(other, "ZADD", "z", *(n // 2 for n in range(2 * size)), seconds=60)
        assert cluster.call(other, "ZUNIONSTORE", "u", 2, "z", "z", seconds=60) == size

        cluster.kill(leader)
        with pytest.raises(ConnectionError):
            sets.reply()
        wait_until(lambda: cluster.call(one, "ZINTERCARD", 2, "u", "z") == size, "a node leads")
        assert cluster.call(one, "ZSCORE", "u", size - 1) == b"%d" % (2 * size - 2)
        with listen(cluster, one, "SUBSCRIBE", "__keyevent@0__:del") as deletions:
            cluster.call(other, "DEL", "k1")
            assert deletions.reply()[-1] == b"k1"
        assert cluster.call(other, "SPUBLISH", "room", "hi") == 1
        assert room.reply() == [b"smessage", b"room", b"hi"]


def test_a_subscriber_that_returns_hears_the_expiries_of_a_failover(tmp_path: Path) -> None:
    with Cluster(tmp_path, settings=SETTINGS) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        leader = cluster.leader("k")
        own = next(name for name in cluster.nodes if name != leader)
        cluster.call(own, "CONFIG", "SET", "notify-keyspace-events", "Ex")
        with listen(cluster, own, "SUBSCRIBE", "__keyevent@0__:expired") as expiries:
            cluster.call(own, "SET", "timer", 1, "PX", 1500)
            cluster.kill(leader)
            with pytest.raises(ConnectionError):
                expiries.reply()
        time.sleep(0.2)
        with listen(cluster, own, "SUBSCRIBE", "__keyevent@0__:expired") as expiries:
            assert expiries.reply()[-1] == b"timer"


@pytest.mark.ci
def test_a_transaction_across_shards_has_each_event_once(tmp_path: Path) -> None:
    with Cluster(tmp_path, settings=SETTINGS | {"shards": 3, "replicas": 1}) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        cluster.call("eu-2", "CONFIG", "SET", "notify-keyspace-events", "EA")
        with listen(cluster, "eu-1", "PSUBSCRIBE", "*") as heard, cluster.connect("eu-3") as writer:
            for name, event in (("SET", b"set"), ("INCRBY", b"incrby"), ("APPEND", b"append")):
                writer.send(["MULTI"], *([name, key, 1] for key in "abc"), ["EXEC"])
                found = sorted(heard.reply()[2:] for _ in range(3))
                assert found == [[b"__keyevent@0__:" + event, key] for key in (b"a", b"b", b"c")]
            large = bytes(3 * 2**20)
            for end, event in (("LEFT", b"lpop"), ("RIGHT", b"rpop")):
                cluster.call("eu-3", "RPUSH", "{a}from", large, large)
                assert cluster.call("eu-3", "LMOVE", "{a}from", "{b}to", end, end) == large
                found = [heard.reply()[2:] for _ in range(3)]
                assert [b"__keyevent@0__:" + event, b"{a}from"] in found
