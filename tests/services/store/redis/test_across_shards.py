"""MULTI, WATCH, MSET, MSETNX and LMOVE across shards, on three nodes without processes."""

from time import thread_time
from typing import Any

import pytest
from services.store.lua.running import used_bytes
from services.store.redis.conversation import Talk
from services.store.redis.fake_router import FakeRouter
from services.store.redis.nodes import KEYS, Client, Cluster
from support.node_group import NAMES

from ringleader.limits import MSETNX_KEYS_MAX
from ringleader.runtime.base.replies import CommandError, ReplyError
from ringleader.runtime.base.scheduler import DeferredReply, Semaphore
from ringleader.runtime.config.slots import slot_of
from ringleader.runtime.groups.replica import BUSY
from ringleader.runtime.groups.routing import PENDING
from ringleader.runtime.groups.stale_reads import StaleReads
from ringleader.services.store.lua.sandbox import Sandbox
from ringleader.services.store.machine import scripts, two_phase
from ringleader.services.store.machine.commands import COMMANDS, divided
from ringleader.services.store.machine.cross_shard import CROSSSLOT, SPLIT_MEANWHILE
from ringleader.services.store.machine.supervisor import Supervisor
from ringleader.services.store.redis.commands import keyspace, transactions
from ringleader.services.store.transactions.attempt import Attempt
from ringleader.services.store.transactions.recovery import Recovery

OK, QUEUED = b"OK", b"QUEUED"


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


def test_a_transaction_keeps_its_place_in_a_pipeline(cluster: Cluster) -> None:
    replies = cluster.ask(
        "SET X 1;MULTI;INCR X;MSET Y 5 Z 6;MGET Z X Y;PING;EXISTS X Y Y;DEL Y Z;EXEC;GET X;GET Y"
    )
    assert replies == [
        OK,
        OK,
        *[QUEUED] * 6,
        [2, OK, [b"6", b"2", b"5"], b"PONG", 3, 2],
        b"2",
        None,
    ]
    assert cluster.coordinators["c"].committed == 1


@pytest.mark.parametrize("changed", ["X", "Y", "other"])
def test_a_watch_on_any_shard_stops_all_of_the_transaction(cluster: Cluster, changed: str) -> None:
    client = Client(cluster, "a")
    assert client.ask("WATCH X Y;MULTI;SET Y mine;SET Z mine") == [OK, OK, QUEUED, QUEUED]
    cluster.ask(f"SET {changed} theirs")
    expected = [[OK, OK], b"mine"] if changed == "other" else [None, None]
    assert client.ask("EXEC;GET Z") == expected


@pytest.mark.parametrize("begin", ["READONLY;GET X;WATCH X", "WATCH X;READONLY;GET X"])
def test_no_read_is_stale_while_keys_are_watched(
    cluster: Cluster, monkeypatch: Any, begin: str
) -> None:
    client = Client(cluster, "c")
    monkeypatch.setattr(StaleReads, "read", lambda *args: b"stale")
    cluster.ask("SET X new")
    client.ask(begin)
    replies = client.ask("GET X;MULTI;SET Y 1;EXEC;GET X")
    assert replies == [b"new", OK, QUEUED, [OK], b"stale"]


def test_scripts_run_in_their_shards_and_messages_are_sent_once() -> None:
    talk = Talk()
    listener = Talk(talk.router, state=talk.state)
    listener.line("SUBSCRIBE news")
    script = "redis.call('publish', 'news', KEYS[1]) return redis.call('incr', KEYS[1])"
    talk.line("MULTI")
    for args in (
        ("EVAL", script, 1, "a"),
        ("EVALSHA", "0" * 40, 0),
        ("EVAL", "return 7", 0),
        ("PUBLISH", "news", "done"),
        ("EVAL", script, 1, "b"),
    ):
        assert talk.ask(*args) == QUEUED
    assert listener.commit() == []
    first, unknown, *others = talk.line("EXEC")
    assert (first, unknown[:8], others) == (1, "NOSCRIPT", [7, 1, 1])
    assert sorted(message[2] for message in listener.commit()) == [b"a", b"b", b"done"]


