"""A command can have a later one run exactly once, and one that raises is undone."""

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Self
from urllib.request import Request, urlopen

import pytest
from runtime.counter import TIMEOUT_S, wait_for
from support.ports import free_ports

from ringleader.errors import MisuseError, SchemaError, SettingError
from ringleader.limits import (
    OBJECT_ALARM_ATTEMPTS,
    OBJECT_ALARM_RETRY_MS_MAX,
    OBJECT_ALARM_RETRY_STEP_MS,
)
from ringleader.replicated import (
    AlarmInfo,
    ArgumentError,
    Member,
    RemoteError,
    VersionError,
    cancel_alarm,
    command,
    get_alarm,
    list_alarms,
    now,
    query,
    replicate,
    set_alarm,
)
from ringleader.replicated.testing import advance_clock, check, local_members
from ringleader.services.objects import jobs
from ringleader.services.objects.models import Model
from ringleader.services.objects.rows import NEVER_MS, RetriedAlarm

HOUR = 3600.0


@dataclass
class Bell:
    rung: list[str] = field(default_factory=list)
    is_broken: bool = False

    @command
    def plan(self, key: str, seconds: float, text: str = "") -> None:
        set_alarm(key, datetime.fromtimestamp(now() + seconds, UTC), self.ring, text or key)

    @command
    def cancel(self, key: str) -> None:
        cancel_alarm(key)

    @command(atomic=False)
    def ring(self, text: str) -> None:
        self.rung.append(None if self.is_broken else text)  # type: ignore[arg-type]
        if text == "raise":
            raise ValueError(text)

    @command
    def set_broken(self, is_broken: bool) -> None:
        self.is_broken = is_broken

    @command(atomic=True)
    def waver(self) -> None:
        self.rung.append("undone")
        self.plan("undone", 0)
        cancel_alarm("kept")
        raise KeyError("no")

    @query
    def heard(self) -> list[str]:
        return self.rung

    @query
    def meddle(self) -> None:
        cancel_alarm("kept")


@pytest.fixture(scope="module")
def member() -> Iterator[Member[Bell]]:
    with replicate(Bell, shards=2) as started:
        yield started


def test_alarms_ring_in_order_unless_they_are_moved_cancelled_or_deleted(member: Any) -> None:
    bell, deleted = member.get("order"), member.get("deleted")
    for key, hours in (("c", 3), ("a", 1), ("b", 9), ("b", 2), ("gone", 1), ("raise", 4), ("d", 9)):
        bell.plan(key, hours * HOUR)
    bell.cancel("gone")
    deleted.plan("a", HOUR)
    member.delete("deleted")
    advance_clock(member, HOUR / 2)
    assert bell.heard() == []
    advance_clock(member, 4 * HOUR)
    assert bell.heard() == ["a", "b", "c", "raise"]
    advance_clock(member, 9 * HOUR)
    assert (bell.heard()[4:], deleted.heard()) == (["d"], [])


def test_an_alarm_wakes_a_watch(member: Any) -> None:
    watch = (bell := member.get("watched")).heard.watch()
    assert watch.next(TIMEOUT_S) == []
    with pytest.raises(TimeoutError, match="no new result"):
        watch.next(timeout=0.05)
    bell.plan("soon", 0.05)
    assert watch.next(TIMEOUT_S) == ["soon"]


def test_an_alarm_that_is_undone_runs_again(member: Any, caplog: Any) -> None:
    (bell := member.get("broken")).set_broken(True)
    bell.plan("a", HOUR)
    advance_clock(member, HOUR + 1)
    wait_for(lambda: "'a' of the object 'broken' runs again in 1 s" in caplog.text, "the warning")
    bell.set_broken(False)
    advance_clock(member, HOUR)
    assert bell.heard() == ["a"]


def test_an_atomic_command_that_raises_changes_nothing(member: Any) -> None:
    (bell := member.get("atomic")).plan("kept", HOUR)
    for waver in (bell.waver, bell.waver.with_key("key"), member.get("absent").waver):
        with pytest.raises(KeyError):
            waver()
    with pytest.raises(RemoteError, match="only a command"):
        bell.meddle()
    advance_clock(member, 2 * HOUR)
    assert (bell.heard(), "absent" in member.names()) == (["kept"], False)
    with pytest.raises(SchemaError, match="replay can undo nothing"):
        replicate(type("Replayed", (Bell,), {"__replay__": True}))


