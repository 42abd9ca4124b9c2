"""Certificates that cannot do a node's work are refused before it starts."""

import asyncio
import re
import subprocess
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.certificates import NOT_YET_VALID, Authority, openssl

from ringleader.errors import ClusterFileError
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.host import SYSTEM
from ringleader.runtime.lifecycle import renewal
from ringleader.runtime.monitor.certificates import CertificateProblems, check_certificate
from ringleader.runtime.net.handshake import certificate_names
from ringleader.runtime.net.tls import TlsContexts

pytestmark = pytest.mark.ci

PAGE = Path(__file__).resolve().parents[3] / "docs" / "reference" / "certificates.md"
SAN = "subjectAltName=DNS:eu-1,IP:10.0.1.1"


@pytest.fixture(scope="module")
def ca(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("ca"))


def configured(of: Authority, cert: Path, *, nodes: int = 3, **tls: Any) -> ClusterConfig:
    given = {
        "name": "orders",
        "shards": 1,
        "replicas": 1,
        "nodes": [{"name": f"eu-{n}", "host": f"10.0.1.{n}"} for n in range(1, nodes + 1)],
        "tls": {
            "cert": str(cert), "key": str(cert.with_suffix(".key")), "ca": str(of.pem),
            "peers": True, "clients": True, **tls,
        },
    }  # fmt: skip
    return parse_config(given)


def found(of: Authority, cert: Path, **given: Any) -> CertificateProblems:
    return check_certificate(configured(of, cert, **given), "eu-1")


def test_a_good_one_has_nothing_wrong(tmp_path: Path) -> None:
    strict = Authority(tmp_path / "strict")
    assert found(strict, strict.issue("eu-1", SAN)) == CertificateProblems()
    ca = Authority(tmp_path / "lax", has_key_usage=False)
    uses = ("extendedKeyUsage=serverAuth,clientAuth", "keyUsage=digitalSignature")
    for extensions in ((SAN,), (SAN, *uses)):
        seen = found(ca, ca.issue("eu-1", *extensions))
        assert (seen.fatal, seen.faults) == ([], [])
        (words,) = seen.advice
        assert "on Python 3.13 or newer may refuse" in words
    assert found(ca, ca.issue("eu-1", SAN), clients=False) == CertificateProblems()
    assert (
        found(ca, ca.issue("eu-1"), clients=False) == CertificateProblems()
    )  # a common name alone


@pytest.mark.daily
@pytest.mark.ci(
    "how4-is for a, eu-2, not for eu-1: its subjectAltName must", "how5-is for nobody, not for eu-1"
)
@pytest.mark.parametrize(
    ("how", "words"),
    [
        ({"to_days": -0.5}, "for a server or client: certificate has expired: renew it"),
        ({"use": "serverAuth"}, "for a client: unsuitable certificate purpose: extendedKeyUsage"),
        ({"use": "clientAuth"}, "for a server: unsuitable certificate purpose: extendedKeyUsage"),
        ({"key": "keyCertSign"}, "for a server or client: unsuitable certificate purpose"),
        ({"san": "DNS:eu-2,DNS:a"}, "is for a, eu-2, not for eu-1: its subjectAltName must"),
        ({"san": "IP:10.0.1.1"}, "is for nobody, not for eu-1"),
    ],
)
def test_what_never_works_keeps_a_node_from_starting(
    ca: Authority, how: dict[str, Any], words: str
) -> None:
    extensions = [f"subjectAltName={how.pop('san', 'DNS:eu-1')}"]
    extensions += [f"extendedKeyUsage={how.pop('use')}"] if "use" in how else []
    extensions += [f"keyUsage={how.pop('key')}"] if "key" in how else []
    cert = ca.issue("eu-1", *extensions, **how)
    seen = found(ca, cert)
    assert len(seen.fatal) == 1
    assert words in seen.fatal[0]
    assert seen.faults == []
    alone = found(ca, cert, nodes=1)
    assert (alone.fatal, alone.faults) == ([], seen.fatal)


