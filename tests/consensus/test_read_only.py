"""A leader's pending reads and its lease, without a core."""

from ringleader.consensus.read_only import Lease, ReadOnly


def test_only_a_round_that_began_after_a_read_confirms_it():
    reads = ReadOnly()
    reads.begin_round()
    reads.add(7, b"first", 1)
    assert reads.wants_round
    reads.begin_round()
    reads.add(8, b"second", 2)
    assert reads.acknowledge(1) == []
    assert reads.acknowledge(2) == [(2, 7, b"first", 1)]
    assert (reads.count(), reads.round_acked) == (1, 2)


def test_the_end_of_a_term_returns_every_read():
    reads = ReadOnly()
    reads.postpone(b"early", 1)
    reads.add(7, b"late", 2)
    assert reads.end_term() == [(b"early", 1), (b"late", 2)]
    assert (reads.count(), reads.wants_round) == (0, False)


def granted(ticks: int = 10) -> Lease:
    """A lease whose round of tick 100 is answered, and whose round of tick 105 is not."""
    lease = Lease(ticks)
    lease.round_sent(1, 100)
    lease.round_sent(2, 105)
    assert not lease.holds(105)
    lease.round_acked(1)
    return lease


def test_a_lease_counts_from_the_sending_of_its_round():
    lease = granted()
    assert (lease.holds(110), lease.holds(111), lease.awaits_round()) == (True, False, True)
    lease.round_acked(2)
    lease.renew(50)
    assert (lease.holds(115), lease.holds(116), lease.awaits_round()) == (True, False, False)


def test_a_limit_only_shortens_a_lease():
    lease = granted()
    lease.limit(3)
    assert not lease.holds(104)
    lease.limit(30)
    assert (lease.holds(110), lease.holds(111)) == (True, False)


def test_a_revoked_lease_is_renewed_but_one_that_was_given_up_is_not():
    lease = granted()
    lease.revoke()
    assert not lease.holds(105)
    lease.round_acked(2)
    assert lease.holds(105)
    lease.give_up()
    lease.renew(106)
    assert not lease.holds(106)
    lease.end_term()
    assert not lease.holds(106)
    lease.renew(200)
    assert lease.holds(200)