def test_a_failed_transaction_publishes_nothing_and_messages_are_bounded(monkeypatch: Any) -> None:
    monkeypatch.setattr(transactions, "TRANSACTION_MESSAGES_MAX", 1)
    talk = Talk()
    listener = Talk(talk.router, state=talk.state)
    listener.line("SUBSCRIBE news")
    lines = ("WATCH a", "SET a 1", "MULTI", "SET b 1", "PUBLISH news x", "EXEC")
    assert [talk.line(line) for line in lines][-1] is None
    lines = ("MULTI", "PUBLISH news x", "PUBLISH news y", "EXEC")
    *_, refusal, outcome = (talk.line(line) for line in lines)
    assert "at most 1 PUBLISH" in refusal
    assert outcome.startswith("EXECABORT")
    assert listener.commit() == []


def test_commands_without_keys_run_afterwards(cluster: Cluster) -> None:
    assert cluster.ask("MULTI;DBSIZE;SET X 1;SET Y 1;EXEC")[-1] == [2, OK, OK]


def test_flushdb_keeps_its_place_and_empties_all_shards(cluster: Cluster) -> None:
    replies = cluster.ask("MSET X 1 Y 1 Z 1;MULTI;GET X;FLUSHDB;SET Y 2;EXEC;MGET X Y Z")
    assert replies[-2:] == [[b"1", OK, OK], [None, b"2", None]]


@pytest.mark.parametrize(
    "line",
    ["MSETNX a 1 b 1", "LMOVE a b LEFT LEFT", "BRPOPLPUSH a b 0", "RENAME a b", "EVAL 1 2 a b"],
)
def test_what_cannot_be_divided_is_refused_when_it_is_queued(line: str) -> None:
    talk = Talk()
    assert [talk.line("MULTI"), talk.line("SET a 1")] == [OK, QUEUED]
    assert talk.line(line.replace("EVAL 1", "EVAL return")).startswith("CROSSSLOT")
    assert talk.line("EXEC").startswith("EXECABORT")


def test_long_commands_are_divided_and_merged_in_order() -> None:
    talk = Talk()
    keys = [b"k%d" % number for number in range(5000)]
    assert talk.ask("MSET", *[word for each in keys for word in (each, each)]) == OK
    talk.line("MULTI")
    for name in ("MGET", "TOUCH", "UNLINK", "EXISTS"):
        talk.ask(name, *keys, keys[0])
    assert talk.line("EXEC") == [[*keys, keys[0]], 5001, 5000, 0]


def test_an_mset_is_atomic_unless_it_is_too_large(cluster: Cluster, monkeypatch: Any) -> None:
    monkeypatch.setattr(keyspace, "MSET_ATOMIC_KEYS_MAX", 2)
    assert cluster.ask("MSET X 1 Y 1;MSET X 2 Y 2 Z 2;MGET X Y Z") == [OK, OK, [b"2"] * 3]
    assert cluster.coordinators["c"].committed == 1


def test_one_of_several_msetnx_wins(cluster: Cluster) -> None:
    clients = [Client(cluster, name).send(f"MSETNX X {name} Y {name} Z {name}") for name in NAMES]
    replies = [client.replies()[0] for client in clients]
    assert sorted(replies) == [0, 0, 1]
    assert cluster.ask("MGET X Y Z") == [[NAMES[replies.index(1)].encode()] * 3]
    assert not any(cluster.store(shard).keys.watched for shard in range(3))


def test_a_too_large_msetnx_changes_nothing() -> None:
    talk = Talk()
    assert f"at most {MSETNX_KEYS_MAX} keys" in talk.ask("MSETNX", *range(2 * MSETNX_KEYS_MAX + 2))
    assert talk.line("DBSIZE") == 0


