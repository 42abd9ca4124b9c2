"""Checks a node's certificate against its authority, with TLS handshakes in memory.

A real handshake finds every reason to refuse a certificate: for example that it has expired, or
that its extendedKeyUsage allows servers but not clients. A node is both, to every other node.
"""

from __future__ import annotations

import contextlib
import ssl
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from ringleader.errors import ClusterFileError
from ringleader.runtime.config.cluster import ClusterConfig, Tls
from ringleader.runtime.monitor.verdict import SOON_DAYS
from ringleader.runtime.net import tls
from ringleader.runtime.net.handshake import certificate_names

_DAY_SECONDS = 86_400
#: The most round trips of a handshake in memory. A real one needs fewer.
_TURNS_MAX = 10

#: OpenSSL's verification errors (X509_V_ERR_...), those of them that neither waiting nor another
#: authority can fix, and the remedy for each.
_EXPIRED, _NOT_YET, _PURPOSE = 10, 9, 26
_LASTING = frozenset((_EXPIRED, _PURPOSE))
_ADVICE = {
    _EXPIRED: "renew it",
    _NOT_YET: "check this machine's clock",
    _PURPOSE: "extendedKeyUsage, if present, must contain serverAuth and clientAuth, and keyUsage "
    "digitalSignature",
}
_UNSIGNED = "it must be signed by tls.ca; append intermediate certificates to its file"


@dataclass
class CertificateProblems:
    """The problems of a node's TLS certificate, as messages for the operator.

    Attributes:
        fatal: why no other node will ever accept the certificate.
        faults: why other nodes, or clients that check certificates, refuse it now.
        advice: warnings that it expires soon, or that some clients may refuse it.
        end_s: when it or its authority expires, in seconds since 1970; None if unknown.
    """

    fatal: list[str] = field(default_factory=list)
    faults: list[str] = field(default_factory=list)
    advice: list[str] = field(default_factory=list)
    end_s: float | None = field(default=None, compare=False)


def check_certificate(config: ClusterConfig, name: str) -> CertificateProblems:
    """Check that other nodes and clients would accept the TLS certificate of the node `name`, and
    return the problems.

    Raises:
        ClusterFileError: a file of `[tls]` is unusable, or the key does not match the certificate.
    """
    found = CertificateProblems()
    settings = config.tls
    port, dial = tls.peer_port(settings), tls.peer_dial(settings)
    certificate: dict[str, Any] | None = None
    if port is not None and dial is not None:
        certificate = _try_as_peer(settings, port, dial, found)
        if certificate is not None and name not in (names := certificate_names(certificate)):
            listed = ", ".join(sorted(names)) or "nobody"
            found.fatal.append(
                f"tls.cert: {settings.cert} is for {listed}, not for {name}: its subjectAltName "
                f"must contain DNS:{name}"
            )
        if len(config.nodes) == 1:  # there is no other node to refuse it
            found.faults, found.fatal = found.fatal + found.faults, []
    if (own := tls.client_port(settings)) is not None:
        if port is None:
            certificate = _try_for_clients(settings, own, found)
        if certificate is not None and settings.ca:
            _advise_for_clients(settings, own, config.node(name).host_for_clients, found)
    if certificate is not None:
        _check_expiry(f"tls.cert: {settings.cert}", [certificate], found)
        if settings.ca:
            _check_expiry(f"tls.ca: {settings.ca}", _signers(settings), found)
    return found


def require_certificate(config: ClusterConfig, name: str) -> CertificateProblems:
    """Check as `check_certificate` does, but raise ClusterFileError if anybody would refuse it."""
    found = check_certificate(config, name)
    if faults := found.fatal + found.faults:
        raise ClusterFileError("\n".join(faults))
    return found


def _signers(settings: Tls) -> list[dict[str, Any]]:
    """Return the authorities in `tls.ca` that verify the node's certificate. Each is tried in a
    handshake, because an old authority and its successor often have the same name."""
    bundle, server = _client(settings), tls.any_port(settings)
    signers: list[dict[str, Any]] = []
    for authority in bundle.get_ca_certs(binary_form=True):
        client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        client.check_hostname = False
        client.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        client.load_verify_locations(cadata=authority)
        with contextlib.suppress(ssl.SSLError):
            _handshake(client, server)
            signers += client.get_ca_certs()
    return signers


