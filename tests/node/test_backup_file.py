"""The backup file, what a restore refuses, and what is salvaged from logs that differ."""

import time
from pathlib import Path
from typing import Any

import pytest

from ringleader.cli.cluster.backup import writing
from ringleader.consensus.driver import Recovered
from ringleader.consensus.log import Log
from ringleader.consensus.ready import BytesSource, HardState
from ringleader.errors import FormatError, IdentityError, OutputExists, SettingError
from ringleader.limits import CELL_GROUP
from ringleader.node.backup.file import Backup
from ringleader.node.backup.restore import cell_without_sessions, restore
from ringleader.node.backup.salvage import replay, salvage
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.parse import parse_config
from ringleader.services.locks.machine import CellStateMachine
from ringleader.services.store.machine.store import Store

#: Two shards with one key each, and a cell.
FROZEN = Path(__file__).parent.parent / "vectors" / "backup-1.bin"


def quiet(*_: object) -> None:
    pass


def config(shards: int = 2) -> ClusterConfig:
    nodes = [{"name": name, "dc": "eu", "host": f"{name}.example"} for name in "ab"]
    return parse_config({"name": "test", "shards": shards, "replicas": 1, "nodes": nodes})


def test_version_1_opens() -> None:
    backup, store = Backup(FROZEN), Store()
    backup.verify(quiet)
    store.restore(backup.sources[0])
    assert store.read([b"GET", b"b"]) == b"value"


@pytest.mark.ci
def test_every_changed_byte_and_every_cut_is_found(tmp_path: Path) -> None:
    data = FROZEN.read_bytes()
    for at, byte in enumerate(data):
        for rest in (b"", data[at + 1 :], bytes([byte ^ 1 << at % 8]) + data[at + 1 :]):
            (path := tmp_path / "damaged").write_bytes(data[:at] + rest)
            with pytest.raises(FormatError):
                Backup(path).verify(quiet)
            path.unlink()


def test_a_file_is_private_and_whole_or_absent(tmp_path: Path) -> None:
    def write(data: bytes, count: int = 0) -> None:
        with writing(tmp_path / "b") as writer:
            writer.add(b"of a replica that failed" * 100)
            writer.begin()
            writer.add(data)
            writer.end(0, "a", 1, count)
            writer.finish("test", quiet)

    for data, count in ((b"no snapshot", 0), (Store().snapshot(), 1)):
        with pytest.raises(FormatError, match="shard 0"):
            write(data, count)
        assert not any(tmp_path.iterdir())
    (tmp_path / ".b.0123abcd.partial").write_text("of a run that was killed", encoding="utf-8")
    write(Store().snapshot())
    with pytest.raises(OutputExists):
        write(Store().snapshot())
    assert [each.stat().st_mode & 0o777 for each in tmp_path.iterdir()] == [0o600]


def test_a_restore_that_fails_leaves_nothing(tmp_path: Path) -> None:
    def interrupt(step: str, *_: int) -> None:
        if step == "restoring":
            raise KeyboardInterrupt

    backup, now = Backup(FROZEN), int(time.time())
    for shards, token in ((4, now), (2, now + 3600), (2, now - 90_000), (2, 10**400)):
        with pytest.raises(SettingError):
            restore(backup, config(shards), "a", tmp_path, token, quiet)
    with pytest.raises(KeyboardInterrupt):
        restore(backup, config(), "a", tmp_path, now, interrupt)
    assert not any(tmp_path.iterdir())
    (tmp_path / "identity.json").write_text("mine", encoding="utf-8")
    with pytest.raises(OutputExists):
        restore(backup, config(), "a", tmp_path, now, quiet)
    assert (tmp_path / "identity.json").read_text("utf-8") == "mine"


def test_fencing_tokens_rise_from_restore_to_restore() -> None:
    saved, now = Backup(FROZEN).sources[CELL_GROUP], int(time.time())
    zxids = []
    for seconds, source in enumerate((saved, saved, None)):
        (machine := CellStateMachine()).restore(
            BytesSource(cell_without_sessions(source, now + seconds))
        )
        zxids.append(machine.tree.zxid - seconds * 10**6)  # less the writes in between
    assert zxids == sorted(zxids)
    with pytest.raises(SettingError, match="last restore"):
        cell_without_sessions(BytesSource(machine.snapshot()), now)


@pytest.mark.ci
def test_a_shard_without_survivors_is_never_dropped_silently(tmp_path: Path) -> None:
    def counts(file: str, names: str, **options: Any) -> list[int]:
        options = {"with_locks": True, "older": None, "allow_empty": False} | options
        with writing(tmp_path / file) as writer:
            cluster = salvage([tmp_path / name for name in names], writer, quiet, **options)
            writer.finish(cluster, quiet)
        manifest = Backup(tmp_path / file).manifest
        assert len(manifest.doubtful) == 1
        return sorted(part.count for part in manifest.parts)

    for token, name in enumerate("ab", int(time.time())):
        restore(Backup(FROZEN), config(), name, tmp_path / name, token, quiet)
    with pytest.raises(IdentityError, match="not two nodes of one cluster"):
        counts("mixed", "ab")
    with pytest.raises(SettingError, match=r"no directory holds shard \d \(b\)"):
        counts("lacking", "a")
    assert counts("empty", "a", allow_empty=True) == [0, 1]
    assert counts("filled", "a", older=Backup(FROZEN)) == [1, 1]


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["log", "snapshot"])
def test_an_unusable_directory_is_named(tmp_path: Path, kind: str) -> None:
    restore(Backup(FROZEN), config(), "a", tmp_path / "mine", int(time.time()), quiet)
    file = min((tmp_path / "mine" / "log").glob(f"*.{kind}"))
    data = bytearray(file.read_bytes())
    data[20] ^= 1
    file.write_bytes(data)
    for name, words in (("mine", "mine: .*Leave out"), (".", "is data_dir/NAME")):
        refused = pytest.raises((FormatError, IdentityError), match=words)
        with refused, writing(tmp_path / "b") as writer:
            salvage([tmp_path / name], writer, quiet, with_locks=True, older=None, allow_empty=True)


def log_of(entries: str, after: int = 0) -> Log:
    """Each word is a term, and a letter to append."""
    log = Log(after, min(1, after))
    for word in entries.split():
        log.append(int(word[0]), [Store().encode(1, [[b"APPEND", b"k", word[1:].encode()]])])
    return log


@pytest.mark.parametrize(("consensus", "wanted"), [("raft", b"aB"), ("paxos", b"aBcD")])
def test_survivors_give_what_a_new_leader_would_choose(consensus: str, wanted: bytes) -> None:
    aside = [log_of("2D", 3).block(4, 5), log_of("2F", 5).block(6, 7)]
    replicas = [
        Recovered(HardState(1, None, 1), log_of("1a 1b 1c 1d")),
        Recovered(HardState(2), log_of("1a 2B"), aside=aside),
    ]
    for order in (replicas, replicas[::-1]):
        assert replay(store := Store(), order, consensus) == len(wanted)
        assert store.read([b"GET", b"k"]) == wanted
