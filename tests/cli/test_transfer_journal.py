"""The journal of a transfer keeps its published format, and a file of another kind is refused."""

import sqlite3
from contextlib import closing
from hashlib import blake2b
from pathlib import Path

import pytest

from ringleader.cli.transfer.job import Job
from ringleader.cli.transfer.journal import ABSENT, CHANGED, DELETED, Journal, journal_file
from ringleader.cli.transfer.redis_values import Group, Pending, SortedSet, Stream, fingerprint_of
from ringleader.cli.transfer.znode_copy import _fingerprint, _Znode
from ringleader.errors import RefusedError

RECORDED = Path(__file__).parents[1] / "vectors/journal-1.sql"
GROUP = Group((1, 0), {b"worker"}, {(1, 0): Pending(b"worker", 2, 50)})
VALUES = {
    b"string": fingerprint_of(b"text", 1_900_000_000_000),
    b"list": fingerprint_of([b"a", b"b"], -1),
    b"set": fingerprint_of({b"a", b"b"}, -1),
    b"hash": fingerprint_of({b"field": b"value"}, -1),
    b"zset": fingerprint_of(SortedSet({b"a": -0.0, b"b": 1.5}), -1),
    b"stream": fingerprint_of(Stream({(1, 0): [b"f", b"v"]}, (2, 5), {b"g": GROUP}, 2), -1),
    b"/znode": _fingerprint(_Znode(b"data", acl_version=1)),
}


def opened(path: Path):
    job = Job(True, False, False, print, print, 0, False, str(path))
    return journal_file(job)


def made(path: Path, script: str) -> Path:
    with closing(sqlite3.connect(path)) as file:
        file.executescript(script)
    return path


def write(path: Path) -> None:
    with opened(path) as file:
        journal = Journal(file, "0 1")
        journal.begin({}, VALUES)
        journal.confirm(VALUES)
        journal.begin({}, {b"begun": VALUES[b"list"]})


def contents(path: Path) -> list[object]:
    queries = "PRAGMA application_id", "PRAGMA user_version", "SELECT * FROM written"
    with closing(sqlite3.connect(path)) as file:
        return [file.execute(it).fetchall() for it in queries]


def test_the_recorded_journal_is_written_and_read(tmp_path: Path) -> None:
    recorded = made(tmp_path / "recorded", RECORDED.read_text("utf-8"))
    write(tmp_path / "new")
    assert contents(tmp_path / "new") == contents(recorded)
    with opened(recorded) as file:
        journal = Journal(file, "0 1")
        for name, value in VALUES.items():
            found = value, fingerprint_of(b"other", -1), ABSENT
            assert [journal.conflict(name, it) for it in found] == ["", CHANGED, DELETED]
        assert journal.unconfirmed() == [b"begun"]
        halves = (fingerprint_of([it], -1) for it in (b"a", b"b"))
        assert [journal.conflict(b"begun", it) for it in halves] == ["", CHANGED]


def test_fingerprints_follow_the_specification() -> None:
    for name, parts in {
        b"string": [b"string text"],
        b"list": [b"list 0 a", b"list 1 b"],
        b"set": [b"set a", b"set b"],
        b"hash": [b"hash 5 fieldvalue"],
        b"zset": [b"zset 0.0 a", b"zset 1.5 b"],
        b"/znode": [b"1 0 0 data"],
    }.items():
        hashes = b"".join(sorted(blake2b(it, digest_size=16).digest() for it in parts))
        assert VALUES[name][::2] == (blake2b(hashes, digest_size=16).digest(), hashes)


@pytest.mark.parametrize(
    ("change", "why"),
    [
        ("PRAGMA user_version = 2", "it has version 2, and this release knows version 1"),
        ("PRAGMA application_id = 0", "another program"),
        ("DROP TABLE written; PRAGMA application_id = 7", "another program"),
    ],
)
def test_another_format_is_refused_and_left_alone(tmp_path: Path, change: str, why: str) -> None:
    path = made(tmp_path / "journal", RECORDED.read_text("utf-8") + change)
    before = path.read_bytes(), path.stat().st_mtime_ns
    with pytest.raises(RefusedError, match=why), opened(path):
        pass
    assert (path.read_bytes(), path.stat().st_mtime_ns) == before


def test_a_damaged_row_is_refused(tmp_path: Path) -> None:
    script = RECORDED.read_text("utf-8") + "UPDATE written SET expiry = NULL"
    with pytest.raises(RefusedError, match="damaged"), opened(made(tmp_path / "j", script)) as file:
        Journal(file, "0 1").conflict(b"list", VALUES[b"list"])


def test_a_journal_in_a_missing_folder_is_refused(tmp_path: Path) -> None:
    with pytest.raises(RefusedError, match="cannot be created"), opened(tmp_path / "no/journal"):
        pass
