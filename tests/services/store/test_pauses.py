"""Pauses before a split, and a split that meets a prepared transaction nevertheless."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from support.node_group import NAMES
from support.transaction_group import TransactionGroup, key

from ringleader.runtime.config.slots import slot_of
from ringleader.runtime.groups.routing import Origin
from ringleader.services.store.machine import split_entries, two_phase
from ringleader.services.store.pauses import SplitPauses
from ringleader.services.store.transactions.sender import Sender

LOWER, UPPER = range(2730), range(2730, 5461)


def leave_prepared(group: TransactionGroup, patch: pytest.MonkeyPatch) -> list[Callable[[], None]]:
    """Let "b" prepare a transaction on shards 0 and 1. Return the calls that commit it."""
    commits: list[Callable[[], None]] = []
    send, own = Sender.send, group.coordinators["b"].sender

    def delayed(sender: Sender, shard: int, args: list[bytes], *more: Any, **named: Any) -> None:
        call = partial(send, sender, shard, args, *more, **named)
        commits.append(call) if sender is own and args[0] == two_phase.COMMIT else call()

    patch.setattr(Sender, "send", delayed)
    got = group.count("b", 0, 1)
    group.until(lambda: got and len(commits) == 2)
    patch.undo()
    return commits


def test_a_stream_of_transactions_leaves_a_shard_without_locks() -> None:
    group = TransactionGroup()
    pauses, store = SplitPauses(group["a"].router), group.store(0)
    assert not pauses.is_ready(0, store)
    pauses.begin(0, store)
    replies = [group.count(name, 0, 1, number=at) for at, name in enumerate(NAMES * 3)]
    group.until(lambda: pauses.is_ready(0, store))
    before = [*map(list, replies)]
    replies.append(group.count("c", 0, 2, number=99))
    others = [group.count("a", 1, 2, number=98), group["b"].ask("SET", key(0, 97), "v")]
    for _ in range(20):
        group.tick()
        assert pauses.is_ready(0, store)
    assert replies == [*before, []]
    assert all(others)

    pauses.end_if_vain(0, store, is_next=False)
    group.until(lambda: all(replies))
    assert not pauses.is_ready(0, store)
    assert all(it == [[[1], [1]]] for it in replies)


def test_a_pause_that_leads_to_no_split_ends_and_is_not_repeated_at_once() -> None:
    group = TransactionGroup()
    pauses, store = SplitPauses(group["a"].router), group.store(0)

    def after(seconds: float) -> tuple[bool, bool]:
        group.skip(seconds)
        pauses.end_if_vain(0, store, is_next=True)
        pauses.begin(0, store)
        group.tick(2)
        return pauses.is_ready(0, store), bool(store.transactions.pauses)

    assert after(0) == after(2) == (True, True)
    assert after(0.6) == (False, True)
    assert after(0.6) == after(5) == (False, False)
    assert after(2) == (True, True)


def test_a_lock_delays_a_split_and_an_old_one_prevents_the_pause(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    group = TransactionGroup()
    commits = leave_prepared(group, monkeypatch)
    group.coordinators.clear()  # no recovery
    young, old = SplitPauses(group["a"].router), SplitPauses(group["b"].router)
    young.begin(0, group.store(0))
    group.until(lambda: group.store(0).transactions.pauses)
    assert not young.is_ready(0, group.store(0))
    commits[0]()
    group.until(lambda: young.is_ready(0, group.store(0)))

    group.skip(4)
    old.begin(1, group.store(1))
    group.tick(3)
    assert not group.store(1).transactions.pauses


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize("ending", ["commit", "recovery", "new leader"])
def test_a_drained_shard_ends_its_transaction_and_then_splits(
    monkeypatch: pytest.MonkeyPatch, consensus: str, ending: str
) -> None:
    group = TransactionGroup(consensus)
    commits = leave_prepared(group, monkeypatch)

    def propose_split() -> None:
        leader: Any = group[group.leader(0) or ""].router.local_replicas[0]
        entry = split_entries.split_entry(leader.machine.keys, 0, LOWER, UPPER)
        leader.driver.propose([entry], lambda outcome: None)
        group.tick(2)

    waiting = group["a"].ask("GET", key(0), origin=Origin(0.0))
    group.settle()
    for node in group.nodes.values():
        table = [3 if slot in UPPER else it for slot, it in enumerate(node.router.shard_of_slot)]
        node.router.use_map([NAMES] * 4, table, [1, 0, 0, 1])
    propose_split()
    assert (group.store(0).generation, group.store(0).faults, waiting) == (0, 0, [])
    if ending == "new leader":
        group.kill("a")
        group.until(lambda: group.leader(0))
    if ending == "commit":
        for commit in commits:
            commit()
    else:
        group.skip(2)
    lower_key = next(it for it in map(partial(key, 0), range(1, 99)) if slot_of(it) in LOWER)

    def is_unlocked() -> bool:
        for name in "bc":  # refused commands must not keep the others out
            group[name].ask("SET", lower_key, "v", origin=Origin(0.0))
        return group.is_unlocked()

    group.until(is_unlocked, 50)
    assert group.values(0, 1) == [1, 1]
    propose_split()
    assert group.store(0).generation == 1
