"""SIGHUP: new certificates, passwords and log level on all ports, or nothing."""

import os
import shutil
import signal
import ssl
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from cluster.cells import LONG_S, CellCluster, exchange, greet, sized
from cluster.processes import STOP_SECONDS_MAX, Cluster, Connection, inside, wait_until
from support.certificates import Authority

pytestmark = pytest.mark.soak

NAMES = "subjectAltName=DNS:eu-1,DNS:eu-2,IP:127.0.0.1"
TLS = {"cert": "node.pem", "key": "node.key", "ca": "ca.pem", "clients": True, "peers": True}
FIRST = {"node.pem": "old.pem", "node.key": "old.key", "ca.pem": "old-ca.pem"}
RENEWED = {"node.pem": "new.pem", "node.key": "new.key", "ca.pem": "new-ca.pem"}


def install(cell: CellCluster, files: dict[str, str], *passwords: str) -> None:
    for name, source in files.items():
        shutil.copy(cell.directory / source, cell.directory / name)
    (cell.directory / "password").write_text(
        "".join(f"{each}\n" for each in passwords), encoding="utf-8"
    )
    (cell.directory / "super").write_text(
        "".join(f"{each}!\n" for each in passwords), encoding="utf-8"
    )


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CellCluster]:
    folder = tmp_path_factory.mktemp("reload")
    for age in ("new", "old"):
        ca = Authority(folder, f"{age}-ca")
        ca.issue(age, NAMES)
    ca.issue("expired", NAMES, to_days=-0.1)
    settings = {"password_file": "password", "locks": {"super_file": "super"}, "tls": TLS}
    with CellCluster(folder, dcs={"eu": 2}, settings=settings) as cell:
        install(cell, FIRST, "apple")
        cell.write_config(log={"level": "error"})
        cell.whole()
        assert '"serving"' not in cell.logs()
        yield cell
        assert set(cell.stop().values()) == {0}
        for word in ("Traceback", "apple", "berry"):
            assert word not in cell.nodes["eu-1"].log.read_text("utf-8")


@pytest.fixture
def cell(shared: CellCluster) -> CellCluster:
    install(shared, FIRST, "apple")
    assert '"reloaded"' in reload(shared)  # only at the new level of the log
    return shared


def reload(cell: CellCluster, **changes: object) -> str:
    """What eu-1 logs about it."""
    cell.write_config(**changes)
    log = cell.nodes["eu-1"].log
    before = len(log.read_text("utf-8"))
    cell.signal("eu-1", signal.SIGHUP)
    wait_until(lambda: "reloaded" in log.read_text("utf-8")[before:], "it says how it went")
    return log.read_text("utf-8")[before:]


def dial(cell: CellCluster, kind: str, trusts: str = "old", shows: str = "") -> ssl.SSLSocket:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.maximum_version = ssl.TLSVersion.TLSv1_2  # a refusal is part of the handshake
    context.load_verify_locations(cell.directory / f"{trusts}-ca.pem")
    own = cell.directory / (shows or trusts)
    context.load_cert_chain(f"{own}.pem", f"{own}.key")
    return context.wrap_socket(cell.dial("eu-1", kind), server_hostname="eu-1")


def accepted(cell: CellCluster) -> list[str]:
    """The valid passwords.  The store and both users of the lock service agree."""

    def code(login: str) -> bytes:
        with dial(cell, "locks_port") as sock:
            greet(sock, LONG_S)
            auth = struct.pack(">iii", -4, 100, 0) + sized(b"digest") + sized(login.encode())
            return exchange(sock, auth)[-4:]

    def admits(login: str) -> bool:
        return bool(wait_until(lambda: code(login), "the cell answers") == bytes(4))

    found = []
    for password in ("apple", "berry", ""):
        with Connection(dial(cell, "port")) as client:
            is_valid = client.call("AUTH", password) == b"OK"
        assert admits(f"default:{password}") == admits(f"super:{password}!") == is_valid
        found += [password] * is_valid
    return found


def test_a_rotation_refuses_nobody(cell: CellCluster) -> None:
    with Connection(dial(cell, "port")) as client:
        assert client.call("AUTH", "apple") == b"OK"
        for passwords in (["apple", "berry"], ["berry"]):
            install(cell, {}, *passwords)
            assert "restart" not in reload(cell)
            assert accepted(cell) == passwords
            assert client.call("PING") == b"PONG"


@pytest.mark.parametrize(
    ("files", "changes", "words"),
    [
        ({"node.pem": "new.pem"}, {}, "cannot be used"),
        ({"ca.pem": "new-ca.pem"}, {}, "must be signed by tls.ca"),
        ({"node.pem": "expired.pem", "node.key": "expired.key"}, {}, "has expired"),
        ({}, {"password_file": "missing"}, "No such file"),
        ({}, {"password_file": ""}, "only a restart turns the password off"),
        ({}, {"tls": {**TLS, "peers": False}}, "only a restart turns tls.peers off"),
        ({}, {"no toml": 1}, "invalid TOML"),
    ],
)
def test_a_bad_file_changes_nothing(
    cell: CellCluster, files: dict[str, str], changes: dict[str, object], words: str
) -> None:
    install(cell, files, "berry")
    said = reload(cell, **changes)
    assert "not reloaded: nothing has changed" in said
    assert words in said
    assert accepted(cell) == ["apple"]


def test_what_needs_a_restart_is_named(cell: CellCluster) -> None:
    assert '"settings": "limits"' in reload(cell, limits={"patience_ms": 777})


def test_the_unit_may_check_a_running_node(cell: CellCluster) -> None:
    assert cell.run("serve", "--node", "eu-1", "--check")[0] == 0


def test_another_certificate_and_authority_on_all_ports(cell: CellCluster) -> None:
    install(cell, RENEWED, "apple")
    reload(cell)
    for kind in ("port", "peer_port", "locks_port"):
        dial(cell, kind, "new").close()
    for kind in ("peer_port", "locks_port"):
        with pytest.raises(ssl.SSLError, match="UNKNOWN_CA"):
            dial(cell, kind, "new", shows="old")
    cell.kill("eu-2")  # it comes back with the new files, and each node dials the other
    cell.whole()


def test_a_closed_terminal_stops_the_node_cleanly(tmp_path: Path) -> None:
    window, terminal = os.openpty()
    with Cluster(tmp_path, dcs={"eu": 1}) as cluster:
        node = cluster.nodes["eu-1"]
        node.process = subprocess.Popen([*inside(), *cluster.command(node)], stderr=terminal)
        os.close(terminal)
        cluster.wait_ready()
        os.close(window)
        cluster.signal("eu-1", signal.SIGHUP)
        assert node.process.wait(STOP_SECONDS_MAX) == 0
