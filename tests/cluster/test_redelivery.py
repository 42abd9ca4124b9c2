"""By default, real nodes return the elements that no client has got, and no others."""

import select
import socket
import ssl
import struct
import sys

import pytest
from cluster.processes import Cluster, Connection, wait_until
from support.certificates import Authority

#: The node's kernel takes all of this, but the client's has no room for it.
LARGE = b"x" * 2**15


@pytest.mark.ci
@pytest.mark.skipif(sys.platform != "linux", reason="Only Linux reports acknowledged bytes.")
@pytest.mark.parametrize("has_tls", [False, True])
def test_only_unconfirmed_elements_return(tmp_path, has_tls):
    settings = {"shards": 1, "timing": {"election_ms": 1000}}  # a busy machine keeps its leaders
    if has_tls:
        authority = Authority(tmp_path / "tls")
        cert = authority.issue("nodes", "subjectAltName=IP:127.0.0.1")
        files = {"cert": cert, "key": cert.with_suffix(".key"), "ca": authority.pem}
        settings["tls"] = {key: str(path) for key, path in files.items()} | {"clients": True}

    def connect(name):
        (sock := socket.socket()).settimeout(60)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2**12)
        try:
            sock.connect(("127.0.0.1", cluster.nodes[name].port))
        except OSError:
            sock.close()
            raise
        if has_tls:
            context = ssl.create_default_context(cafile=authority.pem)
            sock = context.wrap_socket(sock, server_hostname="127.0.0.1")
        sockets.append(sock)
        (connection := Connection(sock)).call("SELECT", 1)
        return connection

    def call(name, *command):
        with connect(name) as connection:
            return connection.call(*command)

    def pop_without_reading(name, *command):
        (worker := connect(name)).send(command)
        assert select.select(sockets[-1:], [], [], 60)[0]
        return worker

    def returns_half_a_reply(name):
        call(name, "RPUSH", name, LARGE)
        pop_without_reading(name, "LPOP", name).close()  # with a reset
        return call(name, "BLPOP", name, 2) == [name.encode(), LARGE]

    def stays_away_after_a_reset():
        call("eu-1", "RPUSH", "reset", "read")
        with connect("eu-1") as worker:
            sockets[-1].setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            assert worker.call("LPOP", "reset") == b"read"
        return call("eu-1", "BLPOP", "reset", 3) is None

    sockets = []
    with Cluster(tmp_path, settings=settings) as cluster:
        cluster.launch()
        wait_until(lambda: call("eu-1", "LPOP", "q") is None, "the database serves")
        wait_until(lambda: call("eu-1", "RPUSH", "first", 0) > 0, "it takes writes")
        for name in ("eu-1", "eu-2"):
            wait_until(lambda name=name: returns_half_a_reply(name), "it redelivers")
        # On a busy machine a node may seem to fail, and then the element rightly returns.
        wait_until(stays_away_after_a_reset, "a client that closes with a reset keeps its element")

        call("eu-1", "RPUSH", "q", "confirmed", LARGE)
        with connect("eu-1") as worker:
            assert worker.call("LPOP", "q") == b"confirmed"
            worker.send(["BLPOP", "q", 0])
            assert select.select(sockets[-1:], [], [], 60)[0]
            assert cluster.stop("eu-1") == {"eu-1": 0}
            wait_until(lambda: call("eu-3", "LRANGE", "q", -1, -1) == [LARGE], "it returns")
        cluster.launch("eu-1")
        wait_until(lambda: call("eu-1", "LLEN", "q") == 1, "eu-1 serves")

        with pop_without_reading("eu-2", "LMOVE", "q", "taken", "LEFT", "RIGHT"):
            cluster.kill("eu-2")
        wait_until(lambda: call("eu-3", "LLEN", "taken") == 0, "the element returns", step=0.5)
        assert call("eu-3", "LRANGE", "q", 0, -1) == [LARGE]
