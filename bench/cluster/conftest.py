"""The fixtures of the suites that start servers."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from bench.cluster import loads
from bench.cluster.lineup import Lineup
from bench.cluster.stores.secured import no_tls
from bench.page.contents import HEADLINE_ROWS
from bench.support.journal import name_of


@pytest.fixture(scope="module")
def lineup() -> Iterator[Lineup]:
    with closing(Lineup()) as running:
        yield running


@pytest.fixture
def tls() -> None:
    if reason := no_tls():
        pytest.skip(reason)


@pytest.fixture
def schedule(request: pytest.FixtureRequest) -> loads.Schedule:
    """The number and the length of this case's turns."""
    rows = [row for row in HEADLINE_ROWS if row.case == name_of(request.node)]
    if not rows:
        return loads.USUAL
    rounds = loads.CLOSE_ROUNDS if any(row.is_close for row in rows) else loads.ROUNDS
    return loads.Schedule(rounds, loads.LONG_TURN_SECONDS)
