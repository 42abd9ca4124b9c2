"""Backups of replicated objects: what they hold, and what a restore does and refuses."""

import asyncio
import base64
import itertools
import queue
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Self
from unittest.mock import Mock

import msgspec
import pytest
from click.testing import CliRunner
from runtime.counter import wait_for
from support.ports import free_ports
from support.scale import SEED

from ringleader.cli.app import app
from ringleader.errors import (
    FormatError,
    OutputExists,
    RefusedError,
    SettingError,
    SnapshotRefused,
    StorageError,
    Unavailable,
    UnreachableError,
    VersionError,
)
from ringleader.limits import BACKUPS_MAX, OBJECT_BACKUP_PIECE_BYTES
from ringleader.replicated import Member, command, new_secret, query, replicate, saving
from ringleader.replicated.backups import ObjectBackup
from ringleader.runtime.backup.file import BackupFile, BackupWriter
from ringleader.runtime.base.replies import ReplyError
from ringleader.runtime.peers import admin
from ringleader.runtime.peers.rpc import rpc_call
from ringleader.services.objects import snapshots
from ringleader.services.objects.hosting import backup_gateway as gateway
from ringleader.services.objects.hosting import backups as messages
from ringleader.services.objects.models import Catalog

pytestmark = pytest.mark.ci

VECTORS = Path(__file__).parents[1] / "vectors"
#: Two shards, in which the tallies "a" and "b" have the totals 1 and 2.
FROZEN = VECTORS / "backup-3.bin"
NAMES = [f"tally {number}" for number in range(12)]
both = pytest.mark.parametrize("consensus", ["raft", "paxos"])


@dataclass
class Tally:
    total: int = 0
    notes: dict[int, str] = field(default_factory=dict)

    @command
    def add(self, number: int) -> int:
        self.total += number
        return self.total

    @command
    def fill(self, first: int, count: int) -> None:
        self.notes |= {key: f"note {key}" for key in range(first, first + count)}

    @command
    def halve(self) -> None:
        self.total /= 2

    @query
    def value(self) -> int:
        return self.total

    @query
    def size(self) -> int:
        return len(self.notes)


@dataclass
class ReplayedTally(Tally):
    __replay__ = True


@dataclass
class Tally2(Tally):
    limit: int = 100

    @classmethod
    def upgrade(cls, old: Tally) -> Self:
        return cls(total=10 * old.total)


@dataclass
class Stranger:
    total: float = 0.0

    @command
    def clear(self) -> None:
        self.total = 0.0


class Members:
    """Starts members of one cluster on loopback, with directories below `root`."""

    def __init__(self, root: Path, names: str, **common: Any) -> None:
        ports = zip(names, free_ports(len(names)), strict=True)
        self.common = {"members": {name: f"127.0.0.1:{port}" for name, port in ports}, **common}
        self.root = root
        self.all: dict[str, Member[Tally]] = {}

    def __getitem__(self, name: str) -> Member[Tally]:
        return self.all[name]

    def start(self, names: str, **more: Any) -> None:
        for name in names:
            if name in self.all:
                self.all[name].stop()
            given = {"me": name, "directory": self.root / name} | self.common | more
            self.all[name] = replicate(given.pop("cls", Tally), **given).start()

    def wait_ready(self) -> None:
        for member in self.all.values():
            member.wait_ready(30)


@contextmanager
def cluster(root: Path, names: str, *, start: bool = True, **common: Any) -> Iterator[Members]:
    members = Members(root, names, **common)
    try:
        if start:
            members.start(names)
            members.wait_ready()
        yield members
    finally:
        with ThreadPoolExecutor(len(names)) as pool:
            list(pool.map(Member.stop, members.all.values()))


def backup_of(total: int, path: Path) -> Path:
    with replicate(Tally) as member:
        member.get().add(total)
        member.backup(path)
    return path


def total_in(path: Path) -> int:
    with replicate(Tally, restore=path) as member:
        return member.get().value()


