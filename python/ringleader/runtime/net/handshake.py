"""TLS handshakes that fail with a reason on both sides.

If a handshake fails, asyncio and uvloop close the connection before the TLS alert is sent.  The
other side then does not learn that its certificate was refused.  With a `TlsContext`, the alert is
sent first, and `original_tls_errors` raises the original error instead of a later one.
"""

from __future__ import annotations

import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

#: Where the handshake of this task puts its failure.
_failures: ContextVar[list[ssl.SSLError] | None] = ContextVar("failures", default=None)


class _Object(ssl.SSLObject):
    outgoing: ssl.MemoryBIO
    failures: list[ssl.SSLError] | None

    def do_handshake(self) -> None:
        try:
            super().do_handshake()
        except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
            raise
        except ssl.SSLError as error:
            if self.failures is None or self.failures:
                raise
            self.failures.append(error)
            if not self.outgoing.pending:
                raise
            # Pretend to wait for more data, so that the loop sends the pending alert.
            raise ssl.SSLWantReadError from error


class TlsContext(ssl.SSLContext):
    """An `SSLContext` for `original_tls_errors` handshakes."""

    sslobject_class = _Object
    #: Makes new connections in its place.  A context cannot forget an authority, and a failed
    #: `load_cert_chain` leaves it unusable, so it is never changed.
    successor: TlsContext | None = None

    def wrap_bio(
        self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, *args: Any, **named: Any
    ) -> ssl.SSLObject:
        if self.successor is not None:
            return self.successor.wrap_bio(incoming, outgoing, *args, **named)
        made = super().wrap_bio(incoming, outgoing, *args, **named)
        assert isinstance(made, _Object)
        made.outgoing, made.failures = outgoing, _failures.get()
        return made


@contextmanager
def original_tls_errors() -> Iterator[None]:
    """Wrap the call that makes a connection and waits for its handshake.

    Raises:
        ssl.SSLError: the original error of the handshake, instead of a later one.
    """
    failures: list[ssl.SSLError] = []
    token = _failures.set(failures)
    try:
        yield
    except Exception:
        if failures:
            raise failures[0] from None
        raise
    finally:
        _failures.reset(token)


def describe_failure(error: BaseException | None) -> tuple[str, str]:
    """Why a TLS handshake was refused: a reason as in `Peers`, and a sentence about the other side.
    If the connection ended for another reason, both are empty."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return "certificate", f"its certificate is not accepted: {error.verify_message}"
    if not isinstance(error, ssl.SSLError) or isinstance(
        error, ssl.SSLEOFError | ssl.SSLZeroReturnError | ssl.SSLSyscallError
    ):
        return "", ""
    code = error.reason or ""
    if code == "PEER_DID_NOT_RETURN_A_CERTIFICATE":
        return "certificate", "it shows no certificate"
    if code == "WRONG_VERSION_NUMBER":
        return "format", "it speaks no TLS, and this node has tls.peers = true"
    if "_ALERT_" not in code:
        return "format", f"no TLS handshake is possible: {code.replace('_', ' ').lower() or error}"
    alert = code.partition("_ALERT_")[2].replace("_", " ").lower()
    if "certificate" in alert or alert == "unknown ca":
        return "by peer: certificate", f"it does not accept this node's certificate: {alert}"
    return "by peer: format", f"it ends the TLS handshake: {alert}"


def certificate_names(certificate: Any) -> set[str]:
    """The names in a certificate from `SSLObject.getpeercert`.  The common name counts only if
    there is no subjectAltName, because many authorities do not check the common name."""
    if not certificate:
        return set()
    if "subjectAltName" in certificate:
        return {value for kind, value in certificate["subjectAltName"] if kind == "DNS"}
    subject = (pair for part in certificate.get("subject", ()) for pair in part)
    return {value for key, value in subject if key == "commonName"}
