"""EVAL and SCRIPT as a client sees them: replies, transactions, limits, and database 0's rules."""

import itertools
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from services.store.redis.conversation import Error, Talk
from services.store.redis.fake_router import NOW_MS, FakeRouter
from services.store.redis.test_session_vs_redis import of_redis, of_session
from support.resp import encoded
from support.store_parts import redis_server

from ringleader.runtime.base.replies import CommandError, ReplyError
from ringleader.runtime.groups import attachments
from ringleader.services.store.lua.sandbox import script_sha
from ringleader.services.store.machine import script_calls, scripts
from ringleader.services.store.machine.store import Store
from ringleader.services.store.machine.supervisor import Supervisor
from ringleader.services.store.redis.commands.known_scripts import COUNTERS

INCR = "return redis.call('incr', KEYS[1])"
SHA = script_sha(INCR.encode())
STOPPED = "ERR The script was stopped and has changed nothing"
OOM = ReplyError("OOM no room")


def with_few_steps() -> Supervisor:
    """Stop a script after 10 steps. In CPU time, a collection of garbage would stop a short one."""
    return Supervisor(0.01, itertools.count(step=0.001).__next__)


@pytest.fixture
def talk() -> Talk:
    """A client in database 1."""
    talk = Talk(FakeRouter(deferred=True))
    talk.line("SELECT 1")
    talk.line("SET first 1")
    talk.line("DEL first")
    return talk


def in_multi(talk: Talk, *commands: tuple[Any, ...]) -> Any:
    talk.line("MULTI")
    assert {talk.ask(*args) for args in commands} == {b"QUEUED"}
    return talk.line("EXEC")


def calling(*args: Any) -> tuple[Any, ...]:
    """The EVAL that makes one call, whose second argument is its key."""
    return "EVAL", "return redis.pcall(unpack(ARGV))", 1, args[len(args) > 1], *args


