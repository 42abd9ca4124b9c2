"""Who may use the lock service: passwords, TLS and certificates."""

import shlex
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest
from cluster.cells import CellCluster, Client, rest
from kazoo.exceptions import AuthFailedError, NoAuthError
from kazoo.security import CREATOR_ALL_ACL, make_acl, make_digest_acl
from support.certificates import Authority

from ringleader.cli.cluster.up import lock_command
from ringleader.runtime.config.parse import load_config

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module")
def cell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CellCluster]:
    folder = tmp_path_factory.mktemp("access")
    ca = Authority(folder)
    ca.issue("node", "subjectAltName=DNS:eu-1,IP:127.0.0.1")
    for name in ("ann", "bob"):
        ca.issue(name, "extendedKeyUsage=clientAuth")
    Authority(folder, "other").issue("ann", "extendedKeyUsage=clientAuth", file="foreign")
    (folder / "password").write_text("common\n", encoding="utf-8")
    (folder / "super").write_text("mighty\n", encoding="utf-8")
    settings = {
        "password_file": "password",
        "locks": {"super_file": "super"},
        "tls": {"cert": "node.pem", "key": "node.key", "ca": "ca.pem", "clients": True},
    }
    with CellCluster(folder, dcs={"eu": 1}, settings=settings) as cluster:
        cluster.whole()
        yield cluster
        cluster.end_clients()
        assert cluster.stop() == {"eu-1": 0}
        assert "Traceback" not in cluster.logs()


def client(cell: CellCluster, login: str = "default:common", certificate: str = "") -> Client:
    options: dict[str, Any] = {"auth_data": [("digest", login)] if login else None}
    if certificate:
        base = cell.directory / certificate
        options |= {"certfile": f"{base}.pem", "keyfile": f"{base}.key"}
    return cell.client("eu-1", use_ssl=True, ca=str(cell.directory / "ca.pem"), **options)


def word(cell: CellCluster, said: bytes, certificate: str = "") -> bytes:
    context = ssl.create_default_context(cafile=cell.directory / "ca.pem")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if certificate:
        base = cell.directory / certificate
        context.load_cert_chain(f"{base}.pem", f"{base}.key")
    with suppress(OSError), context.wrap_socket(cell.dial("eu-1"), server_hostname="eu-1") as sock:
        sock.sendall(said)
        return rest(sock)
    return b""


@pytest.mark.parametrize("login", ["", "somebody:common"])
def test_no_data_without_the_password(cell: CellCluster, login: str) -> None:
    stranger = client(cell, login, "ann")
    for call in (stranger.get, stranger.exists, stranger.get_children, stranger.create):
        with pytest.raises(NoAuthError):
            call("/zookeeper")
    stranger.add_auth("digest", "default:common")
    assert stranger.exists("/zookeeper")


@pytest.mark.parametrize("login", ["default:mighty", "super:common"])
def test_a_wrong_password_ends_the_connection(cell: CellCluster, login: str) -> None:
    with pytest.raises(AuthFailedError):
        client(cell, "").add_auth("digest", login)


def test_a_certificate_is_an_identity_and_super_needs_none(cell: CellCluster) -> None:
    ann = client(cell, certificate="ann")
    ann.create("/hers", b"secret", acl=[make_acl("x509", "CN=ann", all=True)])
    assert ann.get("/hers")[0] == b"secret"
    for other in (client(cell), client(cell, certificate="bob")):
        with pytest.raises(NoAuthError):
            other.get("/hers")
    assert client(cell, "super:mighty").get("/hers")[0] == b"secret"


def test_the_password_is_an_identity(cell: CellCluster) -> None:
    own = [make_digest_acl("default", "common", all=True)]
    for path, acl in (("/creator", CREATOR_ALL_ACL), ("/digest", own)):
        client(cell).create(path, b"ours", acl=acl)
        other = client(cell)
        assert (other.get(path)[0], other.get_acls(path)[0]) == (b"ours", own)


def test_only_tls_and_only_the_own_authority(cell: CellCluster) -> None:
    assert word(cell, b"ruok") == word(cell, b"ruok", "ann") == b"imok"
    assert b"not executed" in word(cell, b"mntr")
    assert word(cell, b"ruok", "foreign") == b""
    with suppress(ConnectionError), cell.dial("eu-1") as plain:
        plain.sendall(b"ruok\n")
        assert b"imok" not in rest(plain)


def test_the_line_of_up_knows_both(cell: CellCluster) -> None:
    line = lock_command(load_config(cell.config))
    assert "common" not in line
    done = subprocess.run(shlex.split(line), capture_output=True, timeout=60, check=False)
    assert (done.returncode, done.stdout) == (0, b"working\n"), done.stderr
