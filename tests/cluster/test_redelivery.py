"""With `redeliver on`, real nodes return the elements that no client has got, and no others."""

from __future__ import annotations

import select
import socket
import ssl

import pytest
from cluster.processes import Cluster, Connection, wait_until
from support.certificates import Authority


@pytest.mark.parametrize("has_tls", [False, True])
def test_only_unconfirmed_elements_return(tmp_path, has_tls):
    settings = {"shards": 1}
    if has_tls:
        authority = Authority(tmp_path / "tls", extensions=["keyUsage=critical,keyCertSign"])
        cert = authority.issue("nodes", "subjectAltName=IP:127.0.0.1")
        files = {"cert": cert, "key": cert.with_suffix(".key"), "ca": authority.pem}
        settings["tls"] = {key: str(path) for key, path in files.items()} | {"clients": True}

    def connect(name):
        sock = socket.create_connection(("127.0.0.1", cluster.nodes[name].port), 60)
        if has_tls:
            context = ssl.create_default_context(cafile=authority.pem)
            sock = context.wrap_socket(sock, server_hostname="127.0.0.1")
        sockets.append(sock)
        (connection := Connection(sock)).call("SELECT", 1)
        return connection

    def call(name, *command):
        with connect(name) as connection:
            return connection.call(*command)

    def returns_an_unread_reply(name):
        call(name, "RPUSH", name, "unread")
        with connect(name) as careless:
            careless.send(["LPOP", name])
            select.select(sockets[-1:], [], [], 60)
        return call(name, "BLPOP", name, 2) == [name.encode(), b"unread"]

    sockets = []
    with Cluster(tmp_path, settings=settings) as cluster:
        cluster.launch()
        wait_until(lambda: call("eu-1", "RPUSH", "q", *range(7)) == 7, "the database serves")
        assert call("eu-1", "LPOP", "q") == b"0"  # from now on, a pop would take the fast path
        cluster.admin("eu-1", "set", "--db", "1", "redeliver", "on")
        for name in ("eu-1", "eu-2"):
            wait_until(lambda name=name: returns_an_unread_reply(name), "it redelivers")

        assert call("eu-1", "LPOP", "q") == b"1"
        with connect("eu-1") as worker:
            worker.send(["LPOP", "q"], ["PING"], ["BLPOP", "q", 0])
            assert [worker.reply() for _ in range(3)] == [b"2", b"PONG", [b"q", b"3"]]
            assert cluster.stop("eu-1") == {"eu-1": 0}
        cluster.launch("eu-1")
        wait_until(lambda: call("eu-1", "LLEN", "q") == 3, "eu-1 serves")

        with connect("eu-2") as worker:
            worker.send(["LPOP", "q"], ["LMOVE", "q", "taken", "LEFT", "RIGHT"])
            assert [worker.reply(), worker.reply()] == [b"4", b"5"]
            cluster.kill("eu-2")
        wait_until(lambda: call("eu-3", "LLEN", "taken") == 0, "the elements return", step=0.5)
        assert call("eu-3", "LRANGE", "q", 0, -1) == [b"4", b"5", b"6"]