def test_competing_moves_each_get_an_element_of_their_own(cluster: Cluster) -> None:
    cluster.ask("RPUSH X 0 1 1 2 3 4 5 6")
    clients = [Client(cluster, name).send("LMOVE X Y LEFT RIGHT") for name in NAMES * 3]
    moved = [client.replies()[0] for client in clients]
    elements = b"0 1 1 2 3 4 5 6".split()
    assert sorted(filter(None, moved)) == elements
    assert cluster.ask("LRANGE Y 0 -1;EXISTS X") == [elements, 0]


@pytest.mark.parametrize(
    "line", ["LMOVE X Y RIGHT LEFT", "RPOPLPUSH X Y", "BRPOPLPUSH X Y 0", "BRPOPLPUSH X Y 0.1"]
)
def test_a_move_that_is_always_overtaken_times_out_or_waits_again(
    cluster: Cluster, monkeypatch: Any, line: str
) -> None:
    state, delayed = cluster.states["c"], []
    execute = state.transactions.execute
    monkeypatch.setattr(state.transactions, "execute", lambda *it: delayed.append(it) or PENDING)
    cluster.ask("RPUSH X 0")
    client, pushed = Client(cluster, "c").send(line), [b"0"]
    deadline_s = state.router.clock.now_s() + state.router.timeout_s
    cluster.until(lambda: delayed)
    while delayed:  # another client pushes between each read and its transaction
        assert state.router.clock.now_s() < deadline_s + 0.1
        pushed.append(b"%d" % len(pushed))
        cluster.ask(f"RPUSH X {pushed[-1].decode()}", "a")
        cluster.tick(20)
        assert execute(*delayed.pop()) is PENDING
        cluster.until(lambda: delayed or not state.last_on_slot)
    assert state.router.clock.now_s() >= deadline_s
    assert cluster.ask("LRANGE X 0 -1;EXISTS Y") == [pushed, 0]
    monkeypatch.undo()
    for args in delayed:
        execute(*args)
    (reply,) = client.replies()
    assert reply == pushed[-1] if line.startswith("B") else reply.startswith("TRYAGAIN")
    assert (state.blocking.commands, state.blocking.unsettled_count) == ({}, 0)
    cluster.until(cluster.is_clean)


def test_blocked_moves_keep_their_places_in_a_long_line(cluster: Cluster) -> None:
    state, earlier = cluster.states["c"], DeferredReply()
    cluster.ask("RPUSH X 0 1 2 3")
    state.last_on_slot[slot_of(KEYS["X"])] = earlier
    first, gone, last = (Client(cluster, "c").send("BLMOVE X Y LEFT RIGHT 0") for _ in range(3))
    late_s = state.router.clock.now_s() + 2 * state.router.timeout_s
    cluster.until(lambda: state.router.clock.now_s() > late_s, 2000)
    gone.session.ending.close()
    earlier.resolve(None)
    assert first.replies() + last.replies() == [b"0", b"1"]
    assert cluster.ask("LRANGE X 0 -1") == [[b"2", b"3"]]


def test_a_blocked_move_ends_behind_a_lock_that_stays(cluster: Cluster, monkeypatch: Any) -> None:
    cluster.ask("RPUSH X job")
    monkeypatch.setattr(Attempt, "on_prepared", lambda *args: None)
    monkeypatch.setattr(Recovery, "poll", lambda self: None)
    Client(cluster, "c").send("MULTI;RPUSH Y 1;SET Z 1;EXEC")
    cluster.until(lambda: cluster.store(1).locked)
    client = Client(cluster, "a").send("BLMOVE X Y LEFT LEFT 0.5")
    cluster.until(lambda: client.session.closing, 1000)
    assert client.data == b""


