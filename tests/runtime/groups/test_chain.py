"""A batch takes effect only directly after the one that its leader proposed before it."""

from typing import Any

import pytest
from support.node_group import NodeGroup

from ringleader.consensus.ready import BytesSource
from ringleader.runtime.groups.machine import NO_BATCH
from ringleader.services.store.machine import split_entries
from ringleader.services.store.machine.store import Store

A, B, C = b"a" * 16, b"b" * 16, b"c" * 16
both = pytest.mark.parametrize("consensus", ["raft", "paxos"])


def stores(group: NodeGroup) -> list[Any]:
    return [node.shards[0].machine for node in group.nodes.values()]


def applied(store: Store, entry: bytes, in_steps: bool) -> Any:
    if not in_steps:
        return store.apply([(1, entry)])[0]
    steps = store.applying(1, entry)
    try:
        while True:
            next(steps)
    except StopIteration as stop:
        return stop.value


@pytest.mark.parametrize("in_steps", [False, True])
def test_only_the_successor_of_the_last_batch_takes_effect(in_steps: bool) -> None:
    store, incr = Store(), [[b"INCR", b"n"]]
    assert applied(store, store.encode(1, incr), in_steps) == [1]
    assert applied(store, store.encode_linked(A + B, 9, incr), in_steps) is None
    assert applied(store, store.encode_linked(NO_BATCH + A, 1, incr), in_steps) == [2]
    snapshot, store = store.snapshot(), Store()
    store.restore(BytesSource(snapshot))
    void = [store.encode(9, incr), store.encode_linked(NO_BATCH + C, 9, incr), b"\xc1C\x00" + A]
    assert [applied(store, entry, in_steps) for entry in void] == [None] * 3
    assert (store.now, store.faults, store.last_batch, store.is_chained) == (1, 0, A, True)
    assert applied(store, store.encode_linked(A + B, 1, [[b"SET", b"k", b"v"]]), in_steps) == ["OK"]


def test_a_split_keeps_the_chain_of_the_parent_and_gives_the_child_none() -> None:
    store, child = Store(), Store()
    old = store.encode_linked(A + B, 1, [[b"INCR", b"n"]])
    split = split_entries.split_entry(store.keys, 0, range(8192), range(8192, 16384))
    entries = [store.encode_linked(NO_BATCH + A, 1, []), split, old]
    assert store.apply(enumerate(entries, 1)) == [[], None, None]
    assert store.child_state is not None
    child.adopt(store.child_state)
    assert (store.last_batch, child.last_batch) == (A, NO_BATCH)


@both
def test_void_batches_are_routed_again_in_order(consensus: str) -> None:
    group = NodeGroup(consensus=consensus)
    leader = group.lead("a")
    assert group["a"].ask("SET", "k", "") == []
    group.tick(2)
    store = stores(group)[0]
    revived = store.encode_linked(store.last_batch + A, 1, [[b"APPEND", b"k", b"0"]])
    leader.driver.propose([revived], lambda outcome: None)
    answers = []
    for digit in "1234":
        answers.append(group["a"].ask("APPEND", "k", digit))
        group["a"].time.pass_s(0.004)
        group["a"].turn()
    assert leader.inflight == 4
    group.tick(10)
    assert answers == [[2], [3], [4], [5]]
    assert [store.read([b"GET", b"k"]) for store in stores(group)] == [b"01234"] * 3


def test_keys_expire_through_the_chain() -> None:
    group = NodeGroup()
    leader = group.lead("a")
    group["a"].ask("SET", "k", "v", "PX", "20")
    group.tick(5)
    leader.poll()
    group.tick(10)
    assert [store.count for store in stores(group)] == [0] * 3


def test_a_leader_that_has_failed_refuses_its_queue_at_once() -> None:
    group = NodeGroup()
    leader = group.lead("a")
    group["a"].ask("INCR", "n")
    group["a"].turn()
    assert leader.inflight == 1
    leader.driver._fail(OSError("the disk is gone"))
    group["a"].ask("INCR", "n")
    assert leader.queued == 1
    assert not leader.flush()
    assert leader.queued == 0
