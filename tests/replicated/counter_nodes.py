"""Runs members of the counter service in the test's own process, through `EmbeddedNode`."""

from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from runtime.counter import TIMEOUT_S, CounterService, wait_for
from support.ports import free_ports

from ringleader.replicated.embedded import EmbeddedNode
from ringleader.replicated.settings import resolve
from ringleader.runtime.base.replies import ReplyError
from ringleader.runtime.config.cluster_secret import new_secret
from ringleader.runtime.routing.refusals import RefusalKind, refusal_kind


def node_of(**arguments: Any) -> EmbeddedNode:
    return EmbeddedNode(resolve(service="counter", **arguments), lambda: [CounterService()])


def execute(node: EmbeddedNode, *args: bytes) -> int:
    """Execute a command, and repeat it while it was certainly not applied."""
    for _ in range(10):
        reply: Future[Any] = Future()
        service = node.runtime.services.shard_owner
        node.loop.call_soon_threadsafe(service.execute, list(args), reply.set_result)
        if not isinstance(result := reply.result(TIMEOUT_S), ReplyError):
            return result
        assert refusal_kind(result) is RefusalKind.NOT_APPLIED, result
    raise AssertionError(result)


def add(node: EmbeddedNode, number: int) -> int:
    return execute(node, b"ADD", b"%d" % number)


def local_total(node: EmbeddedNode) -> int | None:
    return next((replica.machine.total for replica in node.runtime.shards), None)


class Cluster:
    """Members with one secret on loopback. The letters a to e have addresses."""

    def __init__(self, root: Path, initial: str, **common: Any) -> None:
        self.root, self.initial = root, initial
        self.common = {"secret": new_secret(), **common}
        ports = zip("abcde", free_ports(5), strict=True)
        self.addresses = {name: f"127.0.0.1:{port}" for name, port in ports}
        self.nodes: dict[str, EmbeddedNode] = {}

    def make(self, name: str, listed: str = "", **more: Any) -> EmbeddedNode:
        members = {each: self.addresses[each] for each in listed or self.initial}
        given = {"me": name, "members": members, "directory": self.root / name}
        return node_of(**given | self.common | more)

    def start(self, name: str, listed: str = "", **more: Any) -> EmbeddedNode:
        if name in self.nodes:
            self.nodes[name].stop()
        node = self.nodes[name] = self.make(name, listed, **more)
        node.start()
        return node

    def wait_for_map(self) -> None:
        for name in self.nodes:
            wait_for((self.root / name / "admin.key").exists, "the cluster map")

    def stop(self) -> None:
        with ThreadPoolExecutor(5) as pool:
            list(pool.map(EmbeddedNode.stop, self.nodes.values()))


@contextmanager
def running(root: Path, initial: str = "abc", **common: Any) -> Iterator[Cluster]:
    cluster = Cluster(root, initial, **common)
    try:
        for name in initial:
            cluster.start(name)
        yield cluster
    finally:
        cluster.stop()
