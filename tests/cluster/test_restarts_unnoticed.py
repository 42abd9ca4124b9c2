"""Busy clients that never retry get no error from a rolling restart, and come back to their
node."""

import asyncio
import json
import os
import subprocess
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial

import pytest
import redis.asyncio
from cluster.cells import CellCluster
from cluster.processes import ROOT, Cluster, wait_until
from frameworks.run import NODE_MODULES
from support.certificates import Authority
from support.needs import give_up

from ringleader import locks

pytestmark = pytest.mark.soak


def single(client):
    return len([client.incr("single")])


def pipeline(client):
    with client.pipeline(transaction=False) as commands:
        for _ in range(30):
            commands.incr("pipeline")
        return len(commands.execute())


def watched(client):
    def add(commands):
        count = int(commands.get("watched") or 0)
        commands.multi()
        commands.set("watched", count + 1)

    return len(client.transaction(add, "watched"))


def start(tmp_path, stack, has_tls):
    settings, options = {"name": "demo", "shards": 1, "leaders": ["eu", "us"]}, {}
    settings |= {"timing": {"election_ms": 3000}, "limits": {"patience_ms": 30_000}}
    if has_tls:
        authority = Authority(tmp_path / "tls")
        cert = authority.issue("nodes", "subjectAltName=IP:127.0.0.1")
        files = {"cert": cert, "key": cert.with_suffix(".key"), "ca": authority.pem}
        settings["tls"] = {key: str(path) for key, path in files.items()} | {"clients": True}
        options = {"ssl": True, "ssl_ca_certs": str(authority.pem)}
    cluster = stack.enter_context(Cluster(tmp_path, {"eu": 1, "us": 1, "ap": 1}, settings))
    cluster.launch()
    options |= {"socket_timeout": 60}

    def ask(name, *command):
        node = cluster.nodes[name]
        try:
            with redis.Redis(node.host, node.port, retry=None, **options) as client:
                return client.execute_command(*command)
        except redis.RedisError as error:
            raise ConnectionError(error) from error

    wait_until_whole(cluster, ask)
    return cluster, options, ask


def wait_until_whole(cluster, ask):
    """Wait until all are ready. A question for a master would count as one of the clients' host."""
    for name in cluster.nodes:
        wait_until(partial(ask, name, "SENTINEL", "CKQUORUM", "demo-eu"), f"{name} is ready")


def restart_all(cluster, ask, count, has_failed):
    """Restart each node once so many clients called app use eu-1. Only its stop may close them."""

    def at_home():
        home = f"127.0.0.1:{cluster.nodes['eu-1'].port}"
        clients = [it for it in ask("eu-1", "CLIENT LIST") if it["name"] == "app"]
        return {it["id"] for it in clients if it["laddr"] == home and int(it["age"]) >= 3}

    for name in cluster.nodes:
        wait_until(lambda: has_failed() or len(at_home()) == count, "they use eu-1", 120, step=0.5)
        before = at_home()
        assert cluster.stop(name) == {name: 0}
        cluster.launch(name)
        wait_until_whole(cluster, ask)
        assert name == "eu-1" or has_failed() or at_home() == before


@pytest.mark.parametrize(
    ("service", "has_tls"), [("demo-eu", True), ("demo-eu", False), ("demo", False)]
)
def test_redis_py(tmp_path, service, has_tls):
    done, counts = threading.Event(), Counter()

    def sentinel(module):
        addresses = [(it.host, it.port) for it in cluster.nodes.values()]
        return module.Sentinel(addresses, sentinel_kwargs=options, client_name="app", **options)

    def write(step):
        with ExitStack() as own:
            found = sentinel(redis)
            *_, client = (
                own.enter_context(closing(it))
                for it in [*found.sentinels, found.master_for(service)]
            )
            while not done.is_set():
                counts[step.__name__] += step(client)

    async def write_with_asyncio():
        client = (found := sentinel(redis.asyncio)).master_for(service)
        while not done.is_set():
            counts["asyncio"] += len([await client.incr("asyncio")])
        for each in (client, *found.sentinels):
            await each.aclose()

    with ExitStack() as stack, ThreadPoolExecutor(4) as threads:
        cluster, options, ask = start(tmp_path, stack, has_tls)
        # A node of a new cluster is ready a moment before it names a datacenter's master.
        wait_until(lambda: ask("eu-1", "SENTINEL", "MASTER", service), "a master is named")
        writers = [threads.submit(write, step) for step in (single, pipeline, watched)]
        writers.append(threads.submit(asyncio.run, write_with_asyncio()))
        try:
            restart_all(cluster, ask, len(writers), lambda: any(it.done() for it in writers))
        finally:
            done.set()
            for writer in writers:
                writer.result()
        assert {key: int(ask("ap-1", "GET", key)) for key in counts} == counts
        assert not any("Exception" in it.log.read_text("utf-8") for it in cluster.nodes.values())