def test_bad_arguments_are_refused(member: Any) -> None:
    bell: Any = Bell()
    set_alarm("key", 0, bell.ring, "an ordinary instance has no alarms")
    for args in (
        ("", 0, bell.ring),
        ("key", float("nan"), bell.ring),
        ("key", datetime(2027, 1, 1), bell.ring),
        ("key", 0, bell.heard),
        ("key", 0, print),
    ):
        with pytest.raises(ArgumentError):
            set_alarm(*args)  # type: ignore[arg-type]
    with pytest.raises(SettingError, match="seconds must be"):
        advance_clock(member, -1)
    with pytest.raises(MisuseError):
        advance_clock(replicate(Bell), 1)


@dataclass
class Bell2(Bell):
    @command
    def ring(self, text: str | None, suffix: str = "!") -> int:  # type: ignore[override]
        self.rung.append(f"{text}{suffix}")
        return 0


@pytest.mark.ci
def test_an_alarm_outlasts_a_restart_a_restore_and_a_new_signature(tmp_path: Path) -> None:
    with replicate(Bell, directory=tmp_path / "data") as member:
        member.get().plan("first", HOUR)
        member.get().plan("second", 3 * HOUR)
        advance_clock(member, 2 * HOUR)
        member.backup(tmp_path / "backup")

    async def go_on(**options: Any) -> list[str]:
        member = await replicate(Bell2, **options).start.aio()
        try:
            await member.wait_ready.aio(TIMEOUT_S)
            await asyncio.to_thread(advance_clock, member, 4 * HOUR)
            return await member.get().heard.aio()
        finally:
            await member.stop.aio()

    for options in ({"directory": tmp_path / "data"}, {"restore": tmp_path / "backup"}):
        assert asyncio.run(go_on(**options)) == ["first", "second!"]


#: Whether `Rates.refresh` can reach its source.
IS_UP = [True]


@dataclass
class Rates:
    updates: int = 0

    @command
    def refresh(self, source: str) -> None:
        assert self.updates == 0 or (alarm := get_alarm("refresh")) is None or alarm.has_failed
        set_alarm("refresh", now() + HOUR, self.refresh, source)
        self.updates += 1
        if not IS_UP[0]:
            raise ConnectionError(source)

    @command
    def replan(self, gone: str, *, keys: list[str]) -> list[str]:
        cancel_alarm(gone)
        for hours, key in enumerate(keys, 5):
            set_alarm(key, now() + hours * HOUR, self.replan, key, keys=[])
        return [alarm.key for alarm in list_alarms()]

    @query
    def state(self) -> tuple[int, list[AlarmInfo]]:
        return self.updates, list_alarms()


def alarm_counts(member: Member[Any]) -> list[int]:
    [shard] = member.status()["objects"]["shards"]
    counts = [shard[f"alarms_{name}"] for name in ("waiting", "overdue", "failed")]  # type: ignore[literal-required]
    line = f'ringleader_object_alarms_failed{{shard="0"}} {counts[2]}.0'
    wait_for(lambda: line in member.metrics(), "the metric")
    return counts


@pytest.mark.ci
def test_the_open_pages_name_no_object_alarm_or_exception(tmp_path: Path) -> None:
    def page(path: str) -> str:
        request = Request(f"http://127.0.0.1:{port}{path}", headers={"ringleader-query": "1"})
        with urlopen(request, timeout=TIMEOUT_S) as response:
            return str(response.read().decode())

    [port], IS_UP[0] = free_ports(1), True
    with replicate(Rates, directory=tmp_path, http_port=port) as member:
        member.get("ann@example.com").refresh("4111-1111")
        IS_UP[0] = False
        for _ in range(OBJECT_ALARM_ATTEMPTS):
            advance_clock(member, HOUR + 1)
        assert alarm_counts(member) == [1, 0, 1]
        wait_for(lambda: "alarms" in page("/console/now"), "the warning")
        shown = " ".join(map(page, ("/status", "/health/all", "/metrics", "/console/now")))
        for private in "ann@example.com", "'refresh'", "4111-1111":
            assert (private in member.status()["warnings"][0], private in shown) == (True, False)


