"""What backups from directories and restores do with transactions across shards."""

from itertools import product

import pytest
from support.transaction_group import key

from ringleader.cli.cluster.backup import abort_warning
from ringleader.consensus.ready import BytesSource
from ringleader.node.backup.file import new_store
from ringleader.node.backup.gather import without_sessions
from ringleader.node.backup.settle import AbortedTransaction, Settlement
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.groups.request_ids import NONCE, OPEN, REQUEST_ID
from ringleader.services.store.machine import two_phase
from ringleader.services.store.machine.store import Store

ID = REQUEST_ID.pack(1, 7, 1, 1, 0, False)
PARTICIPANTS = two_phase.pack_participants((shard, ID) for shard in range(3))
STATES = ("lost", "unknown", "aborted", "prepared", "committed", "reported")


def shard_in(state: str, shard: int) -> Store | None:
    """Return a store on which a transaction of three shards has come as far as `state` says."""
    part = finish(two_phase.encoding_part([], [[b"INCR", key(shard)]]))
    steps = [
        two_phase.prepare_args(ID, b"age", PARTICIPANTS, part),
        two_phase.commit_args(ID, True),
        two_phase.forget_args([ID]),
    ]
    commands = steps[: max(0, STATES.index(state) - 2)]
    if state == "aborted":
        commands = [steps[0], two_phase.abort_args(ID)]
    store = new_store()
    store.apply([(1, store.encode(1, [[OPEN, NONCE.pack(7)], *commands]))])
    return None if state == "lost" else store


@pytest.mark.parametrize("first", STATES)
def test_prepared_shards_decide_alike_and_by_the_first_rule(first: str) -> None:
    for states in product([first], STATES, ["prepared"]):
        settlement = Settlement(lambda shard, states=states: shard_in(states[shard], shard))  # type: ignore[misc]
        prepared = [shard for shard, state in enumerate(states) if state == "prepared"]
        commits = len(prepared) == 3 or bool({"committed", "reported"}.intersection(states))
        for shard in prepared:
            store = shard_in("prepared", shard)
            assert store is not None
            assert store.locked
            settlement.settle(store)
            assert not store.locked
            assert store.data.get(key(shard)) == (b"1" if commits else None), states
        keys = [key(shard).decode() for shard in prepared]
        assert settlement.aborted == ([] if commits else [AbortedTransaction([0, 1, 2], keys)])
        assert commits or keys[0] in abort_warning(settlement.aborted)


def waiting(shard: int) -> Store:
    part = finish(
        two_phase.encoding_part([], [[b"SETEX", key(shard), b"9", b"1"]], agrees_on_time=True)
    )
    prepare = two_phase.prepare_args(ID, b"age", PARTICIPANTS, two_phase.before_time(part))
    (store := new_store()).apply([(1, store.encode(1, [[OPEN, NONCE.pack(7)], prepare]))])
    return store


def test_a_lagging_replica_that_waits_for_a_committed_transaction_is_saved_with_a_warning() -> None:
    settlement = Settlement(lambda shard: shard_in("committed", shard) if shard else waiting(0))
    settlement.settle(store := waiting(0))
    assert (store.locked, store.count) == ({}, 0)
    assert settlement.aborted == [AbortedTransaction([0, 1, 2])]


def test_a_transaction_that_waits_for_its_time_is_left_out() -> None:
    settlement = Settlement(lambda shard: shard_in("prepared", shard) if shard else waiting(0))
    for store in (waiting(0), shard_in("prepared", 1)):
        assert store is not None
        assert store.locked
        settlement.settle(store)
        assert (store.locked, store.count) == ({}, 0)
    assert settlement.aborted == [AbortedTransaction([0, 1, 2], [key(1).decode()])]


def test_a_restore_keeps_the_keys_and_nothing_of_sessions_records_or_pauses() -> None:
    store = shard_in("committed", 0)
    assert store is not None
    store.apply([(2, store.encode(2, [two_phase.pause_args(b"backup")]))])
    assert len(store.state().parts) == 2
    (restored := new_store()).restore(without_sessions(BytesSource(store.snapshot())))
    assert (restored.state().parts, restored.data.get(key(0))) == ({}, b"1")
    plain = BytesSource(restored.snapshot())
    assert without_sessions(plain) is plain
