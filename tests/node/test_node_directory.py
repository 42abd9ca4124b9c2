"""A node and its directory: what it may begin with, and that no interruption makes it a voter that
has forgotten what it promised."""

import asyncio
import contextlib
import errno
import json
import os
import re
import shutil
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from ringleader.consensus.ready import HardState, Ready
from ringleader.errors import IdentityError, LogDamagedError, SettingError, StorageError
from ringleader.node.node import Node, replicated_services
from ringleader.runtime import refetch_check
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.datadir import checksummed, identity
from ringleader.runtime.datadir.about import About
from ringleader.runtime.datadir.level import NEWEST
from ringleader.runtime.datadir.refetch import Refetch
from ringleader.runtime.lifecycle.refetch_wait import RefetchWaiter
from ringleader.runtime.membership.map import bootstrap
from ringleader.runtime.membership.map.cluster_map import MAP_GROUP
from ringleader.runtime.routing.claims import encode_claims
from ringleader.storage import layout
from ringleader.storage.directory import Directory, failure

TERM = 7


@pytest.fixture(autouse=True)
def small_files(monkeypatch: pytest.MonkeyPatch) -> None:
    """Segments that are made in no time."""
    small = partial(Directory, segment_bytes=2**16)
    monkeypatch.setattr("ringleader.storage.directory.Directory", small)


class Quiet:
    """A logger."""

    def __getattr__(self, name: str) -> Callable[..., None]:
        return lambda *args, **fields: None


def config(nodes: int = 3, consensus: str = "raft") -> ClusterConfig:
    return parse_config(
        {
            "name": "orchard",
            "shards": 2,
            "replicas": nodes,
            "consensus": consensus,
            "nodes": [
                {"name": f"n{number}", "host": "127.0.0.1", "port": 39_000 + number}
                for number in range(1, nodes + 1)
            ],
        }
    )


class Boot:
    """One start of node n1, without a network: what it would be, or why it refuses."""

    def __init__(self, directory: Path, *, refetch: bool = False, nodes: int = 3) -> None:
        self.directory = directory
        self.refetch = refetch
        self.nodes = nodes
        #: Of each shard that it votes in at once: its voters, and its term.
        self.shards: dict[int, tuple[set[str], int]] = {}
        #: The shards that it must fetch.
        self.lost: list[int] = []
        self.waiting: str | None = None

    def run(self, then: Callable[[Node], None] = lambda _: None) -> Boot:
        async def begin() -> None:
            node = Node(
                config(self.nodes),
                "n1",
                self.directory,
                Quiet(),  # type: ignore[arg-type]
                refetch=self.refetch,
            )
            try:
                for shard in node.shards:
                    voters = {str(name) for name in shard.core.membership.voters}
                    self.shards[shard.number] = (voters, shard.core.term)
                self.lost = sorted(node.admission.refetch.shards - {MAP_GROUP})
                self.waiting = node.waiting
                then(node)
            finally:
                node.disk.close()

        asyncio.run(begin())
        return self

    @property
    def forgot(self) -> bool:
        """Whether it is the voter that it was, without what it promised."""
        return any(voters and term < TERM for voters, term in self.shards.values())


def promise(node: Node) -> None:
    """Have all shards vote in a term."""
    done: list[Ready] = []
    for number in range(2):
        ready = Ready(1)
        ready.hard_state = HardState(TERM, "n2", 0)
        node.wal.group(number).write(ready, done.append)
    node.wal.flush()
    while len(done) < 2:
        node.disk.wait(1)


@pytest.fixture
def used(tmp_path: Path) -> Path:
    """A directory of a node that has promised something."""
    return promised(tmp_path / "n1")


def promised(directory: Path, nodes: int = 3) -> Path:
    """Let a directory of the first level promise something. Its replicas need no map to start."""
    config(nodes).check_identity(directory, "n1")
    identity.update(directory, {"made_at": None, identity.STATE: None})
    Boot(directory, nodes=nodes).run(promise)
    return directory


def segments(directory: Path) -> list[Path]:
    return sorted((directory / "log").glob("*.log"))


# --- a log that is gone -----------------------------------------------------------------------


def lose_directory(log: Path) -> None:
    shutil.rmtree(log)


def lose_files(log: Path) -> None:
    for path in log.glob("*.log"):
        path.unlink()


def zero(log: Path) -> None:
    for path in log.glob("*.log"):
        path.write_bytes(bytes(path.stat().st_size))


