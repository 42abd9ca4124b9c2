"""Real clients on real nodes: each key is listed once, and no count is lost."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
import redis
from cluster.processes import Cluster, wait_until
from support.ports import free_ports

pytestmark = pytest.mark.soak


def add_second_ports(cluster: Cluster) -> list[int]:
    top, *nodes = cluster.config.read_text("utf-8").split("[[nodes]]")
    ports = free_ports(len(nodes))
    nodes = [f"\nsecond_port = {port}{node}" for port, node in zip(ports, nodes, strict=True)]
    cluster.config.write_text("[[nodes]]".join([top, *nodes]), encoding="utf-8")
    return ports


def test_each_key_once(tmp_path: Path) -> None:
    keys = sorted(b"%d" % number for number in range(50))
    with Cluster(tmp_path) as cluster:

        def advertised() -> set[int]:
            rows = cluster.call("eu-1", "CLUSTER", "SLOTS")
            return {node[1] for row in rows for node in row[2:]}

        cluster.start()
        cluster.stop("eu-1")
        ports = add_second_ports(cluster)
        cluster.start("eu-1")
        plain = {node.port for name, node in cluster.nodes.items() if name != "eu-1"}
        wait_until(lambda: advertised() >= {ports[0], *plain}, "all are connected")
        assert not advertised() & set(ports[1:]), "nobody listens there yet"
        cluster.kill("eu-2", "eu-3")
        cluster.start("eu-2", "eu-3")
        wait_until(lambda: advertised() > set(ports), "the ports are advertised")
        with closing(redis.RedisCluster("127.0.0.1", cluster.nodes["eu-1"].port)) as client:
            client.mset_nonatomic(dict.fromkeys(keys, 1))
            assert sorted(client.keys(target_nodes=client.ALL_NODES)) == keys
            assert client.dbsize(target_nodes=client.ALL_NODES) == 50
            assert sorted(client.scan_iter(target_nodes=client.ALL_NODES)) == keys
            assert [cluster.call(name, "DBSIZE") for name in cluster.nodes] == [50] * 3
            scan = client.scan_iter(count=2)
            first = next(scan)
            # The first master lists the keys.  The client is not told of its successor.
            (port,) = advertised() - set(ports)
            (name,) = (node.name for node in cluster.nodes.values() if node.port == port)
            cluster.stop(name)
            cluster.start(name)
            assert sorted([first, *scan]) == sorted(client.scan_iter()) == keys
            assert client.flushall()
            assert cluster.call("eu-2", "DBSIZE") == 0


def test_django_redis_loses_no_count(cluster: Cluster) -> None:
    settings = pytest.importorskip("django.conf").settings
    if not settings.configured:
        settings.configure()
    url = f"redis://127.0.0.1:{cluster.nodes['eu-1'].port}/0"
    cache = pytest.importorskip("django_redis.cache").RedisCache(url, {})
    try:
        with pytest.raises(ValueError, match="not found"):
            cache.incr("visits")
        assert cache.incr("visits", 0, ignore_key_check=True) == 0
        with ThreadPoolExecutor(8) as pool:
            assert sorted(pool.map(cache.incr, ["visits"] * 800)) == list(range(1, 801))
    finally:
        cache.client.get_client().connection_pool.disconnect()
