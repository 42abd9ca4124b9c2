"""The commands give the password only to servers that they trust."""

import asyncio
import contextlib
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace

import click
import pytest
from click.testing import CliRunner, Result
from support.certificates import Authority

from ringleader.cli.cluster.login import Login
from ringleader.cli.locks.options import Connector, cell_options
from ringleader.runtime.config.cluster import Tls

Run = Callable[..., Result]


class Listener:
    """A server of TLS that answers everything with OK, and keeps what it was told."""

    def __init__(self, cert: Path) -> None:
        self.told = b""
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._context.load_cert_chain(cert, cert.with_suffix(".key"))
        self._socket = socket.create_server(("127.0.0.1", 0))
        self.port = self._socket.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):  # it is closed
            while True:
                sock, _ = self._socket.accept()
                threading.Thread(target=self._serve, args=(sock,), daemon=True).start()

    def _serve(self, sock: socket.socket) -> None:
        with contextlib.suppress(OSError), self._context.wrap_socket(sock, True) as client:
            while data := client.recv(65536):
                self.told += data
                client.sendall(b"+OK\r\n" * data.count(b"*"))

    def close(self) -> None:
        self._socket.shutdown(socket.SHUT_RDWR)
        self._socket.close()


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("ca"))


@pytest.fixture
def server(authority: Authority) -> Iterator[Listener]:
    made = Listener(authority.issue("eu-1", "subjectAltName=DNS:eu-1"))
    yield made
    made.close()


@pytest.fixture
def bench(run: Run, server: Listener, tmp_path: Path) -> Callable[..., Result]:
    """One write on a cluster whose clients speak TLS, by its cluster file."""
    (tmp_path / "password").write_bytes(b"\xef\xbb\xbfhush\r\n")

    def runs(*args: str, tls: str = "") -> Result:
        (tmp_path / "cluster.toml").write_text(
            'name = "x"\nshards = 1\nreplicas = 1\npassword_file = "password"\n'
            f'tls = {{ clients = true, cert = "password", key = "password"{tls} }}\n'
            f'[[nodes]]\nname = "eu-1"\nhost = "127.0.0.1"\nport = {server.port}\n'
            "peer_port = 1\nhttp_port = 2\n",
            encoding="utf-8",
        )
        options = ("--config", "cluster.toml", "--requests", "1", "--clients", "1", "--mix", "set")
        return run("bench", *options, *args)

    return runs


@pytest.mark.ci
def test_a_server_that_nobody_vouches_for_gets_no_password(
    bench: Callable[..., Result], server: Listener, authority: Authority
) -> None:
    for more in ((), ("--fill",), ("--tls-ca", "")):
        result = bench(*more)
        assert result.exit_code == 2
        words = " ".join(result.stderr.split())
        assert "certificate is not trusted: unable to get local issuer certificate" in words
        assert "tls.ca" in words
        assert "--tls-ca" in words
        assert "--insecure" in words
    other = Authority(authority.folder / "other")
    assert "is not trusted" in bench("--tls-ca", str(other.pem)).stderr
    assert server.told == b""


def test_a_file_that_is_no_authority_is_named(bench: Callable[..., Result]) -> None:
    for name, why in (("none.pem", "No such file"), ("password", "")):
        result = bench("--tls-ca", name)
        assert result.exit_code == 2
        assert f"Error: {name}: cannot read the authority: {why}" in result.stderr


@pytest.mark.ci
@pytest.mark.parametrize("way", ["option", "file", "insecure"])
def test_with_its_authority_or_when_told_to_it_does(
    bench: Callable[..., Result], server: Listener, authority: Authority, way: str
) -> None:
    if way == "file":
        result = bench(tls=f', ca = "{authority.pem}"')
    else:
        options = ("--tls-ca", str(authority.pem), "--tls-name", "eu-1")
        result = bench(*(options if way == "option" else ("--insecure",)))
    assert result.exit_code == 0, result.output
    assert server.told.startswith(b"*2\r\n$4\r\nAUTH\r\n$4\r\nhush\r\n")


@pytest.mark.ci
@pytest.mark.parametrize("name", [(), ("--tls-name", "eu-2")])
def test_a_named_authority_vouches_only_for_the_name_in_a_certificate(
    bench: Callable[..., Result], server: Listener, authority: Authority, name: tuple[str, ...]
) -> None:
    result = bench("--tls-ca", str(authority.pem), *name)
    assert result.exit_code == 2
    assert "mismatch" in result.stderr
    assert "--tls-name" in result.stderr
    assert server.told == b""


@pytest.mark.parametrize(
    ("names", "options", "is_trusted"),
    [
        ("DNS:eu-1,IP:127.0.0.1", (), True),  # as the manual makes it
        ("DNS:eu-1", (), False),
        ("DNS:eu-1", ("--tls-name", "eu-1"), True),
        ("DNS:eu-1,IP:127.0.0.1", ("--tls-name", "eu-2"), False),
    ],
)
def test_a_lock_command_checks_the_name(
    authority: Authority, names: str, options: tuple[str, ...], is_trusted: bool
) -> None:
    @click.command()
    @cell_options
    def greet(connector: Connector) -> None:
        assert connector.tls is not None
        with socket.create_connection(("127.0.0.1", server.port), 30) as plain:
            connector.tls.wrap_socket(plain, server_hostname="127.0.0.1").close()

    with contextlib.closing(Listener(authority.issue("eu-1", f"subjectAltName={names}"))) as server:
        words = ["--hosts", f"127.0.0.1:{server.port}", "--tls-ca", str(authority.pem), *options]
        result = CliRunner().invoke(greet, words)
    assert type(result.exception) is (type(None) if is_trusted else ssl.SSLCertVerificationError)


def test_an_untrusted_certificate_is_no_reason_to_log_in_without_tls(tmp_path):
    ours, foreign = Authority(tmp_path / "ours"), Authority(tmp_path / "foreign")
    tls = Tls(ca=str(ours.pem), clients=True, allow_plain=True)
    login = Login(SimpleNamespace(password="secret", tls=tls), None)
    with (
        contextlib.closing(Listener(foreign.issue("eu-1"))) as server,
        pytest.raises(ConnectionError, match=r"certificate|authority"),
    ):
        asyncio.run(login.open("127.0.0.1", server.port))