@pytest.mark.parametrize("lose", [lose_directory, lose_files, zero])
def test_a_log_that_is_gone_is_not_a_new_one(used: Path, lose: Callable[[Path], None]) -> None:
    assert Boot(used).run().shards[0] == ({"n1", "n2", "n3"}, TERM)
    lose(used / "log")
    for _ in range(2):
        boot = Boot(used).run()
        assert (boot.shards, boot.lost) == ({}, [])
        assert re.match(r"its log cannot be trusted: .*n1/log: .*fetches all data", boot.waiting)
    again = Boot(used, refetch=True).run()
    assert again.shards == {}
    assert again.lost == [0, 1]


def test_a_node_that_has_the_only_copy_refuses_to_start_without_its_log(tmp_path: Path) -> None:
    promised(tmp_path, nodes=1)
    lose_files(tmp_path / "log")
    with pytest.raises(LogDamagedError, match="from a backup"):
        Boot(tmp_path, nodes=1).run()


def test_only_the_last_log_is_kept_unless_its_refetch_is_unfinished(used: Path) -> None:
    def finish(node: Node) -> None:
        for number in (0, 1, MAP_GROUP):
            node.admission.on_rebuilt(number)

    Boot(used, refetch=True).run()
    Boot(used, refetch=True).run(finish)
    assert len([*used.glob("log.replaced-*")]) == 2
    Boot(used, refetch=True).run()
    assert len([*used.glob("log.replaced-*")]) == 1


@pytest.mark.ci
def test_a_retired_log_stays_retired_until_it_is_fetched_again(used: Path) -> None:
    def retire(node: Node) -> None:
        node.admission.retire("it is too old")
        assert node.admission.restart.is_set()
        assert all(shard.driver.failed for shard in node.shards)

    Boot(used).run(retire)
    for _ in range(2):
        boot = Boot(used).run()
        assert boot.shards == {}
        assert "it is too old" in boot.waiting
    Boot(used, refetch=True).run()
    assert Boot(used).run().lost == [0, 1]