def test_an_outage_closes_a_whole_line_of_blocked_moves(cluster: Cluster) -> None:
    cluster.ask("RPUSH X 0 1 2 3")
    state = cluster.states["a"]
    state.transactions.router.leaders.reachable_leader = lambda shard: None if shard == 1 else "a"
    clients = [Client(cluster, "a").send("BLMOVE X Y LEFT RIGHT 0") for _ in range(4)]
    late_s = state.router.clock.now_s() + 2.5 * state.router.timeout_s
    cluster.until(lambda: state.router.clock.now_s() > late_s, 2000)
    assert [(it.data, it.session.closing) for it in clients] == [(b"", True)] * 4


@pytest.mark.parametrize(
    ("line", "write", "reply"),
    [
        ("BLPOP X 0", "RPUSH X e", [KEYS["X"], b"e"]),
        ("XREAD BLOCK 0 STREAMS X 0", "XADD X 1-1 f v", [[KEYS["X"], [[b"1-1", [b"f", b"v"]]]]]),
    ],
)
def test_a_blocking_command_outlasts_a_full_queue(
    cluster: Cluster, monkeypatch: Any, line: str, write: str, reply: Any
) -> None:
    cluster.ask(write)
    refused, blocking = [], cluster.states["c"].blocking
    monkeypatch.setattr(blocking, "execute", lambda *it: refused.append(it[4].resolve(BUSY)))
    client = Client(cluster, "c").send(line)
    cluster.until(lambda: len(refused) == 3)
    monkeypatch.undo()
    assert client.replies() == [reply]


def test_a_move_to_a_key_of_another_type_changes_nothing(cluster: Cluster) -> None:
    *_, empty, _, refusal, left = cluster.ask(
        "SET Y 1;RPOPLPUSH X Y;RPUSH X e;RPOPLPUSH X Y;LLEN X"
    )
    assert (empty, refusal[:9], left) == (None, "WRONGTYPE", 1)


def test_a_long_element_is_moved_whole(cluster: Cluster) -> None:
    element = "e" * 2**21
    assert cluster.ask(f"RPUSH X {element};RPOPLPUSH X Y;LPOP Y")[1:] == [element.encode()] * 2


def test_blocked_moves_share_the_elements_and_one_times_out(cluster: Cluster) -> None:
    clients = [Client(cluster, name).send("BLMOVE X Y LEFT RIGHT 0.5") for name in NAMES]
    cluster.tick(5)
    cluster.ask("MULTI;RPUSH X 1 2;SET Z 1;EXEC")
    assert {client.replies()[0] for client in clients} == {b"1", b"2", None}
    assert cluster.ask("LRANGE Y 0 -1") == [[b"1", b"2"]]
    assert not any(
        it.blocking.commands or it.blocking.unsettled_count for it in cluster.states.values()
    )


def test_a_script_across_shards_sees_its_own_writes(cluster: Cluster) -> None:
    script = """
        redis.call('mset', KEYS[1], 1, KEYS[2], 2)
        redis.call('incr', KEYS[2])
        redis.call('rpush', '{' .. KEYS[1] .. '}list', 'a', 'b')
        return {
            redis.call('mget', KEYS[2], KEYS[1]),
            redis.call('lrange', '{' .. KEYS[1] .. '}list', 0, -1),
            redis.pcall('lpop', KEYS[1]).err:sub(1, 9),
        }"""
    (reply,) = Client(cluster, "c").eval(script, "X", "Y").replies()
    assert reply == [[b"3", b"1"], [b"a", b"b"], b"WRONGTYPE"]
    assert cluster.ask("MGET X Y;DBSIZE") == [[b"1", b"3"], 3]


def test_a_dry_run_repeats_the_writes_that_its_keys_depend_on(cluster: Cluster) -> None:
    script = """
        local old, new, stream = '{' .. KEYS[1] .. '}old', KEYS[1], KEYS[2]
        redis.call('set', new, 'lost')
        redis.call('set', old, 1)
        redis.call('incr', old)
        redis.call('rename', old, new)
        redis.call('append', old, 'again')
        return {redis.call('mget', old, new), redis.call('xadd', stream, '1-*', 'f', '*')}"""
    assert Client(cluster, "c").eval(script, "X", "Y").replies() == [[[b"again", b"2"], b"1-0"]]


