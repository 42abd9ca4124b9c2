"""The leader alone runs a method: mistakes stay with their call, and classes can change."""

import asyncio
import os
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, make_dataclass
from datetime import datetime
from pathlib import Path
from typing import Annotated, Any, ClassVar, Self
from zoneinfo import ZoneInfo

import pytest
from replicated.members import Counter, Counter2Alone, adding, running
from runtime.counter import TIMEOUT_S, wait_for
from support.ports import free_ports

from ringleader.errors import LimitError, MisuseError, SchemaError
from ringleader.replicated import (
    ArgumentError,
    DeadlineExceeded,
    Member,
    RemoteError,
    StateError,
    StoredAs,
    Unavailable,
    VersionError,
    command,
    connect,
    listing,
    object_name,
    query,
    replicate,
)
from ringleader.services.objects import jobs, machine, readers, replay, rows
from ringleader.services.objects.machine import ObjectMachine

#: `Account.wait` and `Account.watch` block until this is set. `STARTS` gets their names.
RELEASED = threading.Event()
STARTS: list[str] = []
BERLIN = datetime(2027, 3, 27, 9, tzinfo=ZoneInfo("Europe/Berlin"))


@dataclass
class Account:
    credits: int = 0
    notes: dict[str, str] = field(default_factory=dict)
    due: datetime | None = None

    @command
    def add(self, amount: int) -> int:
        self.credits += amount
        if self.credits < 0:
            raise ValueError(self.credits)
        return self.credits

    @command
    def note(self, key: str, form: dict[str, str]) -> None:
        self.credits += 1
        self.notes[key] = form.get("text")  # type: ignore[assignment]

    @command
    def plan(self, due: datetime) -> datetime:
        self.due = due
        return due

    @command
    def draw(self) -> str:
        self.notes["drawn"] = f"{os.urandom(8).hex()} {time.time()}"
        return self.notes["drawn"]

    @command(deadline=0.2)
    def spin(self) -> None:
        self.credits = -1
        while True:
            pass

    @command(deadline=0.2)
    def wait(self) -> None:
        try:
            RELEASED.wait()
        finally:
            self.credits = -1

    @query(deadline=TIMEOUT_S)
    def watch(self) -> int:
        STARTS.append("watch")
        RELEASED.wait()
        return self.credits

    @query(deadline=0.2)
    def endless(self) -> int:
        STARTS.append("endless")
        while True:
            pass

    @query(deadline=0.2)
    def hurry(self) -> int:
        while not RELEASED.wait(0.01):
            pass
        return self.credits

    @query
    def show(self) -> tuple[int, dict[str, str]]:
        return self.credits, self.notes

    @query
    def name(self) -> str:
        return object_name()


@dataclass
class Queue:
    jobs: set[str] = field(default_factory=set)

    @command
    def add(self, job: str) -> int:
        self.jobs.add(job)
        return len(self.jobs)


@pytest.fixture(scope="module")
def port() -> int:
    return free_ports(1)[0]


@pytest.fixture(scope="module")
def member(port: int) -> Iterator[Member[Account]]:
    with replicate(Account, others=[Queue], shards=3, port=port) as started:
        yield started


@pytest.fixture
def released() -> Iterator[threading.Event]:
    RELEASED.clear()
    STARTS.clear()
    yield RELEASED
    RELEASED.set()


def replays(member: Member[Any]) -> bool:
    return any(shard["replays"] for shard in member.status()["objects"]["shards"])


# --- mistakes ------------------------------------------------------------------------------------


def test_a_wrong_value_fails_only_its_own_command_in_a_batch(member: Member[Account]) -> None:
    account = member.get("batch")

    async def together() -> list[Any]:
        forms = [{"text": "a"}, {}, {"text": "c"}]
        calls = map(account.note.aio, "abc", forms)
        return await asyncio.gather(*calls, return_exceptions=True)

    first, wrong, last = asyncio.run(together())
    assert (first, type(wrong), last) == (None, StateError, None)
    assert "Account.notes['b'] is None" in str(wrong)
    assert account.show() == account.show.local() == (2, {"a": "a", "c": "c"})


@pytest.mark.ci
def test_a_method_is_stopped_at_its_deadline(member: Member[Account], released: Any) -> None:
    account = member.get("late")
    account.add(1)
    for method in (account.spin, account.wait, account.endless):
        with pytest.raises(
            DeadlineExceeded, match=r"Account\.\w+ was stopped at its deadline of 0.2"
        ):
            method()
    assert (account.add(1), STARTS) == (2, ["endless"])
    stuck = ["Account.wait has exceeded its deadline, and still occupies a thread"]
    wait_for(lambda: member.status()["warnings"] == stuck, "the end of the loops")
    released.set()
    wait_for(lambda: not member.status()["warnings"], "the end of the wait")
    assert (account.add(1), account.show()) == (3, (3, {}))


