"""How much the tests do: usually a fixed amount, and much more in `make search`.

RINGLEADER_SOAK=N   makes the run a search, and multiplies its seeds, examples and durations by N.
RINGLEADER_SEED=N   selects the random seeds of a search, so that a failing one can be repeated.
"""

import os
from collections.abc import Iterable
from random import Random

SOAK = int(os.environ.get("RINGLEADER_SOAK", "0"))
SEED = int(os.environ.get("RINGLEADER_SEED", "1"))


def scaled(usual: int, soak: int) -> int:
    """Return `usual`, or in a search a multiple of `soak`."""
    return soak * SOAK or usual


def seeds(recorded: Iterable[int], soak: int) -> list[int]:
    """Return the `recorded` seeds. A search adds a multiple of `soak` seeds that are new."""
    first = Random(SEED).randrange(10**4, 10**9)
    return [*recorded, *range(first, first + soak * SOAK)]