def generation(member: Member[Tally]) -> int:
    found: queue.Queue[int] = queue.Queue()
    member.while_leader(lambda lead: (found.put(lead.generation), lead.lost.wait()))
    return found.get(timeout=30)


def machine_of(member: Member[Tally]) -> Any:
    return member._service.calls.machines[0]


def trouble(member: Member[Tally]) -> str:
    return member._calls.trouble()


@pytest.mark.soak
@pytest.mark.ci("raft")
@both
def test_all_shards_are_saved_and_restored_on_other_members(tmp_path: Path, consensus: str) -> None:
    path, notes = tmp_path / "backup", OBJECT_BACKUP_PIECE_BYTES // 4
    with cluster(tmp_path / "old", "abc", shards=4, replicas=1, consensus=consensus) as old:
        member = min(old.all.values(), key=lambda it: len(it._service.calls.machines))
        for number, name in enumerate(NAMES):
            old["b"].get(name).add(number + 1)
        large = next(n for n in NAMES if member._calls.shard_of(n) not in member._calls.machines)
        old["b"].get(large).fill(0, notes)
        asyncio.run(member.backup.aio(path))
        old["b"].get(NAMES[0]).add(100)
        with pytest.raises(OutputExists):
            member.backup(path)
    assert path.stat().st_mode & 0o777 == 0o600
    assert path.stat().st_size > 2 * OBJECT_BACKUP_PIECE_BYTES
    with cluster(tmp_path / "new", "xy", shards=4, consensus=consensus, restore=path) as new:
        assert [new["x"].get(name).value() for name in NAMES] == [*range(1, len(NAMES) + 1)]
        assert new["y"].get(large).size() == notes
        assert [shard["sessions"] for shard in new["y"].status()["objects"]["shards"]] == [0] * 4
        assert new["y"].get(NAMES[0]).add(1) == 2
        new["x"].backup(tmp_path / "second")  # this needs both replicas to agree


def save(directory: Path, path: Path, *options: str, code: int = 0) -> str:
    """Run `ringleader backup`, and return its output."""
    wait_for((directory / admin.FILE_NAME).exists, "the admin key is written")
    result = CliRunner().invoke(app, ["backup", str(path), f"--dir={directory}", *options])
    assert (result.exit_code, path.exists()) == (code, not code), result.output
    return result.output


@pytest.mark.soak
@pytest.mark.ci("raft")
@both
def test_the_command_saves_objects_through_any_member(tmp_path: Path, consensus: str) -> None:
    notes = OBJECT_BACKUP_PIECE_BYTES // 4
    with cluster(tmp_path, "abc", shards=2, consensus=consensus, secret=new_secret()) as old:
        for number, name in enumerate(NAMES):
            old["b"].get(name).add(number + 1)
        old["b"].get(NAMES[0]).fill(0, notes)
        assert "12 objects in 2 shards" in save(tmp_path / "a", tmp_path / "one", "--prefer=c")
        assert {it.node for it in BackupFile(tmp_path / "one").parts.values()} == {"c"}
        old["b"].get(NAMES[0]).add(100)
        old["a"].stop()
        save(tmp_path / "a", tmp_path / "two")
    assert "no member answers" in save(tmp_path / "a", tmp_path / "three", "--patience=0", code=1)
    for file, first in (("one", 1), ("two", 101)):
        with replicate(Tally, shards=2, restore=tmp_path / file) as new:
            assert [new.get(name).value() for name in NAMES] == [first, *range(2, 13)]
            assert new.get(NAMES[0]).size() == notes


