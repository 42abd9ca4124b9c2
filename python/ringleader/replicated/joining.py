"""Makes an empty directory that of a new member of a running cluster.

The member's certificate replaces the operator's invitation. The key of the invitation follows from
the token in the directory, so the same program continues a join that a crash has interrupted.
"""

from __future__ import annotations

import hashlib
import threading
import time
from pathlib import Path
from typing import Final

from ringleader.errors import RefusedError, SettingError, UnreachableError
from ringleader.replicated.settings import Settings
from ringleader.runtime.config.cluster import NodeConfig, Tls
from ringleader.runtime.membership import joining, standalone
from ringleader.runtime.membership.map import cluster_map
from ringleader.runtime.net import sockets

_AGAIN_S: Final = 0.2


def join(settings: Settings, directory: Path, tls: Tls, stop: threading.Event) -> None:
    """Join through the first other member that answers, and write the data directory.

    This blocks, and gives up after about `joining.TIMEOUT_S`, or when `stop` is set.

    Raises:
        RefusedError: the cluster refuses this member, or its certificate.
        UnreachableError: no member answers, or the cluster has no majority. Repeating is safe.
        SettingError: this machine cannot listen at the member's address.
    """
    own = settings.own
    ports = {kind: getattr(own, kind) for kind in ("port", "peer_port", "http_port")}
    _check_ports(own, ports)
    token_file = directory / joining.FILE_NAME
    may_have_joined = token_file.exists()
    key = hashlib.sha256(joining.INVITE_KEY + joining.stored_token(directory)).digest()
    service, place = settings.config.service, (own.dc or None, own.zone, own.weight)
    request = joining.InvitationRequest(service, own.name, key, settings.replaces, *place)
    others = [node for node in settings.config.nodes if node.name != own.name]
    end_s = time.monotonic() + joining.TIMEOUT_S
    while True:
        failures: list[Exception] = []
        for node in others:
            client = joining.JoinClient((node.host, node.peer_port), key, tls)
            try:
                client.request_invitation(request)
                may_have_joined = True
                accepted = client.apply(directory, own.host, ports)
            except (RefusedError, UnreachableError) as error:
                failures.append(error)
                continue
            map = cluster_map.decode(accepted.map)
            standalone.write_directory(
                directory, own.name, key, map, accepted.settings, tls, own.binding
            )
            return
        for failure in failures:
            if isinstance(failure, RefusedError):
                if not may_have_joined:
                    token_file.unlink()  # the directory counts as empty again
                raise RefusedError(f"{own.name} cannot join: {failure}{_hint(failure)}")
        if time.monotonic() > end_s or stop.wait(_AGAIN_S):
            raise UnreachableError(
                f"{own.name} cannot join: {'; '.join(str(each) for each in failures[:3])}. Check "
                "that the cluster runs, and that this is its secret. It is safe to try again"
            )


def _hint(error: RefusedError) -> str:
    """Return a remedy for a failure of the connection, as opposed to the cluster's own refusal."""
    return ". Check the address, and pass the cluster's secret= or tls=" if error.__cause__ else ""


def _check_ports(own: NodeConfig, ports: dict[str, int]) -> None:
    """Make sure that the member can listen, before the cluster begins to count on it."""
    for port in filter(None, map(own.listen_port, ports)):
        try:
            sockets.check_port(own.listen, port)
        except OSError as error:
            raise SettingError(
                f"{own.name} cannot listen on {own.listen} port {port}: {error.strerror}: change "
                "its address, or pass bind="
            ) from error
