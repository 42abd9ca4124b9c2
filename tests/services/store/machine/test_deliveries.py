"""A pop whose delivery is not confirmed is undone exactly, also on a replica from a snapshot."""

import pytest

from ringleader.consensus.ready import BytesSource
from ringleader.limits import REDELIVERY_MS
from ringleader.node.backup.gather import without_sessions
from ringleader.runtime.base.replies import ReplyStream
from ringleader.services.store.machine.store import Store, encode_batch

A, B, C = ("a" * 15 + it for it in "abc")


def run(store, *words, at_ms=1):
    args = [str(it).encode() for it in words]
    [[reply]] = store.apply([(store.applied + 1, encode_batch(at_ms, [args]))])
    return reply.whole() if isinstance(reply, ReplyStream) else reply


def filled(count):
    store = Store(lambda: 8)
    run(store, "RPUSH", "q", *range(count))
    run(store, "RPUSH", "taken", 0, "x", count - 1)
    run(store, "ZADD", "z", "-inf", "low", *(it for at in range(count) for it in (at / 7, at)))
    return store


def contents(store):
    return b"".join(store.data.pieces(2**20))


def restored(store):
    (copy := Store(lambda: 8)).restore(BytesSource(store.snapshot()))
    return copy


@pytest.mark.soak("100000")
@pytest.mark.parametrize("count", [10, 1000, 100_000])
def test_every_pop_replies_as_usual_and_is_undone(count):
    pops = [
        f"{it} {most}"
        for it in ("LPOP q", "rpop q", "ZPOPMIN z", "ZPOPMAX z")
        for most in ("", 3, count)
    ]
    pops += ["BLPOP none q 0", "BRPOP q 0", "BZPOPMIN z 0", "BZPOPMAX none z 0"]
    pops += ["RPOPLPUSH q taken", "BRPOPLPUSH q taken 0", "LMOVE q taken left right"]
    pops += ["BLMOVE q taken RIGHT RIGHT 0", "LMOVE q q LEFT RIGHT"]
    store = filled(count)
    before = contents(store)
    for pop in map(str.split, pops):
        usual = run(store.trial_copy(), *pop)
        assert run(store, "POP.DELIVER", A, *pop) == usual
        size, store = store.deliveries.size, restored(store)
        assert store.deliveries.size == store.trial_copy().deliveries.size == size > 0
        assert contents(store) != before
        assert [run(store, "POP.SETTLE", "", A) for _ in range(2)] == [1, 0]
        assert (contents(store), store.deliveries.size) == (before, 0), pop


@pytest.mark.parametrize(
    "pop", ["LPOP none", "LPOP q 0", "LPOP z", "LPOP q x", "ZPOPMIN none", "ZPOPMIN z 0", "DEL q"]
)
def test_a_pop_that_takes_nothing_leaves_nothing(pop):
    run(store := filled(10), "POP.DELIVER", A, *pop.split())
    assert (store.deliveries, store.faults, contents(store)) == ({}, 0, contents(filled(10)))


def test_the_unconfirmed_pops_of_one_failure_return_together_and_in_order():
    store = filled(5)
    for id, at_ms in ((A, 100), (B, 200), (C, 900), ("a" * 15 + "d", REDELIVERY_MS)):
        run(store, "POP.DELIVER", id, "LPOP", "q", at_ms=at_ms)
    assert run(store, "POP.SETTLE", B, "", at_ms=REDELIVERY_MS + 99) == 0
    assert run(store, "POP.SETTLE", "", "", at_ms=REDELIVERY_MS + 100) == 2
    assert run(store, "LRANGE", "q", 0, -1) == [b"0", b"2", b"4"]


def test_a_delivery_that_is_overdue_takes_none_of_another_node_along():
    store = filled(2)
    run(store, "POP.DELIVER", A, "LPOP", "q", at_ms=100)
    run(store, "POP.DELIVER", "b" * 16, "LPOP", "q", at_ms=200)
    assert run(store, "POP.SETTLE", "", "", at_ms=REDELIVERY_MS + 100) == 1
    assert [*store.deliveries] == [b"b" * 16]


def test_an_element_counts_as_memory_until_it_is_confirmed():
    run(store := Store(lambda: 8), "RPUSH", "q", "x" * 10**6)
    run(store, "POP.DELIVER", A, "LPOP", "q")
    assert min(store.size, store.snapshot_size) > 10**6
    run(store, "POP.SETTLE", A + A, "")
    assert store.size == Store().size


def test_a_moved_element_stays_in_its_destination_if_its_source_is_no_list():
    run(store := filled(2), "POP.DELIVER", A, "LMOVE", "q", "mine", "LEFT", "RIGHT")
    run(store, "SET", "q", "a string")
    (follower := restored(store)).answering = False
    follower.apply([(store.applied + 1, encode_batch(1, [[b"POP.SETTLE", b"", A.encode()]]))])
    assert (run(store, "POP.SETTLE", "", A), run(store, "LRANGE", "mine", 0, -1)) == (0, [b"0"])
    assert contents(follower) == contents(store)


def test_a_moved_element_that_its_worker_has_removed_does_not_return():
    run(store := filled(2), "POP.DELIVER", A, "LMOVE", "q", "mine", "LEFT", "RIGHT")
    run(store, "LREM", "mine", 1, 0)
    assert (run(store, "POP.SETTLE", "", A), run(store, "LRANGE", "q", 0, -1)) == (0, [b"1"])


def test_the_restore_of_a_backup_returns_the_unconfirmed_elements():
    store = filled(10)
    for id, pop in ((A, "LPOP q 2"), (B, "LMOVE q taken LEFT LEFT"), (C, "ZPOPMIN z")):
        run(store, "POP.DELIVER", id, *pop.split())
    store.restore(without_sessions(BytesSource(store.snapshot())))
    assert (store.deliveries, contents(store)) == ({}, contents(filled(10)))


def test_deliveries_have_the_published_format():
    run(store := filled(2), "POP.DELIVER", A, "LPOP", "q", at_ms=7)
    part = b"\xc4\x0adeliveries\xdd\0\0\0\1\xc4\x10aaaaaaaaaaaaaaaa\7\xdd\0\0\0\1"
    assert part + b"\x93\xc4\5LPUSH\xc4\1q\xc4\0010" in store.snapshot()
