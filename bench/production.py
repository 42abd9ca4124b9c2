"""Measure what the settings of production cost: a limited user, TLS, and scripts.

    python -m bench.production [--write]

It runs the suite `production` of `python -m bench` in about three minutes. docs/performance.md has
the method and the results.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from pathlib import Path
from typing import Any

from bench import __main__ as bench
from bench.page import blocks, cells, markers
from bench.page.comparisons import comparisons
from bench.support.harness import duration
from bench.support.report import ROOT, figure, load

PAGE = ROOT / "docs/performance.md"
LOAD_HEAD = ("Work", "Store", "Rate", "Median wait", "p99", "p99.9", "CPU", "ringleader is")
COST_HEAD = ("Work", "ringleader", "Compared with", "Its result", "ringleader is")


def text(run: dict[str, Any]) -> str:
    """Return the two tables of a run, and the sentence that says where it was measured."""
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
    return blocks.paragraphs(
        blocks.table(LOAD_HEAD, loads),
        blocks.table(COST_HEAD, costs),
        f"These figures are from commit {run['commit']} on {run['began'][:10]}, on "
        f"{machine['cpus']} cores ({machine['cpu']}) with {machine['python']}.",
    )


def lacking(run: dict[str, Any]) -> list[str]:
    """Return the cases and the peers that a run has not measured."""
    rows = [row for case in run["benchmarks"] for row in comparisons(case)]
    return sorted({*run["skipped"], *(name for row in rows for name in row.absent)})


def main() -> int:
    summary = __doc__.split("\n")[0]
    parser = argparse.ArgumentParser("python -m bench.production", description=summary)
    parser.add_argument("--write", action="store_true", help=f"write the tables into {PAGE.name}")
    options = parser.parse_args()
    if options.write and (not (commit := bench.commit()) or commit.endswith("-dirty")):
        sys.exit("--write publishes only a commit of a Git repository. Commit your changes first.")
    with tempfile.TemporaryDirectory() as folder:
        if status := bench.main(["--only", "production", "--output", folder]):
            return status
        (run,) = map(load, Path(folder).glob("raw-*.json"))
    print(tables := text(run))
    if options.write:
        if names := lacking(run):
            sys.exit(f"Nothing was written, because the run lacks {', '.join(names)}.")
        page = markers.rewrite(PAGE.read_text("utf-8"), {"Production": tables}, "bench.production")
        PAGE.write_text(page, "utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
