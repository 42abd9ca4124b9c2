"""An entry that is applied in steps does exactly what it does at once."""

from collections import deque
from functools import partial
from itertools import pairwise
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
from support import node_group

from ringleader.limits import STORE_STEP_ITEMS
from ringleader.runtime.groups.routing import PENDING
from ringleader.services.store.machine import arguments, batches, stepwise
from ringleader.services.store.machine.internal import exec_args
from ringleader.services.store.machine.keys import sweeping
from ringleader.services.store.machine.store import Store, UnknownCommandError, encode_batch

KEYS = [b"key:%d" % at for at in range(20_000)]
PAIRS = [item for key in KEYS for item in (key, b"value")]
NAMES = b"MSET msetnx DEL UNLINK HSET HMSET hdel WATCH MGET SET PEXPIRE PEXPIRE EXEC".split()
NAMES += b"incr GET HGET APPEND GETSET SETNX EXISTS Ttl".split()
NAMES += b"LPUSH rpush RPOP RPOPLPUSH SADD SREM SPOP SUNIONSTORE RENAME".split()


def in_steps(store: Store, payload: bytes) -> Any:
    steps = store.applying(1, payload)
    try:
        while True:
            next(steps)
    except StopIteration as stop:
        return stop.value


def command(random: Random, depth: int = 0) -> list[bytes]:
    name, words = random.choice(NAMES), [*KEYS[:30], bytes(300)]
    if name == b"EXEC" and depth < 2:
        watches = [(random.choice(words), random.choice([0, 10**9]))] * random.randrange(2)
        return exec_args(watches, [command(random, depth + 1) for _ in range(4)])
    if name == b"MGET" and random.random() < 0.3:
        return random.choice([[b"FLUSHDB"], [b"DBSIZE"], [b"KEYS", b"*"], [b"SCAN", b"0"]])
    if name == b"PEXPIRE":
        return [name, random.choice(words), b"1"]
    return [name, *random.choices(words, k=random.choice([0, 1, 2, 3, 4, 18, 19]))]


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(4))
def test_the_same_state_and_replies(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (arguments, batches):
        monkeypatch.setattr(module, "STORE_STEP_ITEMS", 6)
        monkeypatch.setattr(module, "STORE_STEP_BYTES", 64)
    monkeypatch.setattr(stepwise, "STORE_STEP_ITEMS", 6)
    monkeypatch.setattr(stepwise, "STORE_FEW_ARGS", 3)
    monkeypatch.setattr("ringleader.services.store.machine.store.STORE_STEP_BYTES", 200)
    monkeypatch.setattr("ringleader.services.store.machine.store.EXPIRED_KEYS_MAX", seed % 2)
    random, whole, sliced = Random(seed), Store(), Store()
    for now in range(1000):
        payload = encode_batch(now, [command(random) for _ in range(4)])
        if random.random() < 0.3:
            at = random.randrange(4, len(payload))
            payload = payload[:at] + random.randbytes(1) + payload[at + 1 :]
        whole.answering = sliced.answering = random.random() < 0.8
        try:
            expected = whole.apply([(1, payload)])
        except UnknownCommandError:  # a damaged name stops both
            with pytest.raises(UnknownCommandError):
                in_steps(sliced, payload)
            whole, sliced = Store(), Store()
            continue
        assert repr([in_steps(sliced, payload)]) == repr(expected)
        assert (sliced.snapshot(), sliced.faults) == (whole.snapshot(), whole.faults)


def test_a_step_changes_few_items() -> None:
    store = Store()
    commands = [[b"MSET", *PAIRS], [b"DEL", *KEYS], [b"HSET", b"h", *PAIRS], [b"HDEL", b"h", *KEYS]]
    commands.append(exec_args([], [[b"INCR", key] for key in KEYS]))
    steps = store.applying(1, encode_batch(1, commands))
    counts = [0, *(store.data.field_count or store.count for _ in steps), store.count]
    changes = [abs(after - before) for before, after in pairwise(counts)]
    assert sum(changes) == 5 * len(KEYS)
    assert max(changes) <= STORE_STEP_ITEMS


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_no_read_sees_half_an_entry(consensus: str, monkeypatch: pytest.MonkeyPatch) -> None:
    calls: deque[Any] = deque()
    pacer = SimpleNamespace(costly=(), has_time=lambda: True, soon=calls.append)
    monkeypatch.setattr(node_group, "Driver", partial(node_group.Driver, pacer=pacer))
    group = node_group.NodeGroup(consensus=consensus)
    shard = group.lead("a")
    shard.poll()
    pacer.has_time = lambda: False
    written = group["a"].ask("MSET", *PAIRS)
    group.settle()
    while not shard.machine.count:
        calls.popleft()()
    both, stale = [b"EXISTS", KEYS[0], KEYS[-1]], node_group.Answer()
    assert shard.stale.read(both, stale, 10.0) is PENDING
    read, backup = group["b"].ask(*both), []
    shard.when_current(lambda: backup.append(shard.machine.count))
    group.settle()
    assert written == read == stale.got == []
    while calls:
        calls.popleft()()
    group.settle()
    assert read == stale.got == [2]
    assert backup == [len(KEYS)]


def test_a_cut_outlives_a_flush_amid_an_entry() -> None:
    store = Store()
    store.keys.set_all(PAIRS[:4000])
    before, cut = store.snapshot(), store.cut()
    inside = [[b"DEL", *KEYS[:99]], [b"FLUSHDB"], [b"HSET", b"h", *PAIRS[:4000]]]
    assert in_steps(store, encode_batch(1, [exec_args([], inside)])) == [[99, "OK", 2000]]
    list(sweeping())
    assert (store.count, b"".join(iter(cut.read, b""))) == (1, before)