@pytest.fixture(scope="module")
def redis_path(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    with redis_server(tmp_path_factory.mktemp("redis")) as path:
        yield path


@pytest.mark.needs("redis-server")
@pytest.mark.parametrize("protocol", [2, 3])
def test_the_replies_are_those_of_redis(redis_path: Path, protocol: int) -> None:
    fails = "redis.call('incr', KEYS[1]) redis.call('lpop', KEYS[1])"
    commands = [
        ("SCRIPT", "FLUSH"),
        ("SCRIPT", "KILL"),
        ("EVALSHA", SHA, 1, "n"),
        ("EVAL", INCR, 1, "n"),
        ("EVALSHA", SHA.upper(), 1, "n"),
        ("SCRIPT", "EXISTS", SHA, "x"),
        *(("EVAL", INCR, count, "n") for count in (2, -1, "x")),
        ("EVAL", fails, 1, "n"),
        ("EVALSHA_RO", SHA, 1, "n"),
        ("EVAL_RO", "return {KEYS, ARGV, redis.call('get', KEYS[1])}", 1, "n", "a", "b"),
        calling("HSET", "h", "f", "v"),
        calling("hGetAll", "h"),
        calling("HSCAN", "h", 0),
        calling("ZADD", "z", 1.5, "m"),
        calling("ZRANGE", "z", 0, -1, "WITHSCORES"),
        calling("SADD", "s", "m"),
        calling("SPOP", "s"),
        calling("XADD", "{COUNT}x", "1-1", "f", "v"),
        calling("XREAD", "COUNT", 1, "STREAMS", "{COUNT}x", 0),
        *(calling(*args) for args in (["PING"], ["ECHO", "e"], ["PUBLISH", "c", "m"])),
        *(calling(name) for name in ("NOSUCH", "GET", "MULTI", "LOCK.RELEASE", "SCRIPT.DONE")),
        ("SCRIPT", "FLUSH"),
        ("MULTI",),
        ("EVALSHA", SHA, 1, "n"),
        ("SCRIPT", "LOAD", INCR),
        ("INCR", "n"),
        ("EVALSHA", SHA, 1, "n"),
        ("EVAL", fails, 1, "n"),
        ("EVAL", INCR, 2),
        ("GET", "n"),
        ("EXEC",),
        *(("MULTI",), ("EVAL", "return 7", 0), ("EXEC",)),
        *(("WATCH", "n"), ("EVAL", INCR, 1, "n"), ("MULTI",), ("EVAL", INCR, 1, "n"), ("EXEC",)),
        ("GET", "n"),
    ]
    data = b"".join(encoded(*args) for args in [("HELLO", protocol), ("ECHO", "go"), *commands])
    ours, theirs = of_session(data), of_redis(redis_path, data)
    assert ours.partition(b"\ngo\r")[2].split(b"\r\n") == theirs.partition(b"\ngo\r")[2].split(
        b"\r\n"
    )


def test_a_database_lets_scripts_use_any_key_and_the_time_of_the_log(talk: Talk) -> None:
    talk.router.now_ms = NOW_MS + 7
    script = (
        "redis.call('mset', 'a', 1, 'b', 2) return {redis.call('keys', 'b*'), redis.call('time')}"
    )
    assert talk.ask("EVAL", script, 0) == [[b"b"], [b"%d" % (NOW_MS // 1000), b"7000"]]


def test_database_0_allows_only_the_declared_slots() -> None:
    talk = Talk()
    assert talk.ask(*calling("MSET", "{a}1", 1, "{a}2", 2)) == b"OK"
    assert "outside the slots" in talk.ask(*calling("MSET", "{a}1", 9, "b", 9))
    assert "outside the slots" in talk.ask("EVAL", "return redis.call('get', 'a')", 0)
    for args in (["KEYS", "*"], ["DBSIZE"], ["SCAN", 0], ["RANDOMKEY"]):
        assert "only one shard" in talk.ask(*calling(*args))
    assert talk.line("MGET {a}1 {a}2 b") == [b"1", b"2", None]
    assert in_multi(talk, ("EVAL", "return 1", 0), ("EVAL", INCR, 1, "a"), ("DBSIZE",)) == [1, 1, 3]


@pytest.mark.parametrize(
    ("rest", "why"),
    [
        ("while true do end", "script_ms_max"),
        ("while true do pcall(function() while true do end end) end", "script_ms_max"),
        ("while true do redis.pcall('incr', 'n') end", "one log entry"),
        ("while true do redis.pcall('publish', 'c', 'm') end", "one log entry"),
        ("for i = 1, 99 do redis.call('set', 'k', string.rep('x', 2^10)) end", "one log entry"),
        ("for i = 1, 99 do redis.call('setrange', i, 2^16, 'x') end", "added more than"),
        (
            "local t = {} for i = 1, 500 do t[i] = i end redis.call('sadd', 's', unpack(t)) "
            "for i = 1, 99 do redis.call('sunionstore', i, 's') end",
            "added more than",
        ),
        (
            "for i = 1, 9 do redis.call('sadd', 's', i) end redis.call('srandmember', 's', -5000)",
            "one call",
        ),
    ],
)
def test_a_stopped_script_changes_nothing(
    talk: Talk, monkeypatch: pytest.MonkeyPatch, rest: str, why: str
) -> None:
    limits = {"SCRIPT_ENTRY_WRITES_MAX": 200, "TRANSACTION_BYTES_MAX": 2**16}
    for name, value in (limits | {"SCRIPT_BYTES_MAX": 2**20, "LUA_REPLY_ITEMS_MAX": 2000}).items():
        monkeypatch.setattr(scripts if name.startswith("LUA") else script_calls, name, value)
    if why == "script_ms_max":
        talk.router.supervisor = with_few_steps()
    script = f"redis.call('set', 'w', 1) {rest}"
    talk.line("WATCH w")
    talk.send("EVAL", script, 0)
    count = "EVAL", "return redis.call('dbsize')", 0
    for args in (("MULTI",), ("EVAL", script, 0), count, ("EXEC",), ("DBSIZE",)):
        talk.send(*args)  # these share the script's batch
    error, *_, in_exec, size = talk.read() + talk.commit()
    assert (error[: len(STOPPED)], why in error, in_exec, size) == (STOPPED, True, [error, 0], 0)
    assert talk.router.supervisor.stopped_count == 2


def test_without_room_only_scripts_that_add_no_data_take_effect(talk: Talk) -> None:
    talk.line("RPUSH q a b")
    talk.router.no_space_error = lambda command, *_: OOM if command.denyoom else None  # type: ignore[method-assign]
    push = "redis.call('lpop', 'q') redis.pcall('rpush', 'q', ARGV[1]) return 1"
    assert talk.ask("EVAL", push, 0, "longer") == OOM.text
    assert in_multi(talk, ("LPOP", "q"), ("EVAL", push, 0, "x" * 99)) == OOM.text
    assert in_multi(talk, ("EVAL", "return 1", 0), ("SET", "k", 1)) == OOM.text
    assert talk.ask("EVAL", push, 0, "c") == 1
    assert (talk.line("LRANGE q 0 -1"), talk.line("DBSIZE")) == ([b"b", b"c"], 1)


def test_only_a_script_that_takes_a_job_gets_the_room_for_workers(talk: Talk) -> None:
    add = "redis.call('hmset', ARGV[1], 'f', 1) return redis.call('zadd', 'waiting', 1, ARGV[1])"
    register = "redis.call('sadd', 'bindings', 1) return redis.call('zadd', 'deadlines', 1, 1)"
    take = "redis.call('zpopmin', ARGV[1]) return redis.call('lpush', 'active', ('x'):rep(999))"
    assert [talk.ask("EVAL", add, 0, job) for job in "ab"] == [1, 1]
    refused = "push"
    talk.router.no_space_error = lambda command, *_: OOM if refused in command.flags else None
    assert talk.ask("EVAL", add, 0, "c") == talk.ask("EVAL", take, 0, "empty") == OOM.text
    assert talk.ask("EVAL", take, 0, "waiting") == talk.ask("EVAL", INCR, 1, "n") == 1
    assert talk.ask("EVAL", register, 0) == 1
    refused = "denyoom"
    assert talk.ask("EVAL", take, 0, "waiting") == OOM.text
    assert talk.line("ZRANGE waiting 0 -1") == [b"b"]


@pytest.mark.ci
def test_messages_are_sent_after_the_commit_unless_the_script_is_stopped(talk: Talk) -> None:
    listener = Talk(talk.router, state=talk.state)
    listener.line("SUBSCRIBE c")
    talk.router.supervisor = with_few_steps()
    publish = "redis.call('publish', 'c', ARGV[1]) "
    talk.send("EVAL", publish + "return {false, 1}", 0, "one")
    assert listener.read() == []
    assert talk.commit() == [[None, 1]]
    assert talk.ask("EVAL", publish + "while true do end", 0, "no").startswith(STOPPED)
    failed, count = in_multi(talk, ("EVAL", publish + "error('x')", 0, "two"), ("INCR", "n"))
    assert (type(failed), count) == (Error, 1)
    assert [message[2] for message in listener.read() + listener.commit()] == [b"one", b"two"]


def test_long_replies_reach_a_script_and_its_client(talk: Talk) -> None:
    talk.router.stores[-1].reply_bytes_max = 2**28
    items = [b"%d" % number for number in range(3000)]
    talk.ask("RPUSH", "l", *items)
    talk.ask("HSET", "h", *items)
    assert talk.ask(*calling("LRANGE", "l", 0, -1)) == items
    assert talk.ask(*calling("HGETALL", "h")) == items
    nested = "local l = redis.call('lrange', 'l', 0, -1) return {1, {l, 2}, l}"
    assert talk.ask("EVAL", nested, 0) == [1, [items, 2], items]


def test_each_node_keeps_its_recent_scripts(talk: Talk, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(attachments, "ATTACHMENTS_MAX", 2)
    shas = [talk.ask("SCRIPT", "LOAD", f"return {number}") for number in range(2)]
    assert Talk(talk.router).ask("EVALSHA", shas[0], 0).startswith("NOSCRIPT")
    assert talk.ask("EVALSHA", shas[0], 0) == 0
    assert talk.ask("SCRIPT", "LOAD", "return return").startswith("ERR Error compiling")
    assert talk.ask("EVAL", INCR, 1, "n") == 1
    assert talk.ask("SCRIPT", "EXISTS", *shas, SHA) == [1, 0, 1]


def test_django_redis_does_not_take_a_failure_for_an_overflow() -> None:
    talk = Talk(FakeRouter(1))
    script = """
                    return redis.call('INCRBY', KEYS[1], ARGV[1])
                    """
    assert script_sha(script.encode()) in COUNTERS
    assert talk.ask("EVAL", script, 1, "n", 5) == 5
    talk.router.refusing[0] = ReplyError("CLUSTERDOWN why")
    assert talk.ask("EVAL", script, 1, "n", 5).startswith("NOAUTH")


def test_a_script_cannot_publish_to_a_channel_that_other_nodes_would_refuse(talk: Talk) -> None:
    listener = Talk(talk.router, state=talk.state)
    listener.line("PSUBSCRIBE *")
    refused = talk.ask(*calling("PUBLISH", "c" * 1025, "m"))
    assert refused == talk.ask("PUBLISH", "c" * 1025, "m") + ". The script has changed nothing."
    assert listener.read() + listener.commit() == []


def test_only_the_steps_of_a_script_count_against_its_time() -> None:
    spent = [0.0]

    def working(count: int) -> Any:
        for _ in range(count):
            spent.append(0.1)
            yield
        return count

    supervisor = Supervisor(2, lambda: sum(spent))
    calls = script_calls.ScriptCalls(Store(), lambda *_: None)
    for _ in supervisor.watching(calls, working(15)):
        spent.append(9.0)  # the node serves others
    assert (calls.stop_error, supervisor.kill()) == (None, 0)
    list(supervisor.watching(calls, working(25)))
    assert "it ran for more than 2 s" in calls.stop_error.reply.text


def test_a_stopped_script_gets_each_pause_and_keeps_its_error() -> None:
    def runner(*_: Any) -> Any:
        try:
            yield
        except CommandError:
            yield from (None, None, None)
            raise

    calls = script_calls.ScriptCalls(Store(), lambda *_: None)
    steps = calls.running(runner, scripts.run_args(SHA, b"", [], []), b"")
    next(steps)
    calls.stop_error = CommandError("ERR the first reason")
    assert [next(steps) for _ in range(3)] == [None] * 3
    with pytest.raises(CommandError) as raised:
        next(steps)
    assert raised.value is calls.stop_error


def test_a_script_is_told_which_command_is_missing(talk: Talk) -> None:
    assert talk.ask(*calling("SORT", "jobs")).startswith(talk.ask("SORT", "jobs"))


def test_a_script_returns_doubles_maps_and_sets(talk: Talk) -> None:
    text = "return {{double = 2.5}, {map = {a = {set = {b = true}}}}}"
    assert talk.ask("EVAL", text, 0) == [b"2.5", [b"a", [b"b"]]]


def test_a_script_publishes_a_limited_number_of_messages(talk: Talk) -> None:
    text = "for _ = 1, ARGV[1] do redis.call('publish', 'c', '') end return 1"
    assert talk.ask("EVAL", text, 0, 4096) == 1
    assert talk.ask("EVAL", text, 0, 4097).startswith(STOPPED)


def test_the_script_that_releases_a_lock_need_not_be_loaded(talk: Talk) -> None:
    """Behind a load balancer, SCRIPT LOAD and EVALSHA may reach different nodes."""
    release = "EVALSHA", "c3f8721cbb97f72bc19e972846bd7aaf91901658", 1, "lock", "token"
    talk.line("SET lock token")
    assert (talk.ask(*release), talk.ask(*release)) == (1, 0)
    commands = ("SET", "lock", "token"), release, ("EVAL", INCR, 1, "lock")
    assert in_multi(talk, *commands) == [b"OK", 1, 1]
