"""The commands, replies and snapshot of transactions across shards keep their recorded bytes."""

import json
from pathlib import Path

import pytest
from services.store.machine.transaction_samples import (
    TEXTS,
    commands,
    id_of,
    long_prepare_digest,
    timed_commands,
)

from ringleader.consensus.ready import BytesSource
from ringleader.runtime.base.replies import pack
from ringleader.runtime.base.scheduler import finish
from ringleader.services.store.machine import scripts
from ringleader.services.store.machine import two_phase as txn
from ringleader.services.store.machine.internal import TWO_PHASE
from ringleader.services.store.machine.store import Store

VECTORS = json.loads((Path(__file__).parents[3] / "vectors/transactions.json").read_text("utf-8"))
STEPS = VECTORS["steps"]


def test_every_command_is_encoded_as_recorded() -> None:
    made = commands()
    assert {args[0] for args in made.values()} >= {*TWO_PHASE, scripts.TRY}
    for name, step in STEPS.items():
        assert [it.hex() for it in made[name]] == step["command"], name
    assert long_prepare_digest() == VECTORS["long prepare"]
    assert VECTORS["errors"] == TEXTS


@pytest.mark.parametrize("source", ["log", "snapshot"])
def test_the_recorded_bytes_give_the_recorded_state(source: str) -> None:
    store = Store()
    if source == "snapshot":
        store.restore(BytesSource(bytes.fromhex(VECTORS["snapshot"])))
    else:
        for index, (name, step) in enumerate(STEPS.items(), 1):
            (reply,) = finish(store.applying(index, bytes.fromhex(step["entry"])))
            assert pack(reply).hex() == step["reply"], name
    assert list(store.transactions.pauses) == [b"second"]
    assert list(store.transactions.committed) == [txn.key_of(id_of(6))]
    after = [
        [b"INCR", b"n"],
        txn.query_args(id_of(4)),
        txn.commit_args(id_of(7)),
        [b"GET", b"n"],
        [b"LLEN", b"q"],
    ]
    replies = finish(store.applying(len(STEPS) + 1, store.encode(store.now, after)))
    assert replies == [txn.LOCKED, txn.ABORTED, txn.COMMITTED, b"3", 3]


@pytest.mark.parametrize("source", ["log", "snapshot"])
def test_the_recorded_bytes_of_level_6(source: str) -> None:
    path = Path(__file__).parents[3] / "vectors/transactions_6.json"
    vectors, made, store = json.loads(path.read_text("utf-8")), timed_commands(), Store()
    for index, (name, step) in enumerate(vectors["steps"].items(), 1):
        assert [it.hex() for it in made[name]] == step["command"], name
        (reply,) = finish(store.applying(index, bytes.fromhex(step["entry"])))
        assert pack(reply).hex() == step["reply"], name
    if source == "snapshot":
        (store := Store()).restore(BytesSource(bytes.fromhex(vectors["snapshot"])))
    first = made["prepare of a key with an expiry"]
    too_early, timed = ([*first[:4], *txn.with_time(first[4:], it)] for it in (1009, 1020))
    assert finish(store.trial_copy().run_two_phase(too_early))[0] == txn.ABORTED
    after = [first, timed, txn.commit_args(id_of(3)), [b"XRANGE", b"s", b"-", b"+"]]
    assert finish(store.applying(99, store.encode(2000, after))) == [
        [txn.WAITING, None, 1010],
        [txn.PREPARED, [40]],  # the key has expired since, but not at the transaction's time
        txn.COMMITTED,
        [[b"1005-0", [b"f", b"v"]]],
    ]