def test_what_may_pass_is_no_reason_not_to_start(ca: Authority) -> None:
    other = Authority(ca.folder / "other", "other")
    for cert, words in (
        (ca.issue("eu-1", SAN, from_days=1), NOT_YET_VALID),
        (other.issue("eu-1", SAN), "unable to get local issuer certificate: it must be signed"),
    ):
        seen = found(ca, cert)
        assert seen.fatal == []
        assert len(seen.faults) == 1
        assert re.search(words, seen.faults[0])


def test_for_clients_alone(ca: Authority) -> None:
    """Some do not check certificates: so it may start with any."""
    server = ca.issue("eu-1", SAN, "extendedKeyUsage=serverAuth")
    expired = ca.issue("eu-1", SAN, to_days=-0.5, file="expired")
    for authority in ({}, {"ca": ""}):
        seen = found(ca, server, peers=False, **authority)
        assert (seen.fatal, seen.faults) == ([], [])
        seen = found(ca, expired, peers=False, **authority)
        assert seen.fatal == []
        assert "clients do not accept" in seen.faults[0]
        assert "certificate has expired: renew it" in seen.faults[0]
        assert seen.end_s <= time.time()  # so the node that starts with it fails `status --check`
    seen = found(ca, ca.issue("eu-1", "subjectAltName=DNS:eu-1"), peers=False)
    assert any("that check the host name 10.0.1.1 may refuse" in words for words in seen.advice)


@pytest.mark.daily
def test_an_end_that_is_near_is_told(ca: Authority) -> None:
    seen = found(ca, ca.issue("eu-1", SAN, to_days=12.5), clients=False)
    assert seen.fatal == seen.faults == []
    assert "expires on 20" in seen.advice[0]
    assert "in 12 days: renew it" in seen.advice[0]


@pytest.mark.daily
def test_the_key_of_another_is_refused(ca: Authority) -> None:
    cert = ca.issue("eu-1", SAN)
    with pytest.raises(ClusterFileError, match=r"cannot be used: .*key values mismatch"):
        found(ca, cert, key=str(ca.issue("eu-2").with_suffix(".key")))


@pytest.mark.needs("openssl")
def test_the_recipe_of_the_page(tmp_path: Path) -> None:
    """As it stands there, and strict as Python 3.13 is: `check_certificate` tries that."""
    section = PAGE.read_text(encoding="utf-8").partition("OpenSSL\n")[2].partition("```toml")[0]
    commands = "".join(re.findall(r"```sh\n(.*?)```", section, re.DOTALL))
    assert commands.count("openssl ") == 3
    subprocess.run(["sh", "-euc", commands], cwd=tmp_path, check=True, capture_output=True)
    tls = {"cert": "eu-1.pem", "key": "eu-1.key", "ca": "ca.pem", "peers": True, "clients": True}
    given = {"name": "orders", "shards": 1, "replicas": 1, "tls": tls}
    nodes = [{"name": f"eu-{n}", "host": f"10.0.1.{n}"} for n in (1, 2)]
    config = parse_config({**given, "nodes": nodes}, path=str(tmp_path / "cluster.toml"))
    assert check_certificate(config, "eu-1") == CertificateProblems()
    assert "is for eu-1, not for eu-2" in check_certificate(config, "eu-2").fatal[0]


@pytest.mark.daily
def test_names_are_compared_without_regard_to_case(ca: Authority) -> None:
    cert = ca.issue("eu-1", "subjectAltName=DNS:EU-1")
    assert found(ca, cert, clients=False) == CertificateProblems()
    names = certificate_names({"subject": [[("commonName", "\N{KELVIN SIGN}-a")]]})
    assert "\N{KELVIN SIGN}-A" in names
    assert "k-a" not in names