def test_a_watch_runs_a_stopped_query_again(member: Member[Account], released: Any) -> None:
    watch = member.get("hurried").hurry.watch()
    for _ in range(3):  # the subscription signals once, and the object never changes
        with pytest.raises(DeadlineExceeded):
            watch.next(timeout=TIMEOUT_S)
    released.set()
    assert watch.next(timeout=TIMEOUT_S) == 0
    with pytest.raises(TimeoutError):
        watch.next(timeout=0.05)


def test_a_raised_deadline_raises_the_default_timeout(
    member: Member[Account], released: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    member.wait_ready()
    monkeypatch.setattr("ringleader.replicated.calls.OBJECT_CALL_TIMEOUT_S", 0.01)
    monkeypatch.setattr("ringleader.replicated.calls.OBJECT_CALL_GRACE_S", 0.01)
    with ThreadPoolExecutor() as pool:
        patient = pool.submit(member.get("patient").watch)
        try:
            with pytest.raises(Unavailable):
                member.get("patient", timeout=0.2).watch()
        finally:
            released.set()
        assert patient.result() == 0


@pytest.mark.parametrize("is_local", [False, True])
def test_a_slow_query_holds_up_no_other_call(
    member: Member[Account], released: Any, is_local: bool
) -> None:
    account = member.get(f"slow {is_local}")
    account.add(1)
    with ThreadPoolExecutor(1) as pool:
        slow = pool.submit(account.watch.local if is_local else account.watch)
        wait_for(lambda: STARTS, "the query")
        assert (account.add(1), account.show(), account.show.local()) == (2, (2, {}), (2, {}))
        released.set()
        assert slow.result() == 1


@pytest.mark.soak
def test_a_long_query_through_a_follower_runs_once(tmp_path: Path, released: Any) -> None:
    """It takes longer than a command waits for a leader and then for a majority."""
    with running(tmp_path, cls=Account) as cluster:
        account = cluster[cluster.followers()[0]].get(timeout=2 * TIMEOUT_S)
        threading.Timer(12, released.set).start()
        assert (account.watch(), STARTS) == (0, ["watch"])


# --- classes, names and keys ---------------------------------------------------------------------


def test_objects_of_two_classes_are_listed_and_deleted(
    member: Member[Account], port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in (listing, readers):
        monkeypatch.setattr(module, "OBJECT_NAMES_MAX", 2)
    names = [f"user:{number}" for number in range(10)]
    with connect(Account, f"127.0.0.1:{port}", others=[Queue]) as client:
        assert client.names("user:") == []
        assert [member.get(name).add(0) for name in names] == [0] * 10
        assert client.get("user:1", cls=Queue).add("job") == 1
        assert member.get("user:x").name() == member.get("user:x").name.local() == "user:x"
        assert member.names("user:") == client.names("user:") == names
        assert member.names(cls=Queue) == ["user:1"]
        assert (member.get("user:1").add(5), member.get("user:1").show.local()[0]) == (5, 5)
        assert (client.delete("user:1"), member.delete("user:1")) == (True, False)
        assert "user:1" not in asyncio.run(member.names.aio())
        assert (member.get("user:1").show.local()[0], member.get("user:1").add(1)) == (0, 1)
        assert member.get("user:1", cls=Queue).add("other") == 2
    assert member.status()["objects"]["methods"]["Queue.add"]["calls"] == 2
    with pytest.raises(ArgumentError, match="add it to `others`"):
        member.get(cls=Counter)


@pytest.mark.ci
def test_a_key_holds_across_restarts_until_it_expires(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with replicate(Account, directory=tmp_path / "data") as member:
        assert member.get().add.with_key("order 1")(5) == 5
        with pytest.raises(ValueError, match="-5"):
            member.get().add.with_key("order 2")(-10)
        with pytest.raises(StateError):
            member.get().note.with_key("order 3")("a", {})
        member.backup(tmp_path / "backup")
    for options in ({"directory": tmp_path / "data"}, {"restore": tmp_path / "backup"}):
        with replicate(Account, **options) as member:  # type: ignore[arg-type]
            account = member.get()
            assert asyncio.run(account.add.with_key("order 1").aio(5)) == 5
            with pytest.raises(ValueError, match="-5"):
                account.add.with_key("order 2")(-10)
            with pytest.raises(ArgumentError, match="used for another call"):
                account.add.with_key("order 1")(6)
            account.note.with_key("order 3")("a", {"text": "a"})
            assert (account.show()[0], member.get("bob").add.with_key("order 1")(1)) == (6, 1)
            assert member.names() == ["", "bob"]
            with monkeypatch.context() as patch:
                patch.setattr(rows, "OBJECT_KEY_MS", -1)
                account.add(4)
            assert account.add.with_key("order 1")(7) == 17


def shop(*fields: Any, **more: Any) -> Any:
    """Return a version of a class whose command takes a record, and maybe further parameters."""
    order = make_dataclass("Order", [("buyer", str), *fields], namespace=more.pop("record", {}))

    def buy(self: Any, order: Any, count: int = 1, gift: bool = False) -> int:
        self.sold += count + 100 * gift
        return self.sold  # type: ignore[no-any-return]

    def old_buy(self: Any, order: Any, count: int = 1) -> int:
        return buy(self, order, count)

    function = buy if "gift" in more else old_buy
    function.__annotations__ = {"order": order, "count": int, "return": int} | more
    namespace = {"buy": command(function), "Order": order}
    return make_dataclass("Shop", [("sold", int, 0)], namespace=namespace)


SHOPS = [
    shop(("note", str, ""), ("size", int, 1)),
    shop(("note", str, ""), ("size", int, 1), ("more", int, 0), gift=bool),
    shop(("size", float, 2.0), gift=bool, count=int | None, record={"__removed__": ("note",)}),
]


@pytest.mark.ci
def test_callers_and_keys_outlast_changes_of_a_signature(tmp_path: Path) -> None:
    [port] = free_ports(1)
    for at, cls in enumerate(SHOPS):
        with replicate(cls, directory=tmp_path, port=port) as member:
            keyed = member.get().buy.with_key("order 17")
            assert keyed(cls.Order("Ann")) == 1
            for other in ((cls.Order("Bob"),), (cls.Order("Ann"), 2), (cls.Order("Ann", size=9),)):
                with pytest.raises(ArgumentError, match="used for another call"):
                    keyed(*other)
            with connect(SHOPS[0], f"127.0.0.1:{port}") as client:
                assert client.get("old").buy(SHOPS[0].Order("Eve"), 2) == 2 * (at + 1)
                assert client.get().buy.with_key("order 17")(SHOPS[0].Order("Ann")) == 1


@dataclass
class Tally(Counter):
    @command
    def add(self, number: int, times: int = 1) -> int:
        return super().add(number * times)


def test_a_new_parameter_is_left_out_for_a_leader_that_lacks_it() -> None:
    [port] = free_ports(1)
    with replicate(Counter, port=port), connect(Tally, f"127.0.0.1:{port}") as client:
        add = client.get().add
        assert (add(1), asyncio.run(add.aio(1)), add.with_key("key")(1)) == (1, 2, 3)
        with pytest.raises(VersionError, match="no method with that signature"):
            add(1, times=2)
        assert add(2**80) == 2**80 + 3


def test_bad_keys_are_refused(member: Member[Account]) -> None:
    account: Any = member.get()
    for key, error in (("", ArgumentError), (5, ArgumentError), ("é" * 200, LimitError)):
        with pytest.raises(error):
            account.add.with_key(key)
    with pytest.raises(MisuseError, match="only a command"):
        account.show.with_key("key")


# --- changes of the class ------------------------------------------------------------------------


@dataclass
class Edited:
    """`Counter` with a renamed field, a new one, an edited command and a new one."""

    sum: Annotated[int, StoredAs("total")] = 0
    notes: list[str] = field(default_factory=list)
    calls: set[int] = field(default_factory=set)

    @command
    def add(self, number: int) -> int:
        self.sum += number
        self.calls.add(self.sum)
        return self.sum

    @command
    def count(self) -> int:
        return len(self.calls)

    @query
    def value(self) -> int:
        return self.sum


@pytest.mark.soak
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_rolling_restart_changes_the_class_under_load(tmp_path: Path, consensus: str) -> None:
    with running(tmp_path, consensus=consensus) as cluster:
        leader, (caller, other) = cluster.leader(), cluster.followers()
        with adding(cluster[caller]) as results:
            cluster.start(leader, Edited).wait_ready(TIMEOUT_S)
            wait_for(lambda: cluster.leader() == leader, "the preferred leader")
            wait_for(lambda: cluster[leader].get().count(), "a command with the new class")
            cluster.stop(leader)  # a member with the old class leads, and keeps the new field
            count = len(results)
            wait_for(lambda: len(results) > count + 10, "commands with the old class")
            for name in (leader, other):
                cluster.start(name, Edited).wait_ready(TIMEOUT_S)
        assert sorted(results) == [*range(1, len(results) + 1)]
        with pytest.raises(VersionError, match=r"Counter\.calls is stored"):
            cluster.start(caller).wait_ready(TIMEOUT_S)
        edited = cluster.start(caller, Edited).get(timeout=TIMEOUT_S)
        assert 0 < edited.count() < edited.value.local() == len(results)


@pytest.mark.ci
def test_replicas_agree_on_what_a_command_has_drawn(tmp_path: Path) -> None:
    with running(tmp_path, "ab", cls=Account) as cluster:
        drawn = (0, {"drawn": cluster["b"].get().draw()})
        wait_for(
            lambda: all(cluster[it].get().show.local() == drawn for it in "ab"), "the replicas"
        )
        assert repr(cluster["b"].get().plan(BERLIN)) == repr(BERLIN)


@pytest.mark.ci
def test_an_edit_rewrites_no_history_and_a_lost_field_is_refused(tmp_path: Path) -> None:
    with replicate(Counter, directory=tmp_path) as member:
        member.get().add(300)
    with replicate(Counter2Alone, directory=tmp_path) as member:
        assert (member.get().value(), member.get().set_limit(5)) == (300, 5)
    refusal = pytest.raises(VersionError, match=r"Edited\.limit is stored")
    with replicate(Edited, directory=tmp_path) as refused, refusal:
        refused.get().add(1)
    with replicate(Counter2Alone, directory=tmp_path) as member:
        assert member.get().value() == 300


@dataclass
class Account2(Account):
    credits: int = 100

    @classmethod
    def upgrade(cls, old: Account) -> Self:
        return cls(10 * old.credits, {"name": old.notes.get("name", object_name())})


@dataclass
class Queue2(Queue):
    __stored_as__ = "Queue"
    version: ClassVar[int] = 2

    @classmethod
    def upgrade(cls, old: Queue) -> Self:
        return cls({None if job == "bad" else job.upper() for job in old.jobs})  # type: ignore[misc]


@pytest.mark.ci
def test_an_upgrade_converts_every_object_or_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(jobs, "OBJECT_BATCH_BYTES", 100)  # so that it takes several log entries
    with replicate(Account, others=[Queue], directory=tmp_path / "data") as member:
        for name, amount in (("ann", 5), ("ann", -5), ("bob", 0), ("eve", 7)):
            member.get(name).add(amount)
        member.get("good", cls=Queue).add("a")
        member.get("odd", cls=Queue).add("bad")
        member.backup(tmp_path / "backup")
    with replicate(Account2, others=[Queue2], directory=tmp_path / "data") as member:
        with pytest.raises(RemoteError, match=r"stays at Queue.*'odd'.*Queue2\.jobs\[None\]"):
            member.upgrade()
        assert member.get("good", cls=Queue2).add("a") == 1
        member.delete("odd", cls=Queue2)
        member.upgrade()
        assert [member.get(name).show() for name in ("ann", "bob", "eve", "new")] == [
            *((0, {"name": "ann"}), (0, {"name": "bob"}), (70, {"name": "eve"}), (100, {}))
        ]
        assert member.get("good", cls=Queue2).add("A") == 1
    with pytest.raises(VersionError, match="has the class Queue: add it to `others`"):
        replicate(Account, restore=tmp_path / "backup").start()


# --- the end of replay ---------------------------------------------------------------------------


@pytest.fixture
def end_replay(monkeypatch: pytest.MonkeyPatch) -> Callable[[], None]:
    """Let shards replay, as those do whose logs have stored calls, until the result is called."""
    has_ended, wants_rows = threading.Event(), ObjectMachine._wants_rows.fget
    held_back = property(lambda machine: has_ended.is_set() and wants_rows(machine))
    monkeypatch.setattr(ObjectMachine, "_wants_rows", held_back)
    return has_ended.set


@pytest.mark.ci
def test_a_new_cluster_never_replays(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A member that joins later reads the log from its first entry, and begins with rows too."""
    built: list[Any] = []
    monkeypatch.setattr(machine, "ReplayMachine", lambda *args: built.append(args))
    with running(tmp_path, "ab", shards=2) as cluster:
        assert [cluster["a"].get(name).add(1) for name in "abcd"] == [1] * 4
        cluster.start("c", listed="ac", join=True).wait_ready(TIMEOUT_S)
        assert [cluster["c"].get(name).value() for name in "abcd"] == [1] * 4
        assert not built
        assert [replays(member) for member in cluster.members.values()] == [False] * 3


def test_a_shard_switches_once_all_its_objects_can_be_saved(
    tmp_path: Path, end_replay: Any
) -> None:
    with replicate(Account, directory=tmp_path) as member:
        account = member.get()
        account.note("a", {})
        assert account.plan(BERLIN).isoformat() == "2027-03-27T08:00:00+00:00"
        for call in (member.names, lambda: account.add.with_key("key")(1)):
            with pytest.raises(VersionError, match="replays its commands"):
                call()
        end_replay()
        wait_for(lambda: "Account.notes" in str(member.status()["warnings"]), "the warning")
        member._service.checkpoints.period_s = 0.0
        account.note("a", {"text": "mended"})
        wait_for(lambda: not replays(member), "the switch")
        assert (account.show(), member.names()) == ((2, {"a": "mended"}), [""])
        wait_for(lambda: account.plan(BERLIN).tzinfo is BERLIN.tzinfo, "the newer form")
        assert member.status()["warnings"] == []


@dataclass
class Forced(Counter):
    __replay__ = False


@pytest.mark.ci
def test_a_shard_that_would_become_slow_waits_for_a_choice(
    tmp_path: Path, end_replay: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replay, "OBJECT_COMPARED_BYTES_MAX", 100)
    with replicate(Counter, directory=tmp_path) as member:
        member.get().note("x" * 100)
        end_replay()
        wait_for(lambda: "__replay__" in str(member.status()["warnings"]), "the warning")
        assert (member.get().add(1), replays(member)) == (1, True)
    refusal = pytest.raises(VersionError, match=r"the object '' is large.*`__replay__ = True`")
    with refusal, replicate(Counter, directory=tmp_path) as member:
        member.wait_ready(TIMEOUT_S)
    with replicate(Forced, directory=tmp_path) as member:
        assert member.get().add(1) == 2
        wait_for(lambda: not replays(member), "the switch")
        assert member.get().note("y") == ["x" * 100, "y"]


@pytest.mark.parametrize("is_replayed", [True, False])
def test_commands_in_both_forms_keep_their_order(is_replayed: bool, end_replay: Any) -> None:
    if not is_replayed:
        end_replay()

    async def together(diary: Any) -> list[int]:
        calls = [diary.write.aio(BERLIN) if at % 2 == 0 else diary.skip.aio() for at in range(6)]
        return await asyncio.gather(*calls)

    with replicate(Diary) as member:
        assert asyncio.run(together(member.get())) == [1, 2, 3, 4, 5, 6]
        assert replays(member) == is_replayed


@dataclass
class Diary:
    pages: int = 0

    @command
    def write(self, at: datetime) -> int:
        return self.skip()

    @command
    def skip(self) -> int:
        self.pages += 1
        return self.pages


class Database:
    """Its state works only on the thread that has made it."""

    def __init__(self) -> None:
        self.thread, self.total = threading.get_ident(), 0

    def snapshot(self) -> int:
        return self.total

    def restore(self, total: int) -> None:
        self.total = total

    @command
    def is_at_home(self) -> bool:
        return self.thread == threading.get_ident()


class Replayed(Database):
    __replay__ = True


@pytest.mark.ci
def test_a_class_with_its_own_snapshot_is_replayed_only_if_it_asks() -> None:
    with replicate(Replayed) as member:
        assert (member.get().is_at_home(), replays(member)) == (True, True)
        assert member.status()["warnings"] == []
    with replicate(Database) as member:
        member.get().is_at_home()
        assert not replays(member)


@pytest.mark.ci
def test_an_object_that_equals_its_defaults_exists_until_it_is_deleted(tmp_path: Path) -> None:
    async def fill(member: Any) -> None:
        for first in range(0, 10_100, 100):
            await asyncio.gather(*(member.get(str(first + it)).add.aio(0) for it in range(100)))

    with replicate(Account, directory=tmp_path, shards=1) as member:
        asyncio.run(fill(member))
        assert (member.delete("7"), len(member.names())) == (True, 10_099)
    with replicate(Account2, directory=tmp_path) as member:
        member.upgrade()
        assert member.get("10099").show()[0] == 0


@pytest.mark.parametrize(
    "namespace", [{"__keep_objects__": 1}, {"__keep_objects__": True, "__replay__": True}]
)
def test_a_wish_to_keep_objects_is_never_ignored(namespace: dict[str, Any]) -> None:
    with pytest.raises(SchemaError, match="__keep_objects__"):
        replicate(make_dataclass("Account", [], bases=(Account,), namespace=namespace))