def test_lost_replies_do_not_mix_two_transfers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the command repeated a request at another member, it would get pieces twice."""
    notes, ask = OBJECT_BACKUP_PIECE_BYTES // 4, admin.ask_node
    to_lose = ["begun", "second piece", "last piece"]
    pieces: Counter[int] = Counter()

    async def lose_some_replies(*arguments: Any) -> bytes:
        reply = await ask(*arguments)
        kind = (fields := msgspec.msgpack.decode(reply))["type"]
        if kind == "pieces":
            pieces[transfer := msgspec.msgpack.decode(arguments[3])["message"]["transfer"]] += 1
            kind = "last piece" if fields["is_last"] else "second piece" * (pieces[transfer] == 2)
        if to_lose[:1] == [kind]:
            del to_lose[0]
            raise UnreachableError("the reply was lost")
        return reply

    monkeypatch.setattr(gateway, "OBJECT_BACKUP_REPLY_BYTES", 1)
    with cluster(tmp_path, "ab") as members:
        members["b"].get().fill(0, notes)
        monkeypatch.setattr(admin, "ask_node", lose_some_replies)
        save(tmp_path / "a", tmp_path / "backup", "--prefer=b")
    assert not to_lose
    with replicate(Tally, restore=tmp_path / "backup") as new:
        assert new.get().size() == notes


def test_messages_that_arrive_twice_do_no_harm(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    notes, send, sent = 2000, messages.BackupService.send, {}
    monkeypatch.setattr(messages, "OBJECT_BACKUP_PIECE_BYTES", 1000)

    def send_the_last_again(service: Any, name: str, message: Any) -> None:
        key = message.transfer, isinstance(message, messages.Answer.__value__)
        for each in filter(None, (sent.get(key), message)):
            send(service, name, each)
        sent[key] = None if isinstance(message, messages.Refusal) else message

    monkeypatch.setattr(messages.BackupService, "send", send_the_last_again)
    with replicate(Tally) as member:
        member.get().fill(0, notes)
        member.backup(tmp_path / "backup")
    with replicate(Tally, restore=tmp_path / "backup") as new:
        assert new.get().size() == notes


@pytest.mark.daily
def test_a_snapshot_with_a_doubled_piece_is_not_verified(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    add = BackupWriter.add

    def add_twice(writer: BackupWriter, piece: bytes) -> None:
        add(writer, 2 * piece if piece.startswith(snapshots.INDEXED_MAGIC) else piece)

    monkeypatch.setattr(BackupWriter, "add", add_twice)
    with replicate(Tally) as member, pytest.raises(FormatError, match="bytes after its end"):
        member.backup(tmp_path / "backup")
    assert not any(tmp_path.iterdir())


@pytest.mark.daily
def test_a_failed_backup_releases_its_snapshot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(gateway, "OBJECT_BACKUP_REPLY_BYTES", 1)
    with replicate(Tally) as member:
        with monkeypatch.context() as patch:
            patch.setattr(BackupWriter, "add", Mock(side_effect=StorageError("the disk is full")))
            for _ in range(BACKUPS_MAX):
                with pytest.raises(StorageError):
                    member.backup(tmp_path / "backup")
        member.backup(tmp_path / "backup", timeout=2)


def test_the_command_passes_over_a_member_that_reaches_no_leader(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with cluster(tmp_path, "ab") as members:
        members["b"].get().add(5)
        cut_off = Mock(execute=lambda shard, args, done: done(ReplyError("CLUSTERDOWN no leader")))
        monkeypatch.setattr(members["a"]._gateway, "_calls", cut_off)
        save(tmp_path / "a", tmp_path / "backup")
    assert total_in(tmp_path / "backup") == 5


def test_the_command_waits_for_a_restart_and_for_a_new_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ask, calls = admin.ask_node, itertools.count()

    async def fail_at_first(*arguments: Any) -> bytes:
        if (number := next(calls)) == 1:
            await asyncio.sleep(1.1)  # the outage lasts longer than a refusal may
        if number < 4:
            raise (UnreachableError, RefusedError)[number // 2]("not yet")
        return await ask(*arguments)

    with cluster(tmp_path, "a") as members:
        members["a"].get().add(5)
        monkeypatch.setattr(admin, "ask_node", fail_at_first)
        monkeypatch.setattr(saving, "OBJECT_BACKUP_SLACK_S", 1.0)
        save(tmp_path / "a", tmp_path / "backup")
    assert total_in(tmp_path / "backup") == 5


@pytest.mark.daily
@pytest.mark.parametrize(
    ("kinds", "raised", "seconds"),
    [
        ((RefusedError, UnreachableError, RefusedError), RefusedError, 8),
        ((RefusedError, UnreachableError, UnreachableError), RefusedError, 61),
        ((RefusedError, UnreachableError), RefusedError, 61),
        ((RefusedError, Unavailable, RefusedError), Unavailable, 61),
    ],
)
def test_only_a_majority_that_refuses_the_key_ends_the_wait_early(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kinds: Any, raised: Any, seconds: int
) -> None:
    """Each request takes one second of a simulated clock."""
    errors = itertools.cycle(kind("no") for kind in kinds)
    gateways = Mock(count=len(kinds), ask=Mock(side_effect=errors))
    monkeypatch.setattr(saving, "time", Mock(monotonic=itertools.count().__next__))
    monkeypatch.setattr(saving, "OBJECT_BACKUP_SLACK_S", 5)
    with pytest.raises(raised):
        saving.save(gateways, tmp_path / "backup", timeout_s=60)
    assert gateways.ask.call_count == seconds


def test_a_removed_member_gets_no_backup(tmp_path: Path) -> None:
    with cluster(tmp_path, "abc", replicas=2, secret=new_secret()) as members:
        save(tmp_path / "c", tmp_path / "before")
        old = (tmp_path / "a" / admin.FILE_NAME).read_bytes()

        def key_of(text: bytes) -> bytes:
            return base64.b64decode(msgspec.json.decode(text)["key"])

        def current() -> bytes:
            return key_of((tmp_path / "a" / admin.FILE_NAME).read_bytes())

        members["a"].remove("c")
        members["c"].stop()
        wait_for(lambda: current() != key_of(old), "the admin key is replaced")
        admin.replace_key(tmp_path / "c", current())
        host, _, port = members.common["members"]["a"].partition(":")
        with pytest.raises(RefusedError, match="c was removed, and its certificate gets no backup"):
            saving.RemoteGateways(tmp_path / "c", [(host, int(port))]).ask(gateway.Locate(0))


def test_the_gateway_refuses_other_keys_and_survives_bad_requests(tmp_path: Path) -> None:
    with cluster(tmp_path, "a") as members:
        members["a"].get().add(5)
        save(tmp_path / "a", tmp_path / "first", "--patience=0")
        host, _, port = members.common["members"]["a"].partition(":")
        address, encode = (host, int(port)), msgspec.msgpack.encode

        def send(data: bytes) -> Any:
            call = admin.ask_node(tmp_path / "a", address, admin.BACKUP, data, 30)
            return gateway.decode_reply(asyncio.run(call))

        with pytest.raises(RefusedError, match="key"):
            asyncio.run(rpc_call(address, None, admin.BACKUP, b"x" * 32, encode(gateway.Locate(0))))
        assert "no shard 1" in send(encode(gateway.Locate(1))).text
        assert "no shard" in send(encode(gateway.Checkpoint(2**60, 2**60))).text
        assert isinstance(send(encode(gateway.Checkpoint(0, 2**60))), gateway.Logged)
        begin = messages.Begin(1, 0, 0)
        assert "cannot be reached" in send(encode(gateway.Relay("nobody", begin))).text
        with pytest.raises(RefusedError, match="invalid request"):
            send(b"\x91" * 100_000)
        random = Random(SEED)
        for _ in range(100):
            request = random.choice([gateway.Checkpoint(0, 1000), gateway.Relay("a", begin)])
            data = bytearray(encode(request))
            data[random.randrange(len(data))] = random.randrange(256)
            with suppress(RefusedError):
                send(bytes(data))
            send(encode(gateway.Relay("a", messages.End(1))))
        assert members["a"].get().add(1) == 6


def test_restore_can_stay_in_the_program(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    path, other = backup_of(5, tmp_path / "backup"), backup_of(50, tmp_path / "other")

    def add_one(file: Path) -> tuple[int, bool]:
        caplog.clear()
        with replicate(Tally, directory=tmp_path / "data", restore=file) as member:
            return member.get().add(1), "has not restored" in caplog.text

    assert [add_one(path), add_one(path), add_one(other)] == [(6, False), (7, False), (8, True)]
    path.unlink()
    assert add_one(path) == (9, False)


def test_fencing_tokens_rise_through_two_restores_of_one_file(tmp_path: Path) -> None:
    with replicate(Tally, directory=tmp_path / "old") as member:
        tokens = [generation(member)]
        member.backup(tmp_path / "backup")
    for directory, more in (("old", 20), ("first", 20), ("first", 0), ("second", 0)):
        with replicate(
            Tally, directory=tmp_path / directory, restore=tmp_path / "backup"
        ) as member:
            for _ in range(more):
                member.get().add(1)
            tokens.append(generation(member))
    assert tokens == sorted(set(tokens))


@pytest.mark.soak
@pytest.mark.ci("raft")
@both
def test_a_replica_that_differs_is_not_the_source(tmp_path: Path, consensus: str) -> None:
    with cluster(tmp_path, "abc", cls=ReplayedTally, consensus=consensus) as members:
        member = members["a"]
        member.get().add(5)
        assert member.get().value.local() == 5
        machine_of(member).replay.objects[""].total = 6  # no checkpoint has shown this yet
        member.backup(tmp_path / "backup")
        assert BackupFile(tmp_path / "backup").parts[0].node != "a"
    assert total_in(tmp_path / "backup") == 5


def test_no_backup_is_made_without_a_majority_that_agrees(tmp_path: Path) -> None:
    (folder := tmp_path / "backups").mkdir()
    with cluster(tmp_path, "ab", cls=ReplayedTally) as members:
        member = members["a"]
        member.get().add(5)
        assert member.get().value.local() == 5
        machine_of(member).replay.objects[""].total = 6
        with pytest.raises(Unavailable, match=r"no backup was made.*a: no majority"):
            member.backup(folder / "disputed", timeout=2)
        members["b"].stop()
        with pytest.raises(Unavailable, match="no backup was made"):
            member.backup(folder / "alone", timeout=0.2)
    assert not any(folder.iterdir())


@pytest.mark.daily
def test_a_state_that_cannot_be_restored_is_not_saved(tmp_path: Path) -> None:
    with replicate(ReplayedTally) as member:
        member.get("odd").halve()
        with pytest.raises(SnapshotRefused, match=r"'odd'.*total"):
            member.backup(tmp_path / "backup")
    assert not any(tmp_path.iterdir())


@pytest.mark.daily
def test_bad_messages_and_abandoned_transfers_prevent_no_backup(tmp_path: Path) -> None:
    with replicate(Tally) as member:
        member.get().add(5)
        member.backup(tmp_path / "first")
        service, call = member._backups, member._node.call

        def ask(request: Any) -> Any:
            return call(lambda: service.ask(member.name, request)).result(30)

        stray = msgspec.msgpack.encode(messages.Piece(1, b"stray"))
        for data in (b"", b"\xc1", b"\x81\xa4type\xa5begin", b"\x91" * 100_000, stray):
            call(lambda data=data: service.receive("nobody", messages.PREFIX + data))
        assert "no replica" in ask(messages.Begin(1, 2**60, 0)).text
        assert "has no backup" in ask(messages.Next(1)).text
        for number in range(BACKUPS_MAX):
            assert ask(messages.Begin(number, 0, 0)).objects == 1
        assert "backups already" in ask(messages.Begin(BACKUPS_MAX, 0, 0)).text
        call(lambda: service.send(member.name, messages.End(0)))
        member.backup(tmp_path / "second")


def test_a_member_with_another_file_or_none_is_refused(tmp_path: Path) -> None:
    path, other = backup_of(5, tmp_path / "backup"), backup_of(50, tmp_path / "other")
    with cluster(tmp_path, "abc", start=False) as members:
        members.start("ab", restore=path)
        for number, file in enumerate((other, None)):
            members.start("c", restore=file, directory=tmp_path / f"c{number}")
            wait_for(lambda: "the same file as restore=" in trouble(members["c"]), "the refusal")
            with pytest.raises(Unavailable):
                members["c"].get(timeout=0.1).value()
        members.start("c", restore=path)
        assert members["c"].get().value() == 5


@pytest.mark.soak
def test_a_member_of_the_old_cluster_is_refused(tmp_path: Path) -> None:
    with cluster(tmp_path / "old", "abc") as members:
        members["a"].get().add(5)
        members["a"].backup(tmp_path / "backup")
        members["a"].get().add(100)
        members["a"].stop()
        members["b"].stop()
        members.root = tmp_path / "new"
        members.start("ab", restore=tmp_path / "backup")
        wait_for(lambda: "not of the same restore" in trouble(members["c"]), "the refusal")
        with pytest.raises((Unavailable, TimeoutError)):
            members["c"].get(timeout=0.5).value()
        members.start("c", restore=tmp_path / "backup")
        assert members["c"].get().value() == 5


@pytest.mark.soak
@both
def test_a_lost_disk_does_not_go_back_to_the_backup(tmp_path: Path, consensus: str) -> None:
    path = backup_of(5, tmp_path / "backup")
    with cluster(tmp_path, "abc", restore=path, consensus=consensus) as members:
        assert members["a"].get().add(1) == 6
        for name in "abc":
            wait_for((tmp_path / name / "admin.key").exists, "the cluster map")
        members.start("c", directory=tmp_path / "new disk")
        wait_for(lambda: "lost its data" in str(members["c"].status()["waiting"]), "the refusal")
        assert members["c"].get().value.local() == 6
        members.start("c", directory=tmp_path / "newer disk", refetch="new disk")
        members["c"].wait_ready(60)
        wait_for(lambda: 0 in members["c"]._calls.machines, "the replica")
        value = Catalog(Tally).newest.methods["value"]
        read = partial(machine_of(members["c"]).query, value.fingerprint, "", value.pack((), {}))
        wait_for(lambda: read() == value.encode_result(6), "the data")


@pytest.mark.soak
@both
def test_a_large_backup_under_load_causes_no_election(tmp_path: Path, consensus: str) -> None:
    with cluster(tmp_path, "abc", consensus=consensus) as members:
        tally, done, acknowledged = members["b"].get(), threading.Event(), [0]
        for first in range(0, 1_000_000, 50_000):
            members["b"].get(timeout=120).fill(first, 50_000)  # it takes seconds on busy cores

        def write() -> None:
            while not done.wait(0.005):
                acknowledged.append(tally.add(1))

        def terms() -> list[int]:
            return [each.status()["shards"][0]["term"] for each in members.all.values()]

        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(write)
            try:
                wait_for(lambda: len(acknowledged) > 5, "some commands")
                before, least = terms(), acknowledged[-1]
                members["a"].backup(tmp_path / "backup")
            finally:
                done.set()
            writing.result()
        assert terms() == before
        assert acknowledged[-1] > least
    assert least <= total_in(tmp_path / "backup") <= acknowledged[-1]


def test_version_3_is_restored_also_by_a_newer_class() -> None:
    with replicate(Tally, shards=2, restore=FROZEN) as member:
        assert [member.get(name).value() for name in "ab"] == [1, 2]
    with replicate(Tally2, shards=2, restore=FROZEN) as newer:
        newer.upgrade()
        assert [newer.get(name).value() for name in "ab"] == [10, 20]


@pytest.mark.daily
def test_a_file_that_does_not_fit_changes_nothing(tmp_path: Path) -> None:
    data = FROZEN.read_bytes()
    (tmp_path / "short").write_bytes(data[:-1])
    (tmp_path / "damaged").write_bytes(data[:40] + bytes([data[40] ^ 1]) + data[41:])
    for cls, path, shards, kind, text in (
        (Tally, tmp_path / "short", 2, FormatError, "cut short"),
        (Tally, tmp_path / "damaged", 2, FormatError, "shard 0: damaged"),
        (Tally, tmp_path / "missing", 2, StorageError, "no such file"),
        (Tally, tmp_path, 2, StorageError, "directory"),
        (Tally, Path(__file__), 2, FormatError, "not a backup"),
        (Tally, VECTORS / "backup-1.bin", 2, FormatError, "a backup of the store"),
        (Stranger, FROZEN, 2, VersionError, "another class than Stranger"),
        (Tally, FROZEN, None, SettingError, "set shards=2"),
    ):
        with pytest.raises(kind, match=text):
            replicate(cls, directory=tmp_path / "data", shards=shards, restore=path).start()
        assert not (tmp_path / "data").exists()


def test_every_changed_byte_and_every_cut_is_found(tmp_path: Path) -> None:
    data, schema, path = FROZEN.read_bytes(), Catalog(Tally), tmp_path / "damaged"
    for at, byte in enumerate(data):
        for rest in (b"", bytes([byte ^ 1 << at % 8]) + data[at + 1 :]):
            path.write_bytes(data[:at] + rest)
            with pytest.raises(FormatError):
                ObjectBackup(path, schema).verify()
            path.unlink()


def restore_arguments(folder: Path) -> list[str]:
    node = '[[nodes]]\nname = "a"\ndc = "eu"\nhost = "127.0.0.1"\n'
    (file := folder / "cluster.toml").write_text(
        f'name = "test"\nshards = 2\nreplicas = 1\n{node}', encoding="utf-8"
    )
    return ["restore", str(FROZEN), f"--config={file}", "--node=a", f"--dir={folder / 'store'}"]


@pytest.mark.daily
def test_the_commands_of_the_store_say_what_to_use(tmp_path: Path) -> None:
    with replicate(Tally, directory=tmp_path / "data") as member:
        member.get().add(1)
        member.backup(tmp_path / "one")
    saving = ["backup", str(tmp_path / "backup")]
    for arguments, code, text in (
        (["backup", "--verify", str(FROZEN)], 0, "2 objects in 2 shards"),
        (["backup", "--verify", str(tmp_path / "one")], 0, "1 object in 1 shard,"),
        ([*saving, "--dir", str(tmp_path / "data")], 2, "never if it has no address"),
        ([*saving, "--dir", str(tmp_path / "data"), "--db=1"], 2, "leave out --db"),
        ([*saving, "--from-dir", str(tmp_path / "data")], 2, "give --dir"),
        (restore_arguments(tmp_path), 2, "restore="),
    ):
        result = CliRunner().invoke(app, arguments)
        assert (result.exit_code, text in result.output) == (code, True), result.output
    assert sorted(each.name for each in tmp_path.iterdir()) == ["cluster.toml", "data", "one"]


def test_serve_passes_the_file_to_its_member(tmp_path: Path) -> None:
    serving = ["serve", "--class=replicated.test_backups:Tally", f"--dir={tmp_path / 'data'}"]
    program = [sys.executable, "-m", "ringleader", *serving, f"--restore={FROZEN}"]
    result = subprocess.run(
        program, cwd=VECTORS.parent, capture_output=True, encoding="utf-8", check=False, timeout=60
    )
    assert result.returncode == 2
    assert "number of shards from 2 to 1" in result.stderr