@pytest.mark.daily
def test_an_encrypted_key_is_refused_without_a_prompt(ca: Authority) -> None:
    cert = ca.issue("eu-1", SAN)
    openssl(ca.folder, "pkey", "-in", "eu-1.key", "-aes256", "-passout", "pass:words", "-out", "k")
    with pytest.raises(ClusterFileError, match=r"k is encrypted.*openssl pkey"):
        found(ca, cert, key=str(ca.folder / "k"))


@pytest.mark.daily("3650-3-ca.pem", "3-3650-ca.pem")
@pytest.mark.parametrize("holder", ["eu-1.pem", "ca.pem"])
@pytest.mark.parametrize(("root_days", "middle_days"), [(3650, 3), (3, 3650)])
def test_the_first_end_in_the_chain_counts(
    tmp_path: Path, holder: str, root_days: int, middle_days: int
) -> None:
    root, middle = Authority(tmp_path, days=root_days), Authority(tmp_path, "middle")
    root.issue("middle", "basicConstraints=critical,CA:TRUE", to_days=middle_days)
    unrelated = root.issue("unrelated", "basicConstraints=critical,CA:TRUE", to_days=1)
    cert = middle.issue("eu-1", SAN)
    with (tmp_path / holder).open("ab") as file:
        file.write(middle.pem.read_bytes() + unrelated.read_bytes())
    seen = found(root, cert, clients=False)
    assert seen.fatal == seen.faults == []
    assert seen.end_s == pytest.approx(time.time() + 3 * 86_400, abs=600)
    (words,) = seen.advice
    assert f"{holder if middle_days == 3 else 'ca.pem'} expires" in words


def test_a_running_node_follows_its_files(ca: Authority, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(renewal, "POLL_S", 0.001)
    cert, newer = ca.issue("eu-1", SAN, to_days=20), ca.issue("eu-1", SAN, file="newer", to_days=25)
    config = configured(ca, cert, clients=False)

    async def main() -> None:
        lines, stop = asyncio.Queue[str](), asyncio.Event()

        def log(event: str, **fields: str) -> None:
            lines.put_nowait(f"{event}: {fields}")

        node: Any = SimpleNamespace(
            name="eu-1", loaded=config, host=SYSTEM, contexts=TlsContexts.of(config.tls),
            services=SimpleNamespace(all=[]),
            observer=SimpleNamespace(), logger=SimpleNamespace(warning=log, info=log),
        )  # fmt: skip
        task = asyncio.create_task(renewal.watch(node, renewal.fingerprint(config.tls), stop))
        newer.replace(cert)
        assert re.match("the new TLS files are not in use.*mismatch", await lines.get())
        await asyncio.sleep(0.05)
        assert lines.empty()
        assert node.contexts.peers.successor is None
        monkeypatch.setattr(renewal, "REMINDER_S", 0.01)
        newer.with_suffix(".key").replace(cert.with_suffix(".key"))
        assert (await lines.get()).startswith("the new TLS files are in use")
        assert node.contexts.peers.successor is not None
        assert node.observer.certificate_end_s > time.time() + 24 * 86_400
        for _ in range(3):
            assert "in 24 days: renew it" in await lines.get()
        stop.set()
        await task

    asyncio.run(asyncio.wait_for(main(), 30))


@pytest.mark.daily("False")
@pytest.mark.parametrize("peers", [True, False])
def test_of_two_authorities_the_end_of_the_signer_counts(tmp_path: Path, peers: bool) -> None:
    old, new = Authority(tmp_path / "old", days=10), Authority(tmp_path / "new")
    both = tmp_path / "both.pem"
    both.write_text(old.pem.read_text("utf-8") + new.pem.read_text("utf-8"), encoding="utf-8")
    for signer in (old, new):
        cert = signer.issue("eu-1", SAN, "authorityKeyIdentifier=keyid")
        seen = check_certificate(configured(signer, cert, ca=str(both), peers=peers), "eu-1")
        assert seen.fatal == seen.faults == []
        assert any("both.pem expires" in words for words in seen.advice) == (signer is old)