@pytest.mark.ci
def test_an_alarm_that_raises_runs_again_also_after_it_has_failed(tmp_path: Path) -> None:
    IS_UP[0] = True
    with replicate(Rates, directory=tmp_path) as member:
        (rates := member.get()).refresh("bank")
        [first] = rates.state()[1]
        assert first[2:] == ("refresh", ("bank",), 0, "", False)
        assert (alarm_counts(member), member.status()["warnings"]) == ([1, 0, 0], [])
        IS_UP[0] = False
        advance_clock(member, HOUR + 1)
        updates, [late] = rates.state()
        assert (updates, late.at, late.error) == (1, first.at, "ConnectionError: bank")
        assert alarm_counts(member) == [1, 1, 0]
        assert "overdue alarms (1)" in member.status()["warnings"][0]
        IS_UP[0] = True
        advance_clock(member, HOUR / 2)
        assert (rates.state()[0], alarm_counts(member)) == (2, [1, 0, 0])
        IS_UP[0] = False
        for _ in range(OBJECT_ALARM_ATTEMPTS):
            advance_clock(member, HOUR + 1)
    with replicate(Rates, directory=tmp_path) as member:
        member.wait_ready(TIMEOUT_S)
        advance_clock(member, 99 * HOUR)
        updates, [failed] = (rates := member.get()).state()
        assert (updates, failed.has_failed) == (2, True)
        assert failed.failures > OBJECT_ALARM_ATTEMPTS
        assert alarm_counts(member) == [1, 0, 1]
        assert "'refresh' of the object '': ConnectionError: bank" in member.status()["warnings"][0]
        IS_UP[0] = True
        advance_clock(member, OBJECT_ALARM_RETRY_MS_MAX / 1000 + 1)
        assert rates.state()[0] == 3
        assert (alarm_counts(member), member.status()["warnings"]) == ([1, 0, 0], [])


@pytest.mark.ci
def test_an_alarm_that_an_earlier_release_has_stopped_runs_only_if_it_is_set_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def stopped(due_ms: int, *rest: Any) -> RetriedAlarm:
        return RetriedAlarm(NEVER_MS, *rest[:2], OBJECT_ALARM_ATTEMPTS, *rest[3:])

    IS_UP[0] = True
    with monkeypatch.context() as patches, replicate(Rates, directory=tmp_path) as member:
        patches.setattr(jobs, "RetriedAlarm", stopped)
        member.get().refresh("bank")
        IS_UP[0] = False
        advance_clock(member, HOUR + 1)
    IS_UP[0] = True
    with replicate(Rates, directory=tmp_path) as member:
        member.wait_ready(TIMEOUT_S)
        advance_clock(member, 99 * HOUR)
        updates, [failed] = (rates := member.get()).state()
        assert (updates, failed.has_failed, alarm_counts(member)) == (1, True, [0, 0, 1])
        assert "only if a command sets them again" in member.status()["warnings"][1]
        rates.refresh("bank")
        assert (alarm_counts(member), member.status()["warnings"]) == ([1, 0, 0], [])


@pytest.mark.ci
def test_advance_clock_goes_on_from_the_time_before_a_restart(tmp_path: Path) -> None:
    IS_UP[0] = True
    with replicate(Rates, directory=tmp_path) as member:
        member.get().refresh("bank")
    for updates in range(2, 5):
        with replicate(Rates, directory=tmp_path) as member:
            advance_clock(member, HOUR + 1)
            assert member.get().state()[0] == updates


def test_alarms_that_have_failed_run_at_common_times() -> None:
    with replicate(Bell) as member:
        (bell := member.get()).set_broken(True)
        for key in "abcde":
            bell.plan(key, 0)
        for _ in range(OBJECT_ALARM_ATTEMPTS):
            advance_clock(member, HOUR)
        [machine] = member._calls.machines.values()
        assert machine.rows is not None
        times_ms = [due[0] for due in machine.rows.schedule.due(NEVER_MS, 9)]
    assert [at % OBJECT_ALARM_RETRY_STEP_MS for at in times_ms] == [0] * 5