@pytest.mark.ci
def test_a_dry_run_leaves_out_the_writes_to_other_keys(monkeypatch: Any) -> None:
    monkeypatch.setattr(scripts, "SCRIPT_TRY_STEPS_MAX", 2)
    script = "for i = 1, 400 do redis.call('incr', '{a}' .. i % ARGV[1]) end"
    assert "too much work" in Talk().ask("EVAL", script, 2, "a", "b", 1)
    assert Talk().ask("EVAL", script, 2, "a", "b", 100) is None


@pytest.mark.ci
def test_a_script_that_saw_half_a_transaction_begins_again(cluster: Cluster) -> None:
    script = """
        local first = redis.call('get', KEYS[1])
        for i = 1, 30 do
            local second = redis.call('get', KEYS[2])
            while first ~= second do end
        end
        return first"""
    cluster.ask("MSET X 1 Y 1")
    reader = Client(cluster, "c")
    reader.session.state.supervisor = Supervisor(cpu_s=thread_time)
    reader.eval(script, "X", "Y")
    writer = "redis.call('mget', KEYS[1], KEYS[2]) redis.call('mset', KEYS[1], 2, KEYS[2], 2)"
    assert Client(cluster, "a").eval(writer, "X", "Y").replies() == [None]
    assert reader.replies() == [b"2"]


def test_competing_scripts_and_writes_lose_no_update(cluster: Cluster) -> None:
    script = """
        local sum = redis.call('get', KEYS[1]) + 1
        redis.call('set', KEYS[1], sum)
        return redis.call('rpush', KEYS[2], sum)"""
    cluster.ask("SET X 0")
    clients = [Client(cluster, name).eval(script, "X", "Y") for name in NAMES * 2]
    for _ in range(10):
        cluster.ask("INCRBY X 100")
    assert sorted(client.replies()[0] for client in clients) == [1, 2, 3, 4, 5, 6]
    total, sums = cluster.ask("GET X;LRANGE Y 0 -1")
    assert (total, [int(it) % 100 for it in sums]) == (b"1006", [1, 2, 3, 4, 5, 6])
    assert not any(state.last_on_slot for state in cluster.states.values())


@pytest.mark.ci("while true do end-was stopped")
@pytest.mark.parametrize(
    ("call", "error"),
    [
        ("redis.pcall('rename', KEYS[1], KEYS[2])", "call RENAME with keys in several shards"),
        ("redis.pcall('lrange', KEYS[2], 0, -1)", "too much work"),
        ("while true do end", "was stopped"),
    ],
)
def test_a_refused_script_across_shards_changes_nothing(call: str, error: str) -> None:
    talk = Talk()
    if error == "was stopped":
        talk.state.supervisor = Supervisor(0.05, thread_time)
    talk.ask("RPUSH", "b", *range(30_000))
    assert error in talk.ask("EVAL", f"redis.call('set', KEYS[1], 1) {call}", 2, "a", "b")
    assert talk.line("EXISTS a") == 0


def test_a_refused_script_across_shards_frees_its_memory() -> None:
    talk = Talk()
    sandbox = talk.state.scripts.sandbox = Sandbox()
    script = """
        local strings = {}
        for i = 1, 100 do strings[i] = ('x'):rep(2^16 + i) end
        redis.call('set', KEYS[1], 1)
        redis.call('rename', KEYS[1], KEYS[2])"""
    assert "call RENAME with keys in several shards" in talk.ask("EVAL", script, 2, "a", "b")
    assert used_bytes(sandbox) < 2**20
    assert talk.line("EXISTS a") == 0


