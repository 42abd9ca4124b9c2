"""Backups of split shards, and the layout that tools get from a node."""

import time
from contextlib import closing, suppress
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace
from node.test_backup_file import FROZEN, config, quiet

from ringleader.cli.cluster.backup import writing
from ringleader.errors import FormatError, SettingError
from ringleader.node.backup.file import Backup
from ringleader.node.backup.gather import PendingSplits
from ringleader.node.backup.restore import restore
from ringleader.node.backup.salvage import KnownLayout, salvage
from ringleader.runtime.config import outline
from ringleader.runtime.config.outline import GroupOutline
from ringleader.runtime.config.slots import slot_of
from ringleader.services.store.machine import split_entries
from ringleader.services.store.machine.snapshots import StoreState
from ringleader.services.store.machine.store import Store
from ringleader.services.store.split_log import SplitLog
from ringleader.storage.directory import Directory
from ringleader.storage.wal import Wal

pytestmark = pytest.mark.ci

#: Three shards with these slots, and `KEYS`.  Each is a hash that expires at 2**50.
SPLIT = FROZEN.with_name("backup-2.bin")
ENDS = (0, 4096), (8192, 16384), (4096, 8192)
KEYS = [b"%d" % number for number in range(20)]


def keys(store: Store | None) -> set[bytes]:
    assert store is not None
    return set(store.read([b"KEYS", b"*"]))


def within(slots: range) -> set[bytes]:
    return {key for key in KEYS if slot_of(key) in slots}


def salvaged(folder: Path, names: str, **options: Any) -> Backup:
    (path := folder / "out").unlink(missing_ok=True)
    options = {"with_locks": True, "older": None, "allow_empty": False} | options
    with writing(path) as writer:
        writer.finish(salvage([folder / it for it in names], writer, quiet, **options), quiet)
    backup = Backup(path)
    for group, slots in backup.slots.items():
        (store := Store()).restore(backup.sources[group])
        assert keys(store) == within(slots)
        assert not store.generation
        for key in within(slots):
            assert (store.read([b"HGET", key, b"f"]), store.data.expiry(key)) == (key, 2**50)
    return backup


@pytest.fixture
def restored(tmp_path: Path) -> Path:
    token = int(time.time())
    for name in "ab":
        restore(Backup(SPLIT), config(3), name, tmp_path / name, token, quiet)
    return tmp_path


def test_a_restore_gives_each_key_to_its_new_shard(restored: Path) -> None:
    assert Backup(SPLIT).manifest.slots == ENDS
    assert not salvaged(restored, "ab").manifest.slots
    with pytest.raises(SettingError, match="no directory holds"):
        salvaged(restored, "a")
    salvaged(restored, "a", older=Backup(SPLIT))


def test_a_child_without_its_first_snapshot_is_no_empty_shard(restored: Path) -> None:
    born = dict(enumerate(outline.decode(outline.encode(config(3))).shards))
    places = born | {
        0: replace(born[0], slots=(0, 3000), generation=1),
        3: GroupOutline(("a#1",), (3000, born[0].slots[1]), 1),
    }
    with closing(Directory(restored / "a" / "log")) as disk:
        wal = Wal(disk, config(3).identity().log_identity("a", 0))
        wal.load()
        stopped: Any = SimpleNamespace(soon=lambda call: None)
        SplitLog(Store(), wal.group(3), stopped, "raft").finish(StoreState(), ["a#1"], pytest.fail)
        while not wal.group(3).idle:
            disk.wait()
    assert within(range(*places[3].slots))
    known = KnownLayout(2, b"key", places, {}, {})
    assert salvaged(restored, "ab", read_map=lambda _: known).parts[3].node == "(before a split)"


def test_only_the_members_of_the_newest_map_are_a_quorum(restored: Path) -> None:
    born = dict(enumerate(outline.decode(outline.encode(config(3))).shards))
    places = born | {
        0: replace(born[0], slots=(0, 3000), generation=1),
        1: replace(born[1], replicas=(f"{born[1].replicas[0]}#1",)),
        3: GroupOutline(("c#1",), (3000, born[0].slots[1]), 1),
    }

    def read_map(directory: Path) -> KnownLayout:
        members = dict.fromkeys(born, directory.name)
        if directory.name == "a":
            return KnownLayout(1, b"key", born, {}, members)
        return KnownLayout(2, b"key", places, {2: ["c#1"]}, members)

    assert salvaged(restored, "ab", read_map=read_map).manifest.doubtful == [1, 2, 3]


@pytest.mark.daily
def test_a_seed_is_salvaged_with_the_map_from_before_or_after_it() -> None:
    store, lower, upper = Store(), range(8192), range(8192, 16384)
    store.apply([(1, store.encode(1, [[b"SET", key, b""] for key in KEYS]))])
    store.apply([(2, split_entries.split_entry(store.keys, 0, lower, upper))])
    assert keys(PendingSplits(1).keys_of_shard(GroupOutline((), (0, 16384)).spec(0), store)) == set(
        KEYS
    )
    spare = PendingSplits(1)
    assert keys(spare.keys_of_shard(GroupOutline((), (0, 8192), 1).spec(0), store)) == within(lower)
    assert keys(spare.keys_from_parent(GroupOutline((), (8192, 16384), 1).spec(1))) == within(upper)


def test_a_damaged_layout_is_refused_or_usable() -> None:
    cluster, random = config(3), Random(1)
    data = outline.encode(cluster)
    assert outline.decode(data).apply_to(cluster).layout == cluster.layout
    for at in random.choices(range(len(data)), k=1500):
        with suppress(FormatError):
            damaged = data[:at] + bytes([random.choice(b'019-a",[]\xff')]) + data[at + 1 :]
            now = outline.decode(damaged).apply_to(cluster)
            assert len(now.layout.shard_of_slot) == 16384
            assert all(now.node(name) for it in now.layout.shards for name in it.replicas)
