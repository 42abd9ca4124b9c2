"""The recorded seeds of tests that need a rare event. Tables of injected bugs have their own.

A change of the node changes all simulated runs, so a recorded seed may lose its event. The test
then fails at once, and names the command that searches for a new seed and records it.
"""

from __future__ import annotations

import json
import os
import shlex
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TypeVar

import pytest

from support.stale_seeds import stale_again

T = TypeVar("T")
RECORD = Path(__file__).parents[1] / "sim" / "recorded_seeds.json"


def with_recorded_seed(event: str, find: Callable[[int], T | None], candidates: Iterable[int]) -> T:
    """Return what `find` gives for the seed that the running test has recorded for `event`.

    `find` returns a false value if its run lacks the event. With RINGLEADER_RECORD=1, the first of
    the `candidates` that has the event replaces a recorded seed that lacks it.
    """
    test = os.environ["PYTEST_CURRENT_TEST"].rpartition(" (")[0]
    recorded = json.loads(RECORD.read_text("utf-8")).get(test, {}).get(event)
    if recorded is not None and (found := find(recorded)):
        return found
    if os.environ.get("RINGLEADER_RECORD") != "1":
        pytest.fail(
            f"{stale_again(RECORD, test, event)}"
            f"No recorded seed shows {event!r}. This command searches for one, and records it:\n"
            f"    RINGLEADER_RECORD=1 make test WORKERS=0 ARGS={shlex.quote(shlex.quote(test))}"
        )
    for seed in candidates:
        if found := find(seed):
            seeds = json.loads(RECORD.read_text("utf-8"))
            seeds.setdefault(test, {})[event] = seed
            RECORD.write_text(json.dumps(seeds, indent=2, sort_keys=True) + "\n", encoding="utf-8")
            return found
    pytest.fail(f"None of the seeds {candidates} shows {event!r}.")
