"""The transfer of leadership and the backoff of priorities, without a core."""

from itertools import pairwise

from ringleader.consensus.transfer import LeaderTransfer


def test_a_transfer_is_overdue_from_its_deadline_until_it_is_aborted():
    transfer = LeaderTransfer(5, 10)
    transfer.begin(2, 30)
    assert (transfer.transferee, transfer.is_overdue(29), transfer.is_overdue(30)) == (
        2,
        False,
        True,
    )
    transfer.abort()
    assert (transfer.transferee, transfer.is_overdue(30)) == (None, False)


def test_the_wait_begins_again_with_another_successor_and_needs_an_active_one():
    transfer = LeaderTransfer(5, 10)
    heartbeats = [(2, True, 0), (3, True, 4), (3, True, 8), (3, False, 9), (3, True, 10)]
    assert [transfer.yields_to(*it) for it in heartbeats] == [False] * 4 + [True]


def test_the_wait_doubles_up_to_its_bound_until_it_is_forgotten():
    transfer = LeaderTransfer(5, 10)
    ticks = [now for now in range(470) if transfer.yields_to(2, True, now)]
    assert [b - a for a, b in pairwise([0, *ticks])] == [5, 20, 40, 80, 160, 160]
    assert not transfer.yields_to(2, True, 470)
    transfer.forget_backoff()
    assert transfer.yields_to(2, True, 470)
