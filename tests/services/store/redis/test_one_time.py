"""A transaction or a script across shards has one time, whatever the clocks of its shards say."""

from typing import Any

import pytest
from services.store.redis.nodes import KEYS, Client, Cluster
from support.random_commands import random_sequence

from ringleader.runtime.base.replies import pack
from ringleader.services.store.machine import two_phase
from ringleader.services.store.machine.commands import COMMANDS, find, seeded, uses_time
from ringleader.services.store.machine.store import Store

TIME = "return(redis.call('time'))"


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


def logged(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> list[list[bytes]]:
    """Return a list that gets the prepares which node "c" sends."""
    sender, prepares = cluster.coordinators["c"].sender, []
    send = sender.send

    def noting(shard: int, args: list[bytes], *more: Any) -> None:
        if args[0] == two_phase.PREPARE:
            prepares.append(args)
        send(shard, args, *more)

    monkeypatch.setattr(sender, "send", noting)
    return prepares


@pytest.mark.parametrize("ahead", "abc")
@pytest.mark.parametrize(
    "line",
    ["SET K 1 EX 9", "SETEX K 9 1", "PEXPIRE K 9000", "EVAL redis.call('expire',KEYS[1],9) 1 K"],
)
def test_equal_ttls_end_together(cluster: Cluster, line: str, ahead: str) -> None:
    cluster.ask("MSET X 0 Y 0")
    cluster[ahead].time.wall += 800
    lines = (line.replace(" K", f" {key}") for key in "XY")
    assert len(cluster.ask(";".join(("MULTI", *lines, "SET Z 1", "EXEC")))[-1]) == 3
    first, second = cluster.ask("PEXPIRETIME X;PEXPIRETIME Y")
    assert first == second
    assert 8000 < cluster.ask("PTTL X")[0] <= 9000
    cluster.until(cluster.is_clean)


@pytest.mark.parametrize(("ahead_ms", "value"), [(500, b"1"), (1500, None)])
@pytest.mark.parametrize("ahead", "ab")
@pytest.mark.parametrize(
    "lines",
    [
        "MULTI;GET X;GET Y;EXEC",
        "MULTI;EVAL return(redis.call('get',KEYS[1])) 1 X;GET Y;EXEC",
        "EVAL return{redis.call('get',KEYS[1]),redis.call('get',KEYS[2])} 2 X Y",
    ],
)
def test_no_reader_sees_half_of_an_expiry(
    cluster: Cluster, lines: str, ahead: str, ahead_ms: int, value: bytes | None
) -> None:
    due_ms = cluster["a"].time.wall + 1200
    cluster.ask(f"SET X 1 PXAT {due_ms};SET Y 1 PXAT {due_ms}")
    cluster[ahead].time.wall += ahead_ms
    assert cluster.ask(lines)[-1] == [value, value]


def test_scripts_and_streams_get_the_time_of_their_transaction(cluster: Cluster) -> None:
    cluster["b"].time.wall += 800
    lines = f"MULTI;EVAL {TIME} 1 X;EVAL {TIME} 1 Y;XADD Z * f v;EXEC"
    first, second, id = cluster.ask(lines)[-1]
    assert first == second
    assert id == b"%d-0" % (int(first[0]) * 1000 + int(first[1]) // 1000)


def test_a_script_across_shards_commits_at_the_time_of_its_calls(cluster: Cluster) -> None:
    cluster["b"].time.wall += 800
    script = """
        redis.call('set', KEYS[1], 1, 'px', 9000)
        local id = redis.call('xadd', KEYS[2], '*', 'f', 'v')
        redis.call('pexpire', KEYS[2], 9000)
        return {id, redis.call('time'), redis.call('pttl', KEYS[1]), redis.call('pttl', KEYS[2])}
    """
    ((id, (seconds, micros), *ttls),) = Client(cluster, "c").eval(script, "X", "Y").replies()
    time_ms = int(seconds) * 1000 + int(micros) // 1000
    assert (id, ttls) == (b"%d-0" % time_ms, [9000, 9000])
    replies = cluster.ask("PEXPIRETIME X;PEXPIRETIME Y;XRANGE Y - +")
    assert replies == [time_ms + 9000, time_ms + 9000, [[id, [b"f", b"v"]]]]


@pytest.mark.parametrize("line", ["SET X 2", "EVAL redis.call('set',KEYS[1],2) 1 X"])
@pytest.mark.parametrize(("ahead_ms", "value"), [(500, b"2"), (1500, None)])
def test_a_watched_key_must_last_until_the_time_of_the_transaction(
    cluster: Cluster, line: str, ahead_ms: int, value: bytes | None
) -> None:
    client = Client(cluster, "c")
    client.ask(f"SET X 1 PX 1200;WATCH X;MULTI;{line};SET Y 2")
    cluster["b"].time.wall += ahead_ms
    assert client.ask("EXEC;MGET X Y")[-1] == [value, value]
    cluster.until(cluster.is_clean)


def test_only_a_shard_that_needs_the_time_gets_a_second_prepare(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.ask("SET Z 1 EX 9;SET {Z}other 1 EX 9".replace("{Z}", f"{{{KEYS['X'].decode()}}}"))
    prepares = logged(cluster, monkeypatch)
    cluster.ask("MULTI;INCR X;SET Y 1 NX;EXEC")
    assert len(prepares) == 2
    cluster.ask("MULTI;INCR X;INCR Z;EXEC")
    assert [two_phase.time_in(it) is not None for it in prepares[2:]] == [False, False, True]


def test_a_shard_that_waits_for_a_lost_coordinator_aborts(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "ringleader.services.store.transactions.attempt.Attempt.on_locked", lambda *args: None
    )
    Client(cluster, "c").send("MULTI;SET X 1 EX 9;SET Y 1;EXEC")
    cluster.until(lambda: cluster.store(0).locked and cluster.store(1).locked)
    cluster.kill("c")
    cluster.skip(3)
    cluster.until(lambda: not any(it.machine.locked for it in cluster.replicas()))
    assert cluster.values(0, 1) == [0, 0]


def test_the_commands_that_need_the_time_are_known() -> None:
    """Any other command does the same at two times, as long as no key has an expiry."""
    endings = [[], [b"k"], [b"k", b"9"], [b"k", b"9", b"9"], [b"k", b"EX", b"9"]]
    endings += [[b"k", b"v", option, b"9"] for option in (b"ex", b"PX", b"EXAT", b"PXAT")]
    commands = [args for seed in range(20) for args in random_sequence(seed)]
    for name in COMMANDS:
        commands += [args for end in endings for args in ([b"SET", b"k", b"1"], [name, *end])]
    stores = {1: Store(), 10**12: Store()}
    for args in commands:
        command = find(args[0])
        if command and not uses_time(command, args):
            batch = [seeded(command, args)]
            first, second = (it.apply([(1, it.encode(now, batch))]) for now, it in stores.items())
            assert args[0] == b"RANDOMKEY" or pack(first) == pack(second), args
            assert not any(it.expires for it in stores.values()), args