def _try_as_peer(
    settings: Tls, port: ssl.SSLContext, dial: ssl.SSLContext, found: CertificateProblems
) -> dict[str, Any] | None:
    """Try the certificate as the server and as the client of a connection between nodes. Return it
    if it is accepted as both. Otherwise add the reasons to `found`, and return None."""
    server = tls.any_port(settings)
    client = tls.peer_dial(settings)
    assert client is not None
    client.verify_mode = ssl.CERT_NONE
    refused: dict[tuple[int, str], list[str]] = {}
    certificate = None
    for role, pair, judge in (("server", (dial, server), 0), ("client", (client, port), 1)):
        try:
            certificate = _handshake(*pair)[judge].getpeercert()
        except ssl.SSLError as error:
            refused.setdefault(_reason(error), []).append(role)
    for (code, words), roles in refused.items():
        text = (
            f"tls.cert: other nodes do not accept {settings.cert} for a {' or '.join(roles)}: "
            f"{words}: {_ADVICE.get(code, _UNSIGNED)}"
        )
        (found.fatal if code in _LASTING else found.faults).append(text)
    return None if refused else certificate


def _try_for_clients(
    settings: Tls, own: ssl.SSLContext, found: CertificateProblems
) -> dict[str, Any] | None:
    """Return the certificate if clients that trust its authority accept it. Otherwise add the
    reason to `found`, and return None."""
    client = _client(settings)
    try:
        return _handshake(client, own)[0].getpeercert()
    except ssl.SSLError as error:
        code, words = _reason(error)
        found.faults.append(
            f"tls.cert: clients do not accept {settings.cert}: {words}: "
            f"{_ADVICE.get(code, _UNSIGNED)}"
        )
        return None


def _advise_for_clients(
    settings: Tls, own: ssl.SSLContext, host: str, found: CertificateProblems
) -> None:
    """Warn if stricter clients may refuse the certificate."""
    strict, named = _client(settings), _client(settings)
    strict.verify_flags |= ssl.VERIFY_X509_STRICT
    named.check_hostname = True
    for client, who in (
        (strict, "on Python 3.13 or newer"),
        (named, f"that check the host name {host}"),
    ):
        try:
            _handshake(client, own, host)
        except ssl.SSLError as error:
            found.advice.append(
                f"tls.cert: clients {who} may refuse {settings.cert}: {_reason(error)[1]}"
            )


def _client(settings: Tls) -> ssl.SSLContext:
    """Return a TLS client context that trusts `tls.ca`, or else the node's own certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(settings.ca or settings.cert)
    if not settings.ca:
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def _handshake(
    client: ssl.SSLContext, server: ssl.SSLContext, host: str | None = None
) -> tuple[ssl.SSLObject, ssl.SSLObject]:
    """Run a TLS handshake in memory, and return the client's and the server's end.

    Raises:
        ssl.SSLError: one side refuses the other.
    """
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = (
        client.wrap_bio(down, up, server_hostname=host),
        server.wrap_bio(up, down, server_side=True),
    )
    for _ in range(_TURNS_MAX):
        waiting = False
        for side in sides:
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                waiting = True
        if not waiting:
            return sides
    raise ssl.SSLError("the handshake does not end")


def _reason(error: ssl.SSLError) -> tuple[int, str]:
    """Return OpenSSL's verification code for an error, or 0, and its description."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return error.verify_code, error.verify_message
    return 0, error.reason or str(error)


def _check_expiry(
    what: str, certificates: Sequence[dict[str, Any]], found: CertificateProblems
) -> None:
    """Record in `found` when the last of these certificates expires, and warn if that is soon."""
    ends = [ssl.cert_time_to_seconds(each["notAfter"]) for each in certificates]
    if ends and (found.end_s is None or max(ends) < found.end_s):
        found.end_s = max(ends)
    if ends and (left := max(ends) - time.time()) < SOON_DAYS * _DAY_SECONDS:
        day = time.strftime("%Y-%m-%d", time.gmtime(max(ends)))
        found.advice.append(
            f"{what} expires on {day}, in {left // _DAY_SECONDS:.0f} days: renew it"
        )