def test_a_first_start_that_ended_early_is_begun_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing was promised before the log was on record."""

    def dies(directory: Path, incarnation: int) -> None:
        raise KeyboardInterrupt

    directory = tmp_path / "n1"
    with monkeypatch.context() as patch:
        patch.setattr(identity, "record_log", dies)
        with pytest.raises(KeyboardInterrupt):
            Boot(directory).run()
    zero(directory / "log")
    promised(directory)
    assert identity.log_incarnation(directory) == 0
    assert Boot(directory).run().shards[1][1] == TERM


def test_what_cannot_be_put_on_record_is_not_begun(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    real = checksummed.write

    def full(path: Path, fields: dict[str, Any]) -> None:
        if "log" in fields:
            raise OSError(errno.ENOSPC, "No space left on device")
        real(path, fields)

    monkeypatch.setattr(checksummed, "write", full)
    with pytest.raises(OSError, match="No space left"):
        Boot(tmp_path / "n1").run(promise)


def test_the_log_of_another_layout_is_refused(used: Path) -> None:
    """Also where its identity was made again around it."""
    (used / "identity.json").unlink()
    kept = used.with_name("kept")
    used.rename(kept)
    config(consensus="paxos").check_identity(used, "n1")
    (kept / "log").rename(used / "log")

    async def begin() -> None:
        Node(config(consensus="paxos"), "n1", used, Quiet())  # type: ignore[arg-type]

    with pytest.raises(StorageError, match=r"belongs to .*raft, 2 shards") as raised:
        asyncio.run(begin())
    assert not isinstance(raised.value, LogDamagedError)


# --- what is advised --------------------------------------------------------------------------


def test_a_full_disk_is_no_reason_to_give_a_log_up(
    used: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Full(Directory):
        def settle(self) -> None:
            error = OSError(errno.ENOSPC, "No space left on device")
            raise failure(self.path / "x.log", "it cannot be made durable", error)

    monkeypatch.setattr("ringleader.storage.directory.Directory", Full)
    with pytest.raises(StorageError, match="free some space") as raised:
        Boot(used).run()
    assert "refetch" not in str(raised.value)


def test_a_newer_log_is_no_reason_to_give_it_up(
    used: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(layout, "FORMAT_VERSION", layout.VERSION_SHARED - 1)
    with pytest.raises(StorageError, match=r"n1/log: .*upgrade it") as raised:
        Boot(used).run()
    assert "refetch" not in str(raised.value)


def test_with_nobody_to_fetch_from_a_backup_is_advised(tmp_path: Path) -> None:
    directory = tmp_path / "n1"
    Boot(directory, nodes=1).run()
    zero(directory / "log")
    with pytest.raises(LogDamagedError, match="from a backup") as raised:
        Boot(directory, nodes=1).run()
    assert "--refetch" not in str(raised.value)
    before = {path.name for path in directory.iterdir()}
    with pytest.raises(SettingError, match="from a backup"):
        Boot(directory, nodes=1, refetch=True).run()
    assert {path.name for path in directory.iterdir()} == before


# --- refetching -------------------------------------------------------------------------------


class Killed(BaseException):
    """The process ends here."""


def killed_at(monkeypatch: pytest.MonkeyPatch, step: int, is_before: bool) -> None:
    """The process is killed before or after its so many'th change in the node's directory."""
    count = 0

    def killing(real: Callable[..., Any]) -> Callable[..., Any]:
        def change(*args: Any) -> Any:
            nonlocal count
            if args[0].name not in ("log", "refetch.json", "identity.json"):
                return real(*args)
            count += 1
            if count == step and is_before:
                raise Killed
            result = real(*args)
            if count == step:
                raise Killed
            return result

        return change

    monkeypatch.setattr(checksummed, "write", killing(checksummed.write))
    monkeypatch.setattr(os, "rename", killing(os.rename))


@pytest.mark.ci
@pytest.mark.parametrize("is_before", [True, False], ids=["before", "after"])
@pytest.mark.parametrize("step", range(1, 5))
def test_a_node_that_is_killed_while_it_begins_a_refetch_forgets_nothing(
    used: Path, monkeypatch: pytest.MonkeyPatch, step: int, is_before: bool
) -> None:
    with monkeypatch.context() as patch:
        killed_at(patch, step, is_before)
        with pytest.raises(Killed):
            Boot(used, refetch=True).run()
    # It is started again without the option, as by systemd.
    again = Boot(used).run()
    assert not again.forgot
    if not again.shards:
        assert again.lost == [0, 1]
        (kept,) = used.glob("log.replaced-*")
        assert list(kept.glob("*.log"))
    # And once more with it: a log of its own each time.
    last = Boot(used, refetch=True).run()
    assert last.lost == [0, 1]
    assert last.shards == {}


@pytest.mark.ci
@pytest.mark.parametrize("is_before", [True, False], ids=["before", "after"])
@pytest.mark.parametrize("step", range(1, 7))
def test_a_node_whose_disk_is_gone_is_killed_while_it_begins_a_refetch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: int, is_before: bool
) -> None:
    with monkeypatch.context() as patch, contextlib.suppress(Killed):
        killed_at(patch, step, is_before)
        Boot(tmp_path / "n1", refetch=True).run()
    again = Boot(tmp_path / "n1").run()
    assert again.shards == {}, "it votes in none before it was removed, or others vouched for it"
    last = Boot(tmp_path / "n1", refetch=True).run()
    assert last.lost == [0, 1]
    assert last.shards == {}


def test_names_of_logs_that_were_put_aside_differ(
    used: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(time, "gmtime", lambda *_: time.struct_time((2026,) + (1,) * 8))
    for _ in range(3):
        Boot(used, refetch=True).run()
    names = sorted(path.name for path in used.glob("log.replaced-*"))
    assert names == [f"log.replaced-20260101T010101Z{end}" for end in ("", "-2", "-3")]
    assert Refetch(used).incarnation == 3


def test_a_node_that_fetches_says_whom_it_waits_for(used: Path) -> None:
    def look(node: Node) -> None:
        assert "of shard 0, 1 (down or without data: n2, n3)" in str(node.waiting)

    Boot(used, refetch=True).run(look)


@pytest.mark.parametrize(("nodes", "needed"), [(2, 1), (3, 2), (4, 3), (5, 3)])
def test_how_many_others_a_refetch_needs(nodes: int, needed: int) -> None:
    groups, up = config(nodes).groups_of("n1"), [f"n{2 + each}" for each in range(needed)]
    assert not refetch_check.groups_without_quorum("n1", groups, up.__contains__)
    assert "n2" in refetch_check.groups_without_quorum("n1", groups, up[1:].__contains__)[0]


def test_a_log_is_kept_until_every_shard_has_a_leader(used: Path, tmp_path: Path) -> None:
    async def begins(directory: Path) -> list[bool]:
        waiter = RefetchWaiter(config(), "n1", directory, replicated_services())
        waiter.peers.has_data = lambda peer_name: True  # type: ignore[method-assign]
        found = []
        for claims in ([], [(0, TERM)], [(0, TERM), (1, TERM)]):
            waiter._on_data("n2", encode_claims(claims))
            found.append(waiter.waiting is None)
        return found

    assert asyncio.run(begins(used)) == [False, False, True]
    assert asyncio.run(begins(tmp_path / "empty")) == [False, True, True]


def test_a_log_is_kept_while_the_other_stops_or_has_failed(tmp_path: Path) -> None:
    async def look() -> None:
        waiter = RefetchWaiter(config(2), "n1", tmp_path / "n1", replicated_services())
        waiter.has_log, peers = True, waiter.peers
        peers.has_data = lambda peer_name: True  # type: ignore[method-assign]
        assert waiter.waiting is None
        peers._peer("n2").is_draining = True
        assert "n2" in str(waiter.waiting)
        peers._peer("n2").is_draining = False
        peers.abouts = lambda: {"n2": About(no_room=True)}  # type: ignore[method-assign]
        assert "full or failed: n2" in str(waiter.waiting)

    asyncio.run(look())


@pytest.mark.parametrize(
    ("nodes", "trouble", "words"),
    [
        (2, "full", "(disk full or failed: n2, so free up space there"),
        (3, "full", "the cluster map (disk full or failed: n2, so free up space there"),
        (3, "stopping", "(down or without data: n2)"),
        (3, "leaderless", "shard 0, 1 (they have no leader)"),
    ],
)
def test_a_damaged_node_restarts_only_if_it_can_then_refetch(
    tmp_path: Path, nodes: int, trouble: str, words: str
) -> None:
    def look(node: Node) -> None:
        admission, peers, troubles = node.admission, node.peers, {trouble}
        map = bootstrap.completed(
            bootstrap.initial_map(config(nodes)), {"n1": admission.disks.id}, b"key", NEWEST
        )
        admission.use(map, node.config)
        admission.saved_epoch, admission.disks.damage = 1, "its log is damaged"
        (tmp_path / "n1/log/0.log").touch()
        peers.has_data = peers.connected = lambda name: True
        peers.draining = lambda name: name == "n2" and "stopping" in troubles
        peers.abouts = lambda: {"n2": About(no_room="full" in troubles)}
        claims = [(0, TERM), (1, TERM)]
        node.router.leaders.learn_claims("n2", [] if trouble == "leaderless" else claims)
        admission._refetch_if_lost()
        assert not admission.restart.is_set()
        assert words in str(node.waiting)
        troubles.clear()
        node.router.leaders.learn_claims("n2", claims)
        admission._refetch_if_lost()
        assert admission.must_refetch

    Boot(tmp_path / "n1", nodes=nodes).run(look)


def test_a_waiting_node_has_the_metrics_of_its_services(tmp_path: Path) -> None:
    async def page() -> bytes:
        node = {"name": "n1", "host": "127.0.0.1"}
        locked = parse_config(
            {"name": "orchard", "shards": 1, "replicas": 1, "nodes": [node], "locks": {}}
        )
        return RefetchWaiter(locked, "n1", tmp_path / "n1", replicated_services()).metrics.page()

    assert b"\nringleader_locks_ready 0" in asyncio.run(page())


def test_no_way_back_is_promised_once_the_log_is_gone(used: Path) -> None:
    async def waiting() -> str:
        return str(RefetchWaiter(config(), "n1", used, replicated_services()).waiting)

    assert "To go back" in asyncio.run(waiting())
    Boot(used, refetch=True).run(lambda node: None)
    assert "unfinished" in asyncio.run(waiting())


def test_shards_that_are_back_stay_back(used: Path) -> None:
    def joined(node: Node) -> None:
        node.admission.on_rebuilt(0)

    Boot(used, refetch=True).run(joined)
    later = Boot(used).run()
    assert later.lost == [1]
    lose_files(used / "log")
    damaged = Boot(used).run()
    assert (damaged.shards, damaged.lost) == ({}, [1])
    assert "its log cannot be trusted" in damaged.waiting


@pytest.mark.ci('{"incarnation": 5, "shards": []}')
@pytest.mark.parametrize("content", [b"", b"{}", b"[]", b'{"incarnation": 5, "shards": []}'])
def test_a_damaged_record_is_made_again_as_advised(used: Path, content: bytes) -> None:
    Boot(used, refetch=True).run()
    path = used / "refetch.json"
    path.write_bytes(content)
    with pytest.raises(IdentityError, match=r"refetch\.json: damaged; start .*--refetch"):
        Boot(used).run()
    assert Boot(used, refetch=True).run().lost == [0, 1]
    assert Refetch(used).incarnation == 2, "no two refetches share one"


def test_a_record_of_the_past_is_refused(used: Path) -> None:
    Boot(used, refetch=True).run()
    path = used / "refetch.json"
    older = path.read_bytes()
    Boot(used, refetch=True).run()
    path.write_bytes(older)
    with pytest.raises(IdentityError, match="older than the log"):
        Boot(used).run()
    path.unlink()
    with pytest.raises(IdentityError, match="missing"):
        Boot(used).run()
    Boot(used, refetch=True).run()
    assert Refetch(used).incarnation == 3
    fields = json.loads(path.read_text("utf-8"))
    del fields["check"]
    checksummed.write(path, {**fields, "format": 2})
    for refetch in (False, True):
        with pytest.raises(IdentityError, match="has format 2"):
            Boot(used, refetch=refetch).run()


def test_nothing_is_written_before_it_is_clear_that_nobody_uses_the_log(used: Path) -> None:
    before = sorted(path.name for path in used.iterdir())
    with (
        Directory(used / "log", segment_bytes=0),
        pytest.raises(StorageError, match="another process"),
    ):
        Boot(used, refetch=True).run()
    assert sorted(path.name for path in used.iterdir()) == before
    # And the disk that may be the reason for it all is not written to.
    spare = used / "log" / "spare"
    spare.unlink(missing_ok=True)
    Boot(used, refetch=True).run()
    (kept,) = used.glob("log.replaced-*")
    assert not (kept / "spare").exists()


# --- a turn -----------------------------------------------------------------------------------


def test_a_turn_does_all_its_steps_whatever_one_of_them_raises(tmp_path: Path) -> None:
    said: list[str] = []
    messages: list[str] = []

    def fails(node: Node) -> None:
        node.loop.set_exception_handler(lambda _, context: messages.append(context["message"]))

        class Shard:
            def __init__(self, name: str) -> None:
                self.name = name

            queued = 1

            def flush(self, proposes: bool) -> bool:
                said.append(self.name)
                raise ValueError(self.name)

        def step(name: str) -> Callable[[], None]:
            def raises() -> None:
                said.append(name)
                raise OSError(errno.EMFILE, name)

            return raises

        node.turn.proposer._dirty += [Shard("first"), Shard("second")]  # type: ignore[list-item]
        node.wal.flush = step("log")  # type: ignore[method-assign]
        node.peers.flush = step("peers")  # type: ignore[method-assign]
        node.server.flush = step("clients")  # type: ignore[method-assign]
        node.disk.poll = step("disk")  # type: ignore[method-assign, assignment]
        node.turn.connect(node.registry, node.observer, node.services, node.disk.poll, True)
        node.peers.dirty[None] = node.wal.waiting[None] = None
        node.server.woken.append(None)
        node.turn.on_disk()
        node.peers.dirty.clear()
        node.wal.waiting.clear()
        node.server.woken.clear()

    Boot(tmp_path / "n1").run(fails)
    # The followers have the longer way: theirs leaves before the disk here is asked.
    assert said == ["disk", "first", "second", "peers", "log", "peers", "clients"]
    assert len(messages) == 7


def test_what_goes_wrong_in_the_log_is_said(tmp_path: Path) -> None:
    def fails(node: Node) -> None:
        node.loop.set_exception_handler(lambda _, context: None)

        def append(name: str, data: bytes) -> None:
            raise MemoryError

        node.disk.append = append  # type: ignore[method-assign, assignment]
        ready = Ready(1)
        ready.hard_state = HardState(1, None, 0)
        node.wal.group(0).write(ready, lambda _: None)
        node.turn.run()
        assert node.wal.failed is not None
        assert "MemoryError" in str(node.failed)

    Boot(tmp_path / "n1").run(fails)


def test_a_shard_that_takes_no_snapshots_is_told_once(used: Path) -> None:
    said: list[dict[str, Any]] = []

    class Loud(Quiet):
        def warning(self, event: str, **fields: Any) -> None:
            said.append(fields)

    def press(node: Node) -> None:
        node.snapshots._logger = Loud()  # type: ignore[assignment]
        node.shards[0].driver.failed = ValueError("its machine")
        for _ in range(3):
            node.snapshots.on_pressure(0)
            node.snapshots.on_pressure(1)

    Boot(used).run(press)
    assert said == [{"shard": 0}]


def test_protected_mode_holds_whatever_release_has_made_the_directory(used: Path) -> None:
    protected: list[bool] = []
    Boot(used).run(lambda node: protected.append(node.server.settings.is_protected))
    assert protected == [True]