def test_scripts_across_shards_wait_for_a_lua_state() -> None:
    first = Talk(FakeRouter(deferred=True))
    state = first.state
    state.scripts.sandbox, state.spanning_scripts = Sandbox(), Semaphore(2)
    talks = [Talk(first.router, state=state) for _ in range(6)]
    # It waits in the middle, for the watch of a key that it has not declared.
    script = "return redis.call('incr', KEYS[1]) + redis.call('incr', '{' .. KEYS[9] .. '}')"
    for number, talk in enumerate(talks):
        talk.send("EVAL", script, 9, *(f"{number}:{at}" for at in range(9)))
    assert [talk.commit() for talk in talks] == [[2]] * 6
    assert len(state.scripts.sandbox._idle) == 2


def test_a_script_across_shards_keeps_its_writes_after_an_ordinary_error() -> None:
    talk = Talk()
    script = "redis.call('set', KEYS[1], 1) redis.call('lpop', KEYS[1])"
    assert "WRONGTYPE" in talk.ask("EVAL", script, 2, "a", "b")
    assert talk.line("GET a") == b"1"
    assert "read-only" in talk.ask("EVAL_RO", script, 2, "a", "b")


SEVERAL_SLOTS = [
    "MULTI;SET a 1;SET b 1;EXEC",
    "MSET a 1 b 1",
    "MSETNX a 1 b 1",
    "LMOVE a b LEFT LEFT",
    "EVAL return 2 a b",
]


def begun_three_times(lines: str, stable_shards: set[int]) -> Talk:
    talk = Talk(FakeRouter(1, deferred=True))
    talk.state.stable_shards = stable_shards
    for line in lines.split(";") * 3:
        talk.send(*line.split())
    return talk


@pytest.mark.parametrize("lines", SEVERAL_SLOTS)
def test_only_a_stable_shard_takes_a_pipeline_at_once(lines: str) -> None:
    stable, other = begun_three_times(lines, {0}), begun_three_times(lines, set())
    assert stable.read() + stable.commit() == other.read() + other.commit()
    assert (stable.router.widest_count, other.router.widest_count) == (3, 1)


def test_a_split_that_overtakes_a_pipelined_mset_does_not_divide_it() -> None:
    router = begun_three_times("MSET a 1 b 1", {0}).router
    args, halves = router.queues[0][0][0], [0] * 8192 + [1] * 8192
    assert len(divided(COMMANDS[b"MSET"], [b"MSET", *args[1:]], halves, [0, 1])[0]) == 2
    with pytest.raises(CommandError, match="split meanwhile"):
        divided(COMMANDS[b"MSET"], args, halves, [0, 1])


@pytest.mark.parametrize("lines", [it for it in SEVERAL_SLOTS if it.split()[0] != "MSET"])
def test_a_split_that_overtakes_a_pipeline_asks_to_try_again(lines: str) -> None:
    talk = begun_three_times(lines, {0})
    talk.router.shard_count += 1
    while talk.router.queues[0]:
        talk.router.queues[0].pop(0)[1].resolve(ReplyError(CROSSSLOT))
    assert (talk.read() + talk.commit()).count(SPLIT_MEANWHILE) == 3


def test_flushdb_locks_each_slot_only_on_its_own_shard() -> None:
    talk, locked = Talk(FakeRouter(64)), []

    def execute(origin: Any, parts: Any, *_: Any) -> ReplyError:
        for shard, part in parts.items():
            slots = two_phase.slots_in(two_phase.prepare_args(b"", b"", b"", part))
            locked.extend((slot, shard) for slot in slots)
        return ReplyError("TRYAGAIN")

    talk.state.transactions.execute = execute  # type: ignore[method-assign, assignment]
    for line in ("MULTI", "FLUSHDB", "MSET a 1 b 1", "EXEC"):
        talk.line(line)
    assert len(locked) == len(talk.router.shard_of_slot)
    assert dict(locked) == dict(enumerate(talk.router.shard_of_slot))
