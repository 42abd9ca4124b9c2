"""Clients of Redis Sentinel against real nodes, which die or are cut off."""

import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

import pytest
import redis
from cluster.processes import Cluster, Connection, wait_until
from support.certificates import Authority


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, settings={"name": "demo", "shards": 1}) as cluster:
        cluster.start()
        yield cluster


@pytest.mark.ci
def test_clients_leave_a_node_that_dies_or_is_cut_off(cluster: Cluster) -> None:
    addresses = [(node.host, node.port) for node in cluster.nodes.values()]
    ask = ("SENTINEL", "get-master-addr-by-name", "demo")

    def names_first(master: list[bytes] | None) -> bool:
        return master is not None and int(master[1]) == addresses[0][1]

    with ExitStack() as stack:
        sentinel = redis.Sentinel(addresses, socket_timeout=10)
        for each in sentinel.sentinels:
            stack.enter_context(closing(each))
        client = stack.enter_context(closing(sentinel.master_for("demo")))

        def writes() -> bool:
            try:
                return bool(client.set("key", 1))
            except redis.RedisError:
                return False

        wait_until(lambda: cluster.call("eu-1", *ask), "eu-1 is ready")
        wait_until(writes, "the client writes")
        events = stack.enter_context(cluster.connect("eu-3", seconds=30))
        wait_until(lambda: names_first(events.call(*ask[:2], "demo-eu")), "eu-3 knows of eu-1")
        events.call("SUBSCRIBE", "+switch-master")
        cluster.kill("eu-1")
        wait_until(writes, "the client writes through another node")
        switch = "demo {} {} {} {}".format(*addresses[0], *addresses[2]).encode()
        while events.reply()[-1] != switch:  # on a busy machine, eu-2 may seem to be gone too
            pass

        wait_until(lambda: cluster.call("eu-3", "ROLE")[0] == b"master", "eu-3 is ready")
        idle, subscriber, worker, reader = (
            stack.enter_context(cluster.connect("eu-3", seconds=30)) for _ in range(4)
        )
        subscriber.call("SUBSCRIBE", "news")
        worker.send(["BRPOP", "jobs", 0])
        reader.call("READONLY", "MAXLAG", 600_000)
        wait_until(lambda: reader.call("GET", "key") == b"1", "the replica has the key")
        cluster.pause("eu-2")
        for connection in (idle, subscriber, worker):
            with pytest.raises(ConnectionError):
                connection.reply()
        assert reader.call("GET", "key") == b"1"
        assert reader.call(*ask) is None
        assert reader.call("ROLE")[0] == b"slave"
        cluster.resume("eu-2")
        wait_until(lambda: reader.call("ROLE")[0] == b"master", "eu-3 is ready again")

    node = cluster.nodes["eu-3"]
    with Connection(socket.create_connection((node.host, node.http_port), 10)) as lost:
        assert str(lost.call(*ask)).endswith(f"use its client port {node.port}")


@pytest.mark.soak
def test_a_user_fails_over_with_tls(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "tls")
    cert = authority.issue("nodes", "subjectAltName=IP:127.0.0.1")
    files = {"cert": cert, "key": cert.with_suffix(".key"), "ca": authority.pem}
    tls = {key: str(path) for key, path in files.items()} | {"clients": True}
    (tmp_path / "password").write_text("of-the-operator\n", "ascii")
    (tmp_path / "password").chmod(0o600)
    settings = {"name": "demo", "shards": 1, "tls": tls, "password_file": "password"}
    options = {"ssl": True, "ssl_ca_certs": str(authority.pem), "socket_timeout": 10}
    login = options | {"username": "shop", "password": "of-the-shop"}

    def works(call: Callable[[], object]) -> bool:
        try:
            return bool(call())
        except redis.RedisError:
            return False

    with Cluster(tmp_path, settings=settings) as cluster, ExitStack() as stack:
        cluster.launch()
        first, second, _ = addresses = [(it.host, it.port) for it in cluster.nodes.values()]
        admin = stack.enter_context(redis.Redis(*first, password="of-the-operator", **options))
        rules = ["on", ">of-the-shop", "~shop:*", "+@all", "-@dangerous"]
        create = partial(admin.execute_command, "ACL", "SETUSER", "shop", *rules)
        wait_until(lambda: works(create), "the user exists", 120)

        sentinel = redis.Sentinel(addresses, sentinel_kwargs=login, **login)
        for each in sentinel.sentinels:
            stack.enter_context(closing(each))
        events = stack.enter_context(sentinel.sentinels[1].pubsub())
        client = stack.enter_context(closing(sentinel.master_for("demo")))
        wait_until(lambda: works(lambda: client.set("shop:key", 1)), "the client writes")
        wait_until(lambda: works(lambda: events.subscribe("+switch-master") or True), "it listens")
        assert events.get_message(timeout=30)["type"] == "subscribe"
        with redis.Redis(*first, retry=None, **options) as stranger:
            assert not works(stranger.sentinel_masters)

        cluster.kill("eu-1")
        wait_until(lambda: works(lambda: client.set("shop:key", 2)), "the client writes again")
        switch = "demo {} {} {} {}".format(*first, *second).encode()
        while events.get_message(timeout=30)["data"] != switch:  # eu-3 may seem to be gone too
            pass
