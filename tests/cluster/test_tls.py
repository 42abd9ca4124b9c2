"""Nodes that speak TLS with each other, and strangers at their ports."""

import re
import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
from cluster.processes import Cluster, wait_until
from support.certificates import NOT_YET_VALID, Authority

from ringleader.limits import PEER_UNAUTHENTICATED_MAX

pytestmark = pytest.mark.ci


@pytest.mark.needs("openssl")
def test_nodes_trust_each_other_by_certificates(tmp_path: Path) -> None:
    names = ("eu-1", "eu-2", "eu-3")
    cert, key = tmp_path / "nodes.pem", tmp_path / "nodes.key"
    command = [
        *("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"),
        *("-nodes", "-days", "2", "-subj", "/CN=test", "-addext"),
        "subjectAltName=" + ",".join(f"DNS:{name}" for name in names),
        *("-keyout", str(key), "-out", str(cert)),
    ]
    subprocess.run(command, check=True, capture_output=True)
    tls = {"cert": str(cert), "key": str(key), "ca": str(cert), "peers": True}
    with Cluster(tmp_path / "c", settings={"tls": tls}) as cluster, ExitStack() as strangers:
        cluster.start()
        assert cluster.call("eu-1", "SET", "k", "v") == b"OK"
        node = cluster.nodes["eu-2"]
        for _ in range(PEER_UNAUTHENTICATED_MAX + 10):
            silent = socket.create_connection((node.host, node.peer_port))
            strangers.enter_context(silent)
        wait_until(
            lambda: "too many connections without a HELLO" in node.log.read_text("utf-8"),
            "strangers are refused",
        )
        for name in names:
            assert cluster.call(name, "GET", "k") == b"v"
        assert set(cluster.stop().values()) == {0}


def test_a_certificate_that_no_node_accepts_is_no_start(tmp_path: Path) -> None:
    """Nor is it one for `--check`, which also refuses what may become right by itself."""
    ca = Authority(tmp_path / "ca")
    name = "subjectAltName=DNS:eu-1,IP:127.0.0.1"
    expired = ca.issue("eu-1", name, to_days=-0.1, file="expired")
    early = ca.issue("eu-1", name, from_days=0.1, file="early")
    with Cluster(tmp_path / "c") as cluster:
        node = cluster.nodes["eu-1"]

        def use(cert: Path) -> None:
            tls = {"cert": str(cert), "key": str(cert.with_suffix(".key")), "ca": str(ca.pem)}
            cluster.write_config(tls={**tls, "peers": True})

        def refused(*options: str) -> str:
            command = [*cluster.command(node), *options]
            done = subprocess.run(command, capture_output=True, encoding="utf-8", timeout=60)
            assert done.returncode == 2
            return done.stderr

        use(expired)
        for options in ((), ("--check",)):
            assert "certificate has expired: renew it" in refused(*options)
        assert not node.directory.exists()
        use(early)
        assert re.search(NOT_YET_VALID, refused("--check"))
        cluster.launch("eu-1")
        wait_until(lambda: '"serving"' in node.log.read_text("utf-8"), "it serves")
        assert re.search(NOT_YET_VALID, node.log.read_text("utf-8"))
