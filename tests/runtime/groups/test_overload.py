"""Only a late queue that keeps growing is overloaded."""

import pytest

from ringleader.runtime.groups.overload import OverloadDetector, Sample

#: The commands that the queue executes in a second, and between two samples.
CAPACITY, STEP = 8000, 1000


def verdicts(lengths):
    """Return, for each of a queue's lengths in turn, whether it counts as overloaded."""
    detector, found = OverloadDetector(), []
    for at, length in enumerate(lengths, 1):
        executed = at * STEP
        detector.note(Sample(executed / CAPACITY, executed + length, executed), length / CAPACITY)
        found.append(detector.is_overloaded)
    return found


@pytest.mark.parametrize("growth", [200, 1500, 10_000])
def test_a_growing_queue_is_overloaded_after_one_interval_and_until_it_stops(growth):
    lengths = [5000 + at * growth for at in range(17)]
    assert verdicts(lengths + lengths[-1:] * 8) == [False] * 8 + [True] * 16 + [False]


def test_clients_that_start_together_are_no_overload():
    assert not any(verdicts([*range(0, 20_000, 4000)] + [20_000] * 30))


@pytest.mark.parametrize("phase", range(3))
def test_a_queue_that_falls_and_rises_with_its_batches_is_no_overload(phase):
    assert not any(verdicts(([10_000, 10_900, 11_800] * 20)[phase:]))
