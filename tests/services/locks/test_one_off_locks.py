"""A lock for each order fits in the default limits, although nobody deletes the locks' paths."""

import pytest
from services.locks import frames as f
from services.locks.lone import Lone

pytestmark = pytest.mark.search

#: With a turn each eighth of a second, these are 4,000 locks a second.
LOCKS_PER_TURN = 500


@pytest.mark.soak("twice")
@pytest.mark.parametrize(
    ("times", "parents"),
    [(1, 1), (2, 1), (2, 1000)],
    ids=["once", "twice", "many_parents"],
)
def test_a_million_locks_fit(times: int, parents: int) -> None:
    """One parent runs short of room for names, and many let the cell run short of znodes."""
    lone = Lone()  # the fixture would replay the whole log
    ann = lone.connect()
    ann.do(*(f.create(f"/{number}") for number in range(parents)))
    tree, most_znodes, most_bytes = lone.machine.tree, 0, 0
    for first in range(0, 1_000_000, LOCKS_PER_TURN):
        requests = []
        for number in range(first, first + LOCKS_PER_TURN):
            path = f"/{number % parents}/{number:036}"
            use = f.create(f"{path}/claim", mode=f.EPHEMERAL), f.delete(f"{path}/claim")
            requests += [f.create(path, mode=f.CONTAINER), *use * times]
        ann.do(*requests)
        most_znodes = max(most_znodes, len(tree.nodes))
        most_bytes = max(most_bytes, *tree.listing_bytes.values())
        lone.wait(1 / 8)
        lone.log.clear()
    print(f"At most {most_znodes:,} znodes, and {most_bytes:,} bytes of names under one.")
    bounds = lone.machine.writes.bounds
    assert most_znodes < 0.9 * bounds.znodes_max
    assert most_bytes < 0.9 * bounds.listing_bytes_max
