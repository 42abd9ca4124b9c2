"""The TLS files that follow from a cluster's secret, on a disk that is full."""

import errno
from pathlib import Path

import pytest

from ringleader.runtime.config.cluster_secret import new_secret
from ringleader.runtime.peers.secret_files import tls_in, write_certificates
from ringleader.storage import durable


def test_a_full_disk_stops_a_node_only_if_its_files_are_outdated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, new, replace = new_secret(), new_secret(), durable.replace
    write_certificates(tmp_path, "a", [old])
    has_room_for: list[Path] = []

    def limited(path: Path, data: bytes) -> None:
        if path not in has_room_for:
            raise OSError(errno.ENOSPC, "No space left on device")
        replace(path, data)

    monkeypatch.setattr(durable, "replace", limited)
    write_certificates(tmp_path, "a", [old])
    for name, secrets in (("a", [old, new]), ("a", [new]), ("b", [old])):
        with pytest.raises(OSError, match="No space"):
            write_certificates(tmp_path, name, secrets)
    has_room_for.append(Path(tls_in(tmp_path).ca))
    with pytest.raises(OSError, match="No space"):
        write_certificates(tmp_path, "a", [new, old])
