"""Sequencers and lock-delay."""

import pytest
from services.locks import frames as f
from services.locks.lone import Client, Lone

from ringleader.locks.jute import Code, Op

DELAY = "/ringleader/delay/lock"


@pytest.fixture(autouse=True)
def _lock(ann: Client) -> None:
    ann.do(f.create("/lock"), f.create("/lock/no-claim"), f.create("/lock/a__lock__not-number"))


@pytest.mark.parametrize("marker", ["__lock__", "__WRIT__", "lock-", "latch-"])
def test_a_claim_holds_when_no_older_one_excludes_it(ann: Client, marker: str) -> None:
    queue = [ann.claim(f"z{marker}"), ann.claim("y__rlock__", "s"), ann.claim("x__READ__", "s")]
    queue += [ann.claim(marker), ann.claim("a__rlock__", "s")]
    ann.do(f.create("/lock/a__lock__0000000000"))  # a low number does not make it older
    for (path, _), holding in zip(queue, ([0], [1, 2], [2], [3], [4]), strict=True):
        assert [place for place, (_, held) in enumerate(queue) if ann.has(held)] == holding
        ann.do(f.delete(path))


def test_a_sequencer_guards_a_multi(ann: Client, bob: Client) -> None:
    path, held = ann.claim()
    for wrong in (held.replace("x-", "s-"), held.replace("x-", "x-0"), held + "s", held[:-5]):
        assert not bob.has(wrong)
    assert bob.code(f.exists(held, True)) == Code.BAD_ARGUMENTS
    assert not bob.failures(f.check(held), f.put("/", b"1"))
    ann.do(f.delete(path))
    assert bob.failures(f.check(held), f.put("/", b"2")) == [Code.NO_NODE, Code.NOT_TRIED]


def test_no_sequencer_is_judged_without_the_leader(lone: Lone, ann: Client, bob: Client) -> None:
    _, held = ann.claim()
    lone.is_stuck = True
    bob.send(f.exists(held))
    assert not bob.replies()


def test_after_an_expiry_nobody_holds_for_the_delay(lone: Lone, ann: Client, bob: Client) -> None:
    ann.do(f.create(DELAY, b"3000"))
    (_, old), (_, new) = ann.claim("ann__lock__"), bob.claim("bob__lock__")
    lone.expire(ann)
    assert bob.names("/lock")[1:-1] == ["bob__lock__0000000003", "delayed__lock__0000000002"]
    for _ in range(3):
        lone.term += 1  # elections do not start it again
        lone.wait(7 / 8)
        assert (bob.has(old), bob.has(new)) == (False, False)
    lone.wait(1)
    assert bob.has(new)


def test_a_release_or_a_dead_waiter_delays_nobody(lone: Lone, ann: Client, bob: Client) -> None:
    holder = lone.connect()
    holder.do(f.create(DELAY, b"60000"))
    *_, (_, held) = holder.claim(), ann.claim(), bob.claim()
    lone.expire(ann)
    holder.do(f.pack(Op.CLOSE))
    assert bob.has(held)


def test_claims_with_one_number_all_get_placeholders(lone: Lone, ann: Client) -> None:
    claims = (f.create(f"/lock/{n}__READ__0000000001", mode=f.EPHEMERAL) for n in range(50))
    ann.do(f.create(DELAY, b"1000"), *claims)
    lone.expire(ann)
    assert len(lone.machine.tree.placeholders) == 50
    assert max(map(len, lone.machine.tree.placeholders)) < 40


def test_setting_a_delay(ann: Client) -> None:
    ann.do(f.put(DELAY, b"60000"))
    for text in (None, b"", b"-1", b"60001", b"1.5", b"9" * 5000):
        assert ann.code(f.put(DELAY, text)) == Code.BAD_ARGUMENTS
    assert ann.data(DELAY) == b"60000"
    assert ann.code(f.put(DELAY + "s", b"1")) == Code.NO_NODE
    ann.do(f.delete(DELAY))
    assert not ann.has(DELAY)
