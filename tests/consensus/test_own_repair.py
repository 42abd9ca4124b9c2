"""A member's side of a repair, without a core."""

from ringleader.consensus.own_repair import OwnRepair
from ringleader.consensus.repair import RepairReply
from ringleader.limits import INDEX_MAX

LEADER, TERM, ROUND, NONCE = 3, 5, 8, 77


def answered(nonce: int = NONCE, index: int = 20) -> OwnRepair:
    repair = OwnRepair()
    assert repair.is_news(TERM, 1)
    repair.begin(NONCE)
    repair.take_reply(RepairReply(LEADER, 1, TERM, ROUND, nonce, index))
    return repair


def test_entries_are_accepted_only_in_the_term_of_a_reply_with_the_right_nonce():
    assert answered(NONCE + 1).awaits_reply(TERM)
    assert not answered().awaits_reply(TERM)
    assert answered().awaits_reply(TERM + 1)


def test_the_repair_ends_at_the_index_of_the_reply_in_its_term():
    repair = answered()
    assert (repair.try_end(TERM, 19), repair.try_end(TERM + 1, 20)) == (None, None)
    assert repair.is_active
    assert (repair.try_end(TERM, 20), repair.is_active) == (LEADER, False)


def test_only_a_notice_after_the_reply_is_another_loss():
    assert not answered(NONCE + 1).is_news(TERM, ROUND + 1)
    assert not answered().is_news(TERM, ROUND)
    assert answered().is_news(TERM, ROUND + 1)


def test_a_provisional_reply_names_no_end():
    assert (answered(index=INDEX_MAX).is_provisional(), answered().is_provisional()) == (
        True,
        False,
    )
