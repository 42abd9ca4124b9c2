"""Write docs/performance.md, its plot and the figures of the README from one run.

The run is the newest one in build/bench/, with the reruns of its suites at the same commit, unless
files are named. Nothing is written unless the run is complete and its commit had no changes.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Collection, Sequence
from pathlib import Path

from bench.page import blocks, markers, plot
from bench.page.contents import NEEDED, PLOT_SUITE, suite_of
from bench.page.run import Refused, joined, of_newest_commit
from bench.support.report import ROOT, load, results

PAGE, PLOT, README = "docs/performance.md", "docs/performance-bulk.svg", "README.md"


def write(paths: Sequence[Path], root: Path, without: Collection[str]) -> str:
    """Write the three files below `root`, and return the commit that they describe."""
    files = [load(path) for path in paths] or of_newest_commit([load(path) for path in results()])
    if root.resolve() == ROOT and any(each["small"] for each in files):
        raise Refused("A small run measures nothing, so it is not published.")
    run = joined(files, without)
    contents = {PLOT: plot.drawn(run)}
    for name, generated in ((PAGE, blocks.of_page(run)), (README, blocks.of_readme(run))):
        try:
            contents[name] = markers.rewrite((root / name).read_text("utf-8"), generated).encode()
        except Refused as error:
            raise Refused(f"{name}: {error}") from None
    for name, content in contents.items():
        (root / name).write_bytes(content)
    return run.commit


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.page", description=__doc__)
    parser.add_argument("files", nargs="*", type=Path, help="raw results of one commit")
    parser.add_argument(
        "--without",
        nargs="+",
        action="extend",
        default=[],
        choices=sorted({*map(suite_of, NEEDED)} - {PLOT_SUITE}),
        metavar="SUITE",
        help="leave out suites that this machine cannot run",
    )
    parser.add_argument(
        "--root", type=Path, default=ROOT, help="write into this copy of the README and docs/"
    )
    chosen = parser.parse_args(arguments)
    try:
        commit = write(chosen.files, chosen.root, chosen.without)
    except (Refused, OSError) as error:
        print(error, file=sys.stderr)
        return 1
    print(f"{PAGE}, its plot and {README} now show the run of commit {commit}.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
