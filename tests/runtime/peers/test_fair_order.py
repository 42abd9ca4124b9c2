"""Responses that wait for a link keep each client's order, and share the link's bytes."""

from hypothesis import given
from hypothesis import strategies as st

from ringleader.runtime.peers.fair_order import FairOrder


def test_a_short_response_overtakes_all_long_ones_but_the_first() -> None:
    order = FairOrder()
    for client in [*range(20)] * 30:
        order.add(client, 10**6)
    for _ in range(25):
        order.pop(10**6)
    assert order.add("other", 100) == len(order) - 2


def test_short_responses_do_not_starve_a_long_one() -> None:
    order = FairOrder()
    order.add("short", 100)
    order.add("long", 10_000)
    for _ in range(200):
        if not order.add("short", 100):
            return
        order.pop(100)
    raise AssertionError("it is overtaken for ever")


@given(st.lists(st.none() | st.tuples(st.integers(0, 3), st.integers(1, 10**6))))
def test_each_client_keeps_its_order(steps: list[tuple[int, int] | None]) -> None:
    order, queue, sent = FairOrder(), [], []
    for number, step in enumerate(steps):
        if step is not None:
            queue.insert(len(queue) - order.add(*step), (number, *step))
        elif queue:
            sent.append(queue.pop(0))
            order.pop(sent[-1][2])
    for client in range(4):
        own = [it for it in sent + queue if it[1] == client]
        assert own == sorted(own)