@pytest.mark.needs("node")
@pytest.mark.parametrize("has_tls", [True, False])
def test_ioredis_that_never_pauses(tmp_path, has_tls):
    if not NODE_MODULES.exists():
        give_up("ioredis is missing: run .ci/frameworks --install")
    with ExitStack() as stack:
        cluster, options, ask = start(tmp_path, stack, has_tls)
        sentinels = [{"host": it.host, "port": it.port} for it in cluster.nodes.values()]
        script = ROOT / "tests/frameworks/workers/increments.js"
        command = ["node", script, json.dumps(sentinels), options.get("ssl_ca_certs", "")]
        variables = {**os.environ, "NODE_PATH": str(NODE_MODULES)}
        program = stack.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=variables)
        )
        stack.callback(program.kill)
        restart_all(cluster, ask, 1, program.poll)
        seen = json.loads(program.communicate(timeout=60)[0])
        assert seen == {"count": int(ask("ap-1", "GET", "count")), "errors": []}


def test_the_lock_services_own_client(tmp_path):
    done = threading.Event()

    def write(path, is_cached):
        hosts = ",".join(f"{it.host}:{it.locks_port}" for it in cluster.nodes.values())
        with locks.connect(hosts, timeout=30) as cell, ExitStack() as stack:
            version = cell.set(path, b"").version
            if is_cached:
                stack.enter_context(cell.cache(path))
            connected.append(path)
            while not done.is_set():
                with cell.lock("/lock"):
                    for _ in range(5):
                        version += 1
                        assert cell.set(path, b"").version == version

    connected = []
    with CellCluster(tmp_path, settings={"locks": {}}) as cluster, ThreadPoolExecutor(2) as threads:
        cluster.whole()
        writers = [threads.submit(write, f"/{it}", it) for it in (False, True)]
        try:
            wait_until(
                lambda: len(connected) == 2 or any(it.done() for it in writers), "both write"
            )
            for name in cluster.nodes:
                assert cluster.stop(name) == {name: 0}
                cluster.whole()
        finally:
            done.set()
            for writer in writers:
                writer.result()


@pytest.mark.ci
def test_the_stop_of_a_distant_leader_leaves_no_write_uncertain(tmp_path):
    """These writes have no request id, so their node could not send them again."""
    done = threading.Event()
    settings = {"shards": 1, "leaders": ["eu", "us"], "timing": {"election_ms": 3000}}
    settings |= {
        "limits": {"patience_ms": 30_000},
        "wan": {"eu": {"us": 20, "ap": 150}, "us": {"ap": 150}},
    }

    def write(key):
        with cluster.connect("ap-1", seconds=60) as connection:
            count = 0
            while not done.is_set():
                count += 1
                assert connection.call("INCR", key) == count

    with Cluster(tmp_path, {"eu": 1, "us": 1, "ap": 1}, settings) as cluster:
        cluster.start()
        wait_until(lambda: set(cluster.leaders("ap-1").values()) == {"eu-1"}, "eu-1 leads", 120)
        with ThreadPoolExecutor(8) as threads:
            writers = [threads.submit(write, key) for key in range(8)]
            try:
                wait_until(lambda: all(cluster.call("ap-1", "MGET", *range(8))), "all write")
                assert cluster.stop("eu-1") == {"eu-1": 0}
            finally:
                done.set()
            for writer in writers:
                writer.result()
