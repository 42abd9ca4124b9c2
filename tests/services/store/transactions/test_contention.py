"""Transactions that need the same slots all finish."""

from typing import Any

import pytest
from support.node_group import NAMES, Answer
from support.transaction_group import TransactionGroup, key

from ringleader.services.store.transactions import coordinator


class Client(Answer):
    """Runs the same transaction a number of times, one after another."""

    def __init__(self, group: TransactionGroup, name: str, commands: Any, count: int) -> None:
        super().__init__()
        self.begin = lambda: group.begin(name, *commands, answer=self)
        self.count = count
        self.begin()

    def resolve(self, reply: Any) -> None:
        self.got.append(reply)
        if len(self.got) < self.count:
            self.begin()


def finish(group: TransactionGroup, clients: list[Client]) -> None:
    group.until(lambda: all(len(it.got) == it.count for it in clients), 500)
    group.until(group.is_clean, 30)
    assert [reply for it in clients for reply in it.got if type(reply) is not list] == []


@pytest.mark.soak
@pytest.mark.ci("1")
@pytest.mark.parametrize("rounds", [1, 400])
def test_two_clients_in_opposite_order_both_finish(rounds: int) -> None:
    group = TransactionGroup()
    commands = [[b"INCR", key(0)], [b"INCR", key(1)]]
    for _ in range(rounds):
        clients = [Client(group, "a", commands, 25), Client(group, "b", commands[::-1], 25)]
        finish(group, clients)
        assert all(first == second for it in clients for first, second in it.got)
    assert group.values(0, 1) == [50 * rounds] * 2


@pytest.mark.ci
@pytest.mark.parametrize("woken", [2, 256])
def test_many_clients_on_a_few_keys_finish_with_few_retries(
    monkeypatch: pytest.MonkeyPatch, woken: int
) -> None:
    monkeypatch.setattr(coordinator, "COORDINATOR_WOKEN_MAX", woken)
    group = TransactionGroup()
    pairs = [[[b"INCR", key(it)], [b"INCR", key((it + 1) % 3)]] for it in range(3)]
    finish(group, [Client(group, name, it, 2) for name in NAMES for it in pairs * 5])
    assert group.values(0, 1, 2) == [60] * 3
    assert sum(it.retried for it in group.coordinators.values()) < 4 * 90


def test_transactions_of_thousands_of_keys_finish_among_short_ones() -> None:
    group = TransactionGroup()
    keys = [[key(shard, it) for it in range(1000)] for shard in range(3)]
    clients = [
        Client(group, "c", [[b"DEL", keys[0][it]], [b"GET", keys[1][it]]], 8) for it in (0, 1)
    ]
    for name in "ab":
        commands = [
            [b"MSET", *(it for key in some for it in (key, name.encode()))] for some in keys
        ]
        clients.append(Client(group, name, commands, 2))
    finish(group, clients)
    assert len({group.store(shard).data.get(keys[shard][-1]) for shard in range(3)}) == 1


def test_deferred_commits_share_a_log_entry_with_the_next_prepares() -> None:
    group = TransactionGroup()
    own = group.coordinators["a"]
    group.count("a", 0, 1)
    group.until(group.is_clean, 30)
    own.sender.on_deferred = lambda: None
    applied, got = group.store(1).applied, []
    for _ in range(5):
        got += [group.count("a", 0, 1)]
        group.settle()
    assert got == [[[[it], [it]]] for it in range(2, 7)]
    assert (group.store(1).applied - applied, own.retried, group.values(0, 1)) == (5, 0, [5, 5])
    own.sender.send_deferred()
    group.until(group.is_clean, 30)
    assert group.values(0, 1) == [6, 6]
