"""The commands of a released level never change, and a replica stops at one that it lacks."""

import json
from pathlib import Path

import pytest

from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.datadir.level import NEWEST, OLDEST
from ringleader.services.store.machine.commands import KNOWN
from ringleader.services.store.machine.internal import exec_args
from ringleader.services.store.machine.scripts import done_args
from ringleader.services.store.machine.store import Store, UnknownCommandError, encode_batch

#: The commands that each release has added to its own table, by its level.
ADDED = json.loads((Path(__file__).parents[3] / "vectors/commands.json").read_text("utf-8"))
UNKNOWN = [b"APPEND2", b"k", b"v"]


def test_the_oldest_level_has_exactly_the_commands_of_the_releases() -> None:
    released = {name for names in ADDED.values() for name in names.split()}
    allowed = {it.name.decode() for it in KNOWN.values() if it.level <= OLDEST}
    assert not allowed - released, "a new command needs a level that is not released yet"
    assert not released - allowed, "released logs have these commands"


def test_only_the_newest_level_is_open() -> None:
    assert max(map(int, ADDED)) >= NEWEST - 1, "add the last release to vectors/commands.json"
    assert all(it.level <= NEWEST for it in KNOWN.values())


@pytest.mark.parametrize("answering", [True, False])
@pytest.mark.parametrize(
    "command",
    [UNKNOWN, UNKNOWN * 20, exec_args([], [UNKNOWN]), done_args([UNKNOWN], 1)],
    ids=["alone", "long", "transaction", "script"],
)
def test_an_unknown_command_stops_the_replica(command: list[bytes], answering: bool) -> None:
    store, entry = Store(), encode_batch(1, [command])
    store.answering = answering
    with pytest.raises(UnknownCommandError, match="APPEND2"):
        store.apply([(1, entry)])
    with pytest.raises(UnknownCommandError, match="install the release"):
        finish(store.applying(2, entry))
