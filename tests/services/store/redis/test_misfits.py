"""A node counts what it refuses unlike Redis, and records what needs one shard in database 0."""

from typing import Any

import pytest
from services.store.redis.conversation import Talk
from services.store.redis.fake_router import FakeRouter

from ringleader.limits import LUA_TEXT_BYTES_MAX, MISFIT_MODULE_NAMES_MAX, MISFIT_WARNING_S
from ringleader.runtime.membership.planner.requests import AdminReply


@pytest.mark.parametrize(
    ("lines", "name"),
    [
        ("GeoPos a b", "geopos"),
        ("HEXPIRE a 1", "hexpire"),
        ("JSON.GET a", "json.get"),
        ("secret", "other"),
        ("CLIENT PAUSE 1", "client|pause"),
        ("CLIENT TRACKING ON", "client|tracking"),
        ("CONFIG SET requirepass secret", "config|set"),
        ("MULTI; CLIENT UNBLOCK 1; EXEC", "client|unblock"),
        ("OBJECT FREQ a", "object|freq"),
        ("RENAME a b", "rename"),
        ("CLIENT MAINT_NOTIFICATIONS ON", None),  # clients try this on every connection
        ("SET a b; INCR a", None),
        ("GET", None),
    ],
)
def test_a_refusal_is_counted_and_logged_once(lines: str, name: str | None) -> None:
    logged: list[Any] = []
    talk = Talk(warn=lambda event, **fields: logged.append(fields))
    for line in 3 * lines.split(";"):
        talk.line(line)
    assert +talk.state.misfits.commands == ({name: 3} if name else {})
    assert [it["command"] for it in logged] == [name] * bool(name)
    assert "secret" not in str(logged)
    assert talk.state.errors_count == 3 or "EXEC" in lines


@pytest.mark.parametrize("is_in_transaction", [False, True])
@pytest.mark.parametrize(
    ("text", "runs", "count"),
    [
        ("#!lua\nreturn 1", True, 0),
        ("#!lua flags= \r\nreturn 1", True, 0),
        ("#!lua flags=no-writes\nreturn 1", False, 1),
        pytest.param(f"--{'x' * LUA_TEXT_BYTES_MAX}\nreturn 1", False, 1, id="too long"),
        ("local function f(a, b, c, d, e, ...) end return 1", False, 1),
        ("return return", False, 0),
    ],
)
def test_a_script_that_only_redis_compiles_is_counted(
    text: str, runs: bool, count: int, is_in_transaction: bool
) -> None:
    talk, script = Talk(), ("EVAL", text, 0)
    for command in [("MULTI",), script, ("EXEC",)] if is_in_transaction else [script]:
        reply = talk.ask(*command)
    assert (reply in (1, [1]), talk.state.misfits.commands["eval"]) == (runs, count)


def test_labels_are_bounded_and_the_warning_ends() -> None:
    now_s = [0.0]
    talk = Talk(clock_s=lambda: now_s[0])
    for number in range(400):
        talk.line(f"{'m' * (1 + number % 10)}.{'c' * (1 + number // 10)}")
    talk.line("BITOP")
    assert len(talk.state.misfits.commands) == MISFIT_MODULE_NAMES_MAX + 2
    assert "BITOP" in talk.state.misfits.warnings()[0]
    now_s[0] += MISFIT_WARNING_S
    assert not talk.state.misfits.warnings()


def test_a_subscription_to_events_that_are_off_is_logged() -> None:
    logged: list[str] = []
    Talk(warn=lambda event, **fields: logged.append(event)).line("PSUBSCRIBE __keyspace*:routes*")
    assert "notify-keyspace-events" in logged[0]


@pytest.mark.parametrize(
    ("lines", "relies"),
    [
        ("SUNION {a}1 {a}2; SUNION a b", True),
        ("ZUNIONSTORE a 1 b", True),
        ("XREAD STREAMS a b 0 0", True),
        ("MULTI; LMOVE a b LEFT LEFT; EXEC", True),
        ("LMOVE a b LEFT LEFT; MSET a 1 b 2; RENAME {a}1 {a}2; MULTI; DEL a b; EXEC", False),
        ("SELECT 1; RENAME a b; MULTI; RENAME a b; EXEC", False),
    ],
)
def test_what_a_split_would_break_is_recorded(lines: str, relies: bool) -> None:
    router: Any = FakeRouter(1)
    talk, asked = Talk(router), []
    router.change_map = lambda request, by, done: asked.append(done)
    talk.state.policy.has_one_shard = True
    for line in 2 * lines.split(";"):
        talk.line(line)
    assert len(asked) == relies
    if relies:
        asked[0](AdminReply("later"))
        assert len(asked) == 2
