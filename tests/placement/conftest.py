"""Fixtures that several tests of placement share."""

import pytest

from ringleader.placement import spread_checks


@pytest.fixture(scope="module")
def numbers_ignore_zones():
    """Plain numbers of replicas are answered on nodes in any zones, as on a running live ring.

    So one set of nodes serves the paths for numbers and those for policies. test_spread.py tests
    the refusal.
    """

    def never(table):
        table.needs_spread = False
        return False

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(spread_checks, "needs_spread", never)
        yield
