"""A command can have a later one run exactly once, and an atomic one is undone if it raises."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from runtime.counter import TIMEOUT_S, wait_for

from ringleader.errors import MisuseError, SchemaError, SettingError
from ringleader.replicated import (
    ArgumentError,
    Member,
    RemoteError,
    VersionError,
    cancel_alarm,
    command,
    now,
    query,
    replicate,
    set_alarm,
)
from ringleader.replicated.testing import advance_clock, check, local_members
from ringleader.runtime.datadir import level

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

    @command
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


def test_alarms_ring_once_through_a_failover() -> None:
    keys = [str(number) for number in range(300)]
    with local_members(Bell) as members:
        for at, key in enumerate(keys):
            members[0].get().plan(key, at / 100)
        leader = members[0].status()["shards"][0]["leader"]
        next(it for it in members if it.name == leader).stop()
        advance_clock(others := [it for it in members if it.name != leader], HOUR)
        assert sorted(others[0].get().heard()) == sorted(keys)


def test_an_alarm_waits_for_the_feature_level(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(level, "founding_level", lambda own, peers: 6)
    with replicate(Bell) as member, pytest.raises(VersionError, match="needs feature level 7"):
        member.get().plan("a", 0)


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