def test_an_alarm_that_is_undone_fails_too_and_runs_when_it_can() -> None:
    with replicate(Bell) as member:
        (bell := member.get()).set_broken(True)
        bell.plan("a", 0)
        for _ in range(OBJECT_ALARM_ATTEMPTS + 1):
            advance_clock(member, HOUR)
        assert alarm_counts(member) == [1, 0, 1]
        bell.set_broken(False)
        advance_clock(member, HOUR)
        assert (bell.heard(), alarm_counts(member)) == (["a"], [0, 0, 0])


@pytest.mark.ci
@pytest.mark.daily("10")
@pytest.mark.parametrize("count", [10, 1000])
def test_a_method_reads_its_alarms_with_its_own_changes(count: int) -> None:
    keys = [*map(str, range(count))]
    with replicate(Rates) as member:
        watch = (rates := member.get()).state.watch()
        assert rates.replan("none", keys=keys) == keys
        wait_for(lambda: len(watch.next(TIMEOUT_S)[1]) == count, "the watch")
        assert rates.replan("1", keys=["new"]) == ["0", "new", *keys[2:]]
        assert rates.state()[1][0].args == rates.state.local()[1][0].args == ("0", [])
        assert member.get("other").state() == Rates().state() == (0, [])


@dataclass
class RenamedBell(Bell):
    @command
    def ring(self, words: str) -> None:
        self.rung.append(words)


@dataclass
class UpgradedBell(RenamedBell):
    volume: int = 0

    @classmethod
    def upgrade(cls, old: Bell) -> Self:
        return cls(old.rung)


@pytest.mark.ci
def test_a_class_that_would_strand_alarms_is_refused(tmp_path: Path) -> None:
    stranded = r"alarms wait for the command ring\(text: str\), which \w+ lacks"
    with replicate(Bell, directory=tmp_path) as member:
        member.get().plan("a", HOUR)
    with (
        pytest.raises(VersionError, match=stranded),
        replicate(RenamedBell, directory=tmp_path) as it,
    ):
        it.wait_ready(TIMEOUT_S)
    with replicate(UpgradedBell, directory=tmp_path) as member:
        with pytest.raises(RemoteError, match=stranded):
            member.upgrade()
        advance_clock(member, HOUR + 1)
        member.upgrade()
        assert member.get().heard() == ["a"]


@pytest.mark.ci
def test_a_class_may_drop_the_command_of_an_alarm_that_has_failed(tmp_path: Path) -> None:
    with replicate(Bell, directory=tmp_path) as member:
        member.get().set_broken(True)
        member.get().plan("a", 0)
        for _ in range(OBJECT_ALARM_ATTEMPTS):
            advance_clock(member, HOUR)
    for hours in 99, 199:
        with replicate(RenamedBell, directory=tmp_path) as member:
            member.wait_ready(TIMEOUT_S)
            advance_clock(member, hours * HOUR)
            assert (member.get().heard(), alarm_counts(member)) == ([], [1, 0, 1])
            assert "the class lacks ring(text: str)" in member.status()["warnings"][0]


@pytest.mark.ci
def test_alarms_that_an_earlier_release_has_stranded_are_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with replicate(Bell, directory=tmp_path) as member:
        member.get().plan("a", HOUR)
    with monkeypatch.context() as patches:
        patches.setattr(Model, "stranded", lambda *_: "")
        with replicate(RenamedBell, directory=tmp_path) as member:
            member.get().ring("now")
    with replicate(RenamedBell, directory=tmp_path) as member:
        member.wait_ready(TIMEOUT_S)
        assert "alarms wait for the command ring(text: str)" in member.status()["warnings"][0]


@pytest.mark.soak
def test_alarms_ring_once_through_a_failover() -> None:
    keys = [str(number) for number in range(300)]
    with local_members(Bell) as members:
        for at, key in enumerate(keys):
            members[0].get().plan(key, at / 100)
        leader = members[0].status()["shards"][0]["leader"]
        next(it for it in members if it.name == leader).stop()
        advance_clock(others := [it for it in members if it.name != leader], HOUR)
        assert sorted(others[0].get().heard()) == sorted(keys)


def test_check_runs_the_alarms() -> None:
    heard = []
    check(
        Bell,
        lambda bell, random: bell.plan(str(random.random()), random.random() / 10),
        invariant=lambda bell: heard.append(len(bell.rung)),
        seeds=[1],
        steps=15,
    )
    assert max(heard) > 3
