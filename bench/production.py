"""Measure what the settings of production cost: a limited user, TLS, and scripts.

    python -m bench.production [--write]

It runs the suite `production` of `python -m bench` in about three minutes. docs/performance.md has
the method and the results.
"""

from __future__ import annotations

import sys

from bench.page import blocks, cells, single
from bench.page.comparisons import comparisons
from bench.support.harness import duration
from bench.support.report import figure

LOAD_HEAD = ("Work", "Store", "Rate", "Median wait", "p99", "p99.9", "CPU", "ringleader is")


def text(run: single.Run) -> str:
    """Return the two tables of a run."""
    machine, loads, costs = run["machine"], [], []
    for case in run["benchmarks"]:
        (row,) = comparisons(case)
        if row.key != "load":
            costs.append(blocks.beside(row, row.best_peer or row.baseline, machine["peers"]))
            continue
        scores = case["extra_info"]["load"]["scores"]
        for entry, score in zip((row.ours, *row.others), scores, strict=True):
            waits = (duration(1e6 * score[f"{it}_ms"]) for it in ("p50", "p99", "p999"))
            name, rate = cells.with_versions(entry.name, machine["peers"]), figure(entry.median)
            verdict = "" if entry is row.ours else cells.verdict(row, entry)
            loads.append(
                [row.title, name, f"{rate}/s", *waits, duration(1e3 * score["cpu_us"]), verdict]
            )
    return blocks.paragraphs(blocks.table(LOAD_HEAD, loads), blocks.table(single.COST_HEAD, costs))


if __name__ == "__main__":
    sys.exit(single.main("production", __doc__.split("\n")[0], ["--only", "production"], text))
