"""The pointers into a log move only as their invariants allow."""

import pytest

from ringleader.consensus.pointers import LogPointers
from ringleader.errors import CoreInvariantError

LAST = 9


def values(it: LogPointers) -> tuple[int, ...]:
    return it.applied, it.applying, it.commit, it.stable, it.handed_over


@pytest.fixture
def pointers() -> LogPointers:
    made = LogPointers(2, 5, 6)
    made.applying_to(4)
    made.hand_over_to(8, LAST)
    assert values(made) == (2, 4, 5, 6, 8)
    return made


@pytest.mark.parametrize(("stored", "commit"), [(0, 2), (4, 4), (9, 6)])
def test_the_stored_commit_index_is_kept_between_snapshot_and_log(stored, commit):
    assert LogPointers(2, stored, 6).commit == commit


@pytest.mark.parametrize(
    ("step", "arguments", "after"),
    [
        ("commit_to", (5, LAST), (2, 4, 5, 6, 8)),
        ("commit_to", (LAST, LAST), (2, 4, 9, 6, 8)),
        ("applying_to", (5,), (2, 5, 5, 6, 8)),
        ("applied_to", (4,), (4, 4, 5, 6, 8)),
        ("hand_over_to", (LAST, LAST), (2, 4, 5, 6, 9)),
        ("stable_to", (8,), (2, 4, 5, 8, 8)),
        ("truncate_after", (7,), (2, 4, 5, 6, 7)),
        ("truncate_after", (5,), (2, 4, 5, 5, 5)),
        ("restore", (20,), (2, 20, 20, 0, 20)),
    ],
)
def test_allowed_steps(pointers, step, arguments, after):
    getattr(pointers, step)(*arguments)
    assert (values(pointers), pointers.failure) == (after, None)


@pytest.mark.parametrize(
    ("step", "arguments", "said"),
    [
        ("commit_to", (4, LAST), "lower the commit index from 5 to 4"),
        ("commit_to", (10, LAST), "commit entry 10 of a log that ends at 9"),
        ("applying_to", (3,), "apply entry 3 again"),
        ("applying_to", (6,), "apply entry 6 beyond the commit index 5"),
        ("applied_to", (1,), "applied index to 1"),
        ("applied_to", (5,), "applied index to 5"),
        ("hand_over_to", (7, LAST), "store entries up to 7"),
        ("hand_over_to", (10, LAST), "store entries up to 10"),
        ("stable_to", (5,), "stable index to 5"),
        ("stable_to", (9,), "stable index to 9"),
        ("truncate_after", (4,), "truncate the log after entry 4"),
        ("restore", (5,), "install a snapshot at 5"),
    ],
)
def test_a_forbidden_step_changes_no_pointer_and_is_remembered(pointers, step, arguments, said):
    with pytest.raises(CoreInvariantError, match=said) as raised:
        getattr(pointers, step)(*arguments)
    assert (values(pointers), pointers.failure) == ((2, 4, 5, 6, 8), raised.value)
