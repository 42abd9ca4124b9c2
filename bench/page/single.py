"""Measures a few cases, and writes them into a block of the performance page of their own."""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from bench import __main__ as bench
from bench.page import blocks, markers
from bench.page.comparisons import comparisons
from bench.support.report import ROOT, load

PAGE = ROOT / "docs/performance.md"
COST_HEAD = ("Work", "ringleader", "Compared with", "Its result", "ringleader is")

Run = dict[str, Any]


def lacking(run: Run) -> list[str]:
    """Return the cases and the peers that a run has not measured."""
    rows = [row for case in run["benchmarks"] for row in comparisons(case)]
    return sorted({*run["skipped"], *(name for row in rows for name in row.absent)})


def main(name: str, summary: str, choice: Sequence[str], tables: Callable[[Run], str]) -> int:
    """Run the command `python -m bench.NAME`, and return its exit status.

    Args:
        choice: the arguments of `python -m bench` that choose the cases.
        tables: returns the Markdown of a run.
    """
    parser = argparse.ArgumentParser(f"python -m bench.{name}", description=summary)
    parser.add_argument("--write", action="store_true", help=f"write the results into {PAGE.name}")
    options = parser.parse_args()
    if options.write and (not (commit := bench.commit()) or commit.endswith("-dirty")):
        sys.exit("--write publishes only a commit of a Git repository. Commit your changes first.")
    with tempfile.TemporaryDirectory() as folder:
        if status := bench.main([*choice, "--output", folder]):
            return status
        (run,) = map(load, Path(folder).glob("raw-*.json"))
    machine = run["machine"]
    text = blocks.paragraphs(
        tables(run),
        f"These figures are from commit {run['commit']} on {run['began'][:10]}, on "
        f"{machine['cpus']} cores ({machine['cpu']}) with {machine['python']}.",
    )
    print(text)
    if options.write:
        if names := lacking(run):
            sys.exit(f"Nothing was written, because the run lacks {', '.join(names)}.")
        page = markers.rewrite(PAGE.read_text("utf-8"), {name.title(): text}, f"bench.{name}")
        PAGE.write_text(page, "utf-8")
    return 0
