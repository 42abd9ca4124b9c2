"""The fixture of the suites that start servers."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest

from bench.cluster.lineup import Lineup


@pytest.fixture(scope="module")
def lineup() -> Iterator[Lineup]:
    with closing(Lineup()) as running:
        yield running
