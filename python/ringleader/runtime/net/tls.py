"""The TLS contexts of a node's ports, from `[tls]` in the cluster file."""

from __future__ import annotations

import ssl
from typing import NamedTuple

from ringleader.errors import ClusterFileError
from ringleader.runtime.config.cluster import Tls
from ringleader.runtime.net.handshake import TlsContext


class TlsContexts(NamedTuple):
    """All contexts of a node; None: no TLS there."""

    clients: TlsContext | None
    locks: TlsContext | None
    peers: TlsContext | None
    dial: TlsContext | None

    @classmethod
    def of(cls, tls: Tls) -> TlsContexts:
        """Read the files.  Raises as `peer_port`."""
        return cls(client_port(tls), locks_port(tls), peer_port(tls), peer_dial(tls))

    def renew(self, newer: TlsContexts) -> None:
        """Use `newer` for new connections.  Open ones stay."""
        for context, successor in zip(self, newer, strict=True):
            if context is not None:
                context.successor = successor


def client_port(tls: Tls) -> TlsContext | None:
    """The context of the port for clients; None: no TLS.

    Raises:
        ClusterFileError: the certificate or its key cannot be used.
    """
    return any_port(tls) if tls.clients else None


def locks_port(tls: Tls) -> TlsContext | None:
    """As `client_port`, but a client may show a certificate of the cluster's authority."""
    context = client_port(tls)
    if context is not None and tls.ca:
        _trust(context, tls)
        context.verify_mode = ssl.CERT_OPTIONAL
    return context


def peer_port(tls: Tls) -> TlsContext | None:
    """The context of the port for other nodes, which must show a certificate; None: no TLS.

    Raises:
        ClusterFileError: the certificate, its key or the authority cannot be used.
    """
    if not tls.peers:
        return None
    context = any_port(tls)
    _trust(context, tls)
    context.verify_mode = ssl.CERT_REQUIRED
    return context


def peer_dial(tls: Tls) -> TlsContext | None:
    """The context of connections to other nodes; None: no TLS.

    Raises:
        ClusterFileError: as `peer_port`.
    """
    if not tls.peers:
        return None
    context = TlsContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.check_hostname = False  # `Peers` checks the node's name instead
    _own(context, tls)
    _trust(context, tls)
    return context


def any_port(tls: Tls) -> TlsContext:
    """The context of a port that shows the node's certificate, and asks clients for none.

    Raises:
        ClusterFileError: as `client_port`.
    """
    context = TlsContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    _own(context, tls)
    return context


def _own(context: ssl.SSLContext, tls: Tls) -> None:
    try:
        context.load_cert_chain(tls.cert, tls.key or None)
    except (OSError, ssl.SSLError) as error:
        raise ClusterFileError(
            f"tls: the certificate {tls.cert} with the key {tls.key} cannot be used: {error}"
        ) from error


def _trust(context: ssl.SSLContext, tls: Tls) -> None:
    try:
        context.load_verify_locations(tls.ca)
    except (OSError, ssl.SSLError) as error:
        raise ClusterFileError(f"tls: the authority {tls.ca} cannot be used: {error}") from error
