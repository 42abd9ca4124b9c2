"""Finds simulated runs with a rare event.

Any change of timing changes all runs, so a test that needs an event names the seeds that it may
try. It fails only if none of them has the event.
"""

from collections.abc import Callable, Iterable

import pytest

from ringleader.sim.runner import Report, Total


def search[T](event: str, find: Callable[[int], T | None], seeds: Iterable[int]) -> T:
    """Return what `find` gives for the first seed whose run has the event, and so a true value."""
    for seed in seeds:
        if found := find(seed):
            return found
    pytest.fail(f"None of the seeds {seeds} shows {event!r}.")


def reach(events: Iterable[str], runs: Iterable[Report], total: Total | None = None) -> None:
    """Add further runs to `total` until all events have happened, and fail if the runs end first.

    `runs` is lazy, so that only the needed ones are made.
    """
    total, events, runs = total or Total(), list(events), iter(runs)
    while missing := [name for name in events if not total.coverage[name]]:
        if (report := next(runs, None)) is None:
            pytest.fail(f"None of {total.runs} runs shows {missing}.")
        total.add(report)
