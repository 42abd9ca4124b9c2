"""A node gives up an intact log only if that has filled its disk, and its data fits there."""

from __future__ import annotations

import asyncio
import errno
import os
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import msgspec
import pytest

from ringleader.errors import StorageError, UnreachableError
from ringleader.runtime.host import SYSTEM
from ringleader.runtime.lifecycle import full_disk
from ringleader.runtime.membership.report import ClusterNodeStatus, ClusterStatus
from ringleader.storage import durable

MIB = 2**20


def status(mib: int, coordinator: str = "b", risks: tuple = (), unchecked: tuple = ()) -> bytes:
    """Return the status of a cluster in which the node `a` last had far more data."""
    sizes = {"a": 900 * MIB, "b": mib * MIB, "c": MIB}
    nodes = [ClusterNodeStatus(n, "", "", 1, "up", 1, 1, 0, it, "", 10) for n, it in sizes.items()]
    nodes[0] = msgspec.structs.replace(nodes[0], stop_risks=risks)
    whole = ClusterStatus(coordinator=coordinator, nodes=tuple(nodes), unchecked=unchecked)
    return msgspec.msgpack.encode(whole)


@pytest.mark.parametrize(
    ("log_mib", "replicas", "replies", "advice"),
    [
        (990, "abc", [status(100)], None),
        (990, "abc", [UnreachableError("down"), status(100)], None),
        (400, "abc", [], "other files take much of its disk"),
        (990, "a", [], "too few other copies: enlarge the disk"),
        (990, "ab", [status(100)], "too few other copies: enlarge the disk"),
        (990, "abc", [status(100, risks=("the replica on c is behind",))], full_disk.OTHERS_UNFIT),
        (990, "abc", [status(100, unchecked=("c",))], full_disk.OTHERS_UNFIT),
        (990, "abc", [status(500)], "needs 1136 MiB with the reserve, but has 1000 MiB"),
        (990, "abc", [status(100, coordinator=""), b"?"], full_disk.OTHERS_UNFIT),
    ],
    ids=[
        "fits",
        "one answers",
        "other files",
        "only replica",
        "two replicas",
        "a replica lags",
        "an old release hides lag",
        "too large",
        "no coordinator",
    ],
)
def test_what_keeps_a_node_from_deleting_its_log(monkeypatch, log_mib, replicas, replies, advice):
    config = SimpleNamespace(
        epoch=1,
        groups_of=lambda name: [SimpleNamespace(is_open=True, replicas=replicas)],
        node=lambda name: SimpleNamespace(host=name, peer_port=1),
    )
    host = SimpleNamespace(log_usage=lambda path: (log_mib * MIB, 10 * MIB, 1000 * MIB))
    monkeypatch.setattr(full_disk.admin, "ask_node", AsyncMock(side_effect=replies))
    monkeypatch.setattr(full_disk, "_LAG_SHOWN_S", 0)
    why = asyncio.run(full_disk.obstacle(config, "a", Path("data"), host))
    assert advice in why if advice else why is None


def test_a_log_is_deleted_whole_and_never_while_it_is_in_use(tmp_path):
    (log := tmp_path / "log").mkdir()
    (log / "1.log").write_bytes(b"x" * 100)
    assert SYSTEM.log_usage(log)[0] == 100
    with SYSTEM.lock_log(log), pytest.raises(StorageError):
        full_disk.delete_log(tmp_path, SYSTEM)
    assert (log / "1.log").exists()
    full_disk.delete_log(tmp_path, SYSTEM)
    assert not [*tmp_path.iterdir()]


@pytest.mark.skipif(not hasattr(os, "O_DIRECTORY"), reason="directories cannot be synced")
def test_the_failed_sync_of_a_directory_names_it(tmp_path, monkeypatch):
    def fail(fd):
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(durable.descriptors, "sync", fail)
    with pytest.raises(OSError, match="Input/output error") as raised:
        durable.sync_names(tmp_path)
    assert raised.value.filename == str(tmp_path)
