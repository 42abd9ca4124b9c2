"""INFO's memory, hits, misses and expired keys mean what they mean in Redis."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
from cluster.processes import Cluster, wait_until

pytestmark = pytest.mark.soak

LIMIT = 37 * 2**20
PARSE = redis.Redis(protocol=2).response_callbacks["INFO"]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    folder: Path = tmp_path_factory.mktemp("info")
    settings = {"shards": 2, "limits": {"memory_bytes_max": LIMIT}, "timing": {"election_ms": 1500}}
    with Cluster(folder, settings=settings) as started:
        started.start()
        started.healthy("eu-1")
        yield started


def info(cluster: Cluster, name: str) -> dict[str, Any]:
    return PARSE(cluster.call(name, "INFO"))


def reset(cluster: Cluster) -> None:
    for name in cluster.nodes:
        cluster.call(name, "CONFIG", "RESETSTAT")


def test_used_memory_is_what_maxmemory_limits(cluster: Cluster) -> None:
    cluster.call("eu-1", "SET", "large", "x" * 2**20)
    found = info(cluster, cluster.leader("large"))
    assert 2**20 < found["used_memory"] == found["used_memory_dataset"] < 2**20 + 2**12
    assert found["used_memory_rss"] > 20 * 2**20
    assert (found["maxmemory"], found["maxmemory_policy"]) == (LIMIT, "noeviction")
    assert (found["used_memory_human"], found["maxmemory_human"]) == ("1.00M", "37.00M")


@pytest.mark.parametrize("database", [0, 1])
@pytest.mark.parametrize(
    ("pipeline", "hits", "misses"),
    [
        ("GET a; GET a; GET none", 2, 1),
        ("READONLY; GET a; HGET none f", 1, 1),
        ("MGET a none b other", 2, 2),
        ("HGET h no-field; HGETALL h; LLEN none; EXISTS h", 3, 1),
        ("SET a 1; GET a; INCR b; GET none; HGETALL h", 2, 1),
        ("MULTI; SET {h}x 1; HGET h f; GET {h}none; HGETALL h; EXEC", 2, 1),
        ("EVAL redis.call('hlen',KEYS[1])return(redis.call('get',KEYS[2])) 2 h {h}none", 1, 1),
        ("SET a 1; DEL none; DBSIZE; PING", 0, 0),
    ],
)
def test_each_key_that_is_read_counts_once_in_the_cluster(
    cluster: Cluster, database: int, pipeline: str, hits: int, misses: int
) -> None:
    cluster.call("eu-1", "MSET", "a", 1, "b", 2, db=database)
    cluster.call("eu-1", "HSET", "h", "f", "v", db=database)
    commands = [line.split() for line in pipeline.split(";")]
    for name in cluster.nodes:
        with cluster.connect(name, db=database) as client:
            client.call("READONLY")
            wait_until(lambda: client.call("EXISTS", "a", "h") == 2, "the node has the keys")
        reset(cluster)
        with cluster.connect(name, db=database) as client:
            client.send(*commands)
            assert not [it for _ in commands if isinstance(it := client.reply(), Exception)]
        infos = [info(cluster, each) for each in cluster.nodes]
        counts = [sum(it[f"keyspace_{kind}"] for it in infos) for kind in ("hits", "misses")]
        assert counts == [hits, misses], name


def test_every_replica_counts_each_expired_key_once(cluster: Cluster) -> None:
    reset(cluster)
    with cluster.connect("eu-1") as client:
        client.send(*(("SET", f"brief:{at}", 1, "PX", 300) for at in range(50)))
        assert {client.reply() for _ in range(50)} == {b"OK"}
        client.call("SET", "deleted", 1, "EX", 1000)
        client.call("DEL", "deleted")

    def counts() -> set[int]:
        return {info(cluster, name)["expired_keys"] for name in cluster.nodes}

    wait_until(lambda: counts() == {50}, "all keys have expired")
    assert cluster.call("eu-1", "GET", "brief:1") is None
    assert counts() == {50}
    reset(cluster)
    assert counts() == {0}
