"""The level in force: what a directory says of it, when it may rise, and who refuses whom."""

import json
from pathlib import Path

import pytest

from ringleader.errors import IdentityError, StorageError
from ringleader.runtime.datadir import checksummed, identity
from ringleader.runtime.datadir.about import About
from ringleader.runtime.datadir.identity import Identity
from ringleader.runtime.datadir.level import (
    FIRST,
    NEWEST,
    OLDEST,
    Level,
    blockers,
    is_new_cluster,
)
from ringleader.storage.directory import Directory, locked

CLUSTER = Identity("orders", "raft", 1, (("a", "b", "c"),))
OLD, NEW = About(), About(FIRST, NEWEST, NEWEST)


def fields_of(directory: Path) -> dict[str, object]:
    found: dict[str, object] = json.loads((directory / "identity.json").read_text("utf-8"))
    return found


def change(directory: Path, **changes: object) -> None:
    fields = {**fields_of(directory), **changes}
    del fields["check"]
    checksummed.write(
        directory / "identity.json", {k: v for k, v in fields.items() if v is not None}
    )


def test_a_level_is_durable_and_never_goes_back(tmp_path: Path) -> None:
    CLUSTER.claim(tmp_path, "a")
    level = identity.level(tmp_path)
    assert (level.active, level.made_at) == (OLDEST, NEWEST)
    identity.record_log(tmp_path, 3)
    assert level.raise_to(OLDEST + 1)
    assert not level.raise_to(OLDEST + 1)
    assert not level.raise_to(OLDEST)
    assert level.active == identity.level(tmp_path).active == OLDEST + 1
    assert identity.log_incarnation(tmp_path) == 3


def test_a_lower_level_is_raised_unless_its_release_still_runs(tmp_path: Path) -> None:
    CLUSTER.claim(tmp_path, "a")
    change(tmp_path, format=2, level=OLDEST - 1)
    with Directory(tmp_path / "log", segment_bytes=0), pytest.raises(StorageError):
        identity.raise_to_oldest(tmp_path, locked)
    assert fields_of(tmp_path)["level"] == OLDEST - 1
    identity.raise_to_oldest(tmp_path, locked)
    assert fields_of(tmp_path)["level"] == OLDEST
    CLUSTER.claim(tmp_path, "a")
    with pytest.raises(IdentityError, match="the node was 'a', now it is 'b'"):
        CLUSTER.claim(tmp_path, "b")


def test_a_directory_of_the_first_release(tmp_path: Path) -> None:
    CLUSTER.claim(tmp_path, "a")
    assert not identity.level(tmp_path).is_old
    change(tmp_path, made_at=None)
    assert identity.level(tmp_path).made_at == FIRST
    assert identity.level(tmp_path).is_old


def test_data_of_a_later_release_are_refused(tmp_path: Path) -> None:
    CLUSTER.claim(tmp_path, "a")
    change(tmp_path, format=2, level=NEWEST + 1)
    with pytest.raises(IdentityError, match=f"level {NEWEST + 1}, .* up to {NEWEST}: install a"):
        CLUSTER.claim(tmp_path, "a")
    change(tmp_path, format=3)
    with pytest.raises(IdentityError, match="format 3"):
        CLUSTER.claim(tmp_path, "a")


def test_what_cannot_be_recorded_is_not_active() -> None:
    def fail(to: int) -> None:
        raise OSError("full")

    level = Level(save=fail)
    with pytest.raises(OSError, match="full"):
        level.raise_to(OLDEST + 1)
    assert level.active == OLDEST


def test_a_level_needs_every_node() -> None:
    assert blockers(2, {"b": NEW, "c": NEW}) == []
    assert blockers(2, {}) == []
    assert blockers(2, {"b": None, "c": OLD}) == [
        "b is not connected",
        "c knows levels up to 1: upgrade it",
    ]
    assert blockers(NEWEST + 1, {}) == [f"this node knows levels up to {NEWEST}: upgrade it"]


def test_what_began_before_there_were_levels_is_no_new_cluster() -> None:
    """Also when all nodes are upgraded, or one of them has a new disk."""
    upgraded = About(FIRST, NEWEST)
    own = Level(made_at=NEWEST)
    assert is_new_cluster(own, {})
    assert is_new_cluster(own, {"b": NEW, "c": None})
    assert is_new_cluster(own, {"b": NEW, "c": About(FIRST, NEWEST, refetched=True)})
    assert not is_new_cluster(own, {"b": NEW, "c": About(FIRST, NEWEST, old=True, refetched=True)})
    assert not is_new_cluster(Level(is_old=True), {"b": NEW})
    assert not is_new_cluster(own, {"b": NEW, "c": upgraded})
    assert not is_new_cluster(own, {"b": OLD, "c": None})
