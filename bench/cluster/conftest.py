"""The fixtures of the suites that start servers."""

from __future__ import annotations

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
def turn_s(request: pytest.FixtureRequest) -> float:
    """The length of this case's turns."""
    is_headline = any(row.case == name_of(request.node) for row in HEADLINE_ROWS)
    return loads.LONG_TURN_SECONDS if is_headline else loads.TURN_SECONDS
