"""The tickets that a leader has answered, without a core."""

from ringleader.consensus.tickets import (
    INCARNATIONS_MAX,
    SEQUENCE_BITS,
    TICKETS_KEPT,
    AnsweredTickets,
)


def test_a_ticket_is_new_once_for_each_sender():
    answered = AnsweredTickets()
    answered.add(1, 5)
    assert [answered.is_new(*it) for it in [(1, 5), (1, 4), (2, 5)]] == [False, True, True]


def test_what_may_be_forgotten_counts_as_answered():
    answered = AnsweredTickets()
    even = range(2, 2 * TICKETS_KEPT + 4, 2)
    for ticket in even:
        answered.add(1, ticket)
    assert not any(answered.is_new(1, ticket) for ticket in (1, *even))
    assert answered.is_new(1, even[-1] - 1)


def test_too_many_incarnations_get_no_answer():
    answered = AnsweredTickets()
    for incarnation in range(INCARNATIONS_MAX):
        answered.add(1, incarnation << SEQUENCE_BITS)
    assert not answered.is_new(2, 1)
    assert answered.is_new(1, 1)
