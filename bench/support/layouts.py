"""Measures a case in several processes, each with another layout of its memory.

The speed of a copy depends on where its source and its target lie within their pages, above all on
AMD's processors. A program allocates alike in each run, so all rounds of one process, and often all
processes, share one layout. Its luck would then look like a narrow interval.
"""

from collections.abc import Sequence
from dataclasses import asdict
from random import Random
from statistics import median
from typing import Any

from bench.support.harness import Spread

#: The variable that has the number of a process's layout.
LAYOUT = "RINGLEADER_BENCH_LAYOUT"
LAYOUTS = 5


def scatter(layout: int) -> list[bytearray]:
    """Leave holes of random sizes in the heap, for as long as the result is kept.

    The blocks are so small that `malloc` gives them no pages of their own.
    """
    sizes = Random(layout)
    return [bytearray(sizes.randrange(1_000, 120_000)) for _ in range(128)][::2]


def joined(results: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Return one result of `harness.measure`, in which the median of each process is one round."""
    rounds_ns = [
        [median(score["rounds_ns"]) for score in scores]
        for scores in zip(*(result["scores"] for result in results), strict=True)
    ]
    scores = []
    for score, own in zip(results[0]["scores"], rounds_ns, strict=True):
        ratios = [theirs / ours for theirs, ours in zip(own, rounds_ns[0], strict=True)]
        spreads = {"ns": asdict(Spread.of(own)), "ratio": asdict(Spread.of(ratios))}
        scores.append(score | spreads | {"rounds_ns": own})
    others = max(result["others"] or 0 for result in results)
    return results[0] | {"rounds": len(results), "scores": scores, "others": others}
