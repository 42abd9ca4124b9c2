"""Runs kazoo's own tests against three real nodes: `make kazoo`.  Arguments go to pytest."""

import logging
import os
import sys
import tempfile
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path

import pytest
from cluster.ensemble import Ensemble
from cluster.processes import living
from kazoo.testing import harness
from support.certificates import Authority

_ELSEWHERE = pytest.mark.skip(reason="needs no server, and dials an address that is not ours")
_MARKS = {
    "TestReconfig::": pytest.mark.xfail(reason="the cluster file names the nodes", strict=True),
    "test_sasl.py": pytest.mark.skip(reason="there is no SASL"),
    "TestClientConstructor::test_connection_timeout": _ELSEWHERE,
    "TestClientConstructor::test_invalid_hostname": _ELSEWHERE,
}


class Server:
    """A node, as kazoo's tests know it."""

    def __init__(self, servers: Servers, name: str) -> None:
        self.servers, self.name = servers, name
        self.address = f"127.0.0.1:{servers.plain.ports[name]}"

    @property
    def secure_address(self) -> str:
        return f"127.0.0.1:{self.servers.secure.ports[self.name]}"

    @property
    def running(self) -> bool:
        return self.servers.plain.nodes[self.name].is_running

    def run(self) -> None:
        if not self.running:
            self.servers.plain.start(self.name)

    def stop(self) -> None:
        self.servers.plain.stop(self.name)


class Servers:
    """Stands in for kazoo's cluster of ZooKeeper servers."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.plain = Ensemble(folder / "plain")
        self.authority = Authority(folder / "tls")
        self.client = self.authority.issue("client")

    def __getitem__(self, number: int) -> Server:
        return Server(self, list(self.plain.nodes)[number])

    @cached_property
    def secure(self) -> Ensemble:
        """A second cluster: a node has one port for the cell, with or without TLS."""
        cert = self.authority.issue("nodes", "subjectAltName=IP:127.0.0.1")
        files = {"cert": cert, "key": cert.with_suffix(".key"), "ca": self.authority.pem}
        tls = {"clients": True} | {key: str(path) for key, path in files.items()}
        cluster = Ensemble(self.folder / "secure", settings={"tls": tls})
        cluster.start()
        return cluster

    def get_ssl_client_configuration(self) -> dict[str, bytes]:
        return {
            "client_key": self.client.with_suffix(".key").read_bytes(),
            "client_cert": self.client.read_bytes(),
            "ca_cert": self.authority.pem.read_bytes(),
        }

    def start(self) -> None:
        if stopped := [name for name, node in self.plain.nodes.items() if not node.is_running]:
            self.plain.start(*stopped)

    def terminate(self) -> None:
        """Called after each class.  The plain nodes go on: each test has a subtree of its own."""
        if secure := vars(self).pop("secure", None):
            secure.close()

    def get_logs(self) -> list[str]:
        return [cluster.logs() for cluster in living()]


class Plugin:
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        for item in items:
            for text, mark in _MARKS.items():
                if text in f"{item.path.name} {item.nodeid}":
                    item.add_marker(mark)

    @pytest.fixture(scope="session", autouse=True)
    @classmethod
    def servers(cls) -> Iterator[None]:
        with tempfile.TemporaryDirectory() as folder:
            servers = Servers(Path(folder))
            harness.get_global_cluster = lambda: servers
            with servers.plain:
                yield
                for node in servers.plain.nodes.values():
                    assert not node.lives or "Traceback" not in node.log.read_text("utf-8")


if __name__ == "__main__":
    os.environ |= {"CI": "true", "ZOOKEEPER_VERSION": "3.8.0"}  # or it skips its test of versions
    # Its tests of leaks count all objects called TreeNode, and hypothesis has one too.
    os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    logging.getLogger("kazoo").addHandler(logging.NullHandler())  # some clients are never stopped
    tests = str(Path(harness.__file__).parent.parent / "tests")
    options = ["-c", os.devnull, "--rootdir", tests, "-p", "no:cacheprovider", "-ra"]
    sys.exit(pytest.main([*options, "--disable-warnings", tests, *sys.argv[1:]], [Plugin()]))
