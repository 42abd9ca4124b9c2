"""Write docs/performance.md, bench/RESULTS.md, its plot and the README's figures from one run.

The run is the newest one in build/bench/, with the reruns of its suites at the same commit, unless
files are named. Nothing is written if its commit had changes.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

from bench.page import blocks, digest, markers, plot
from bench.page.contents import PLOT_SUITE
from bench.page.run import Refused, joined, of_newest_commit
from bench.support.report import ROOT, load, results

PAGE, TABLES, README = "docs/performance.md", "bench/RESULTS.md", "README.md"
PLOT = f"bench/{blocks.PLOT}"
BLOCKS = {PAGE: blocks.of_page, TABLES: blocks.of_tables}


def write(paths: Sequence[Path], root: Path, is_partial: bool) -> str:
    """Write the files below `root`, and return the commit that they describe."""
    files = [load(path) for path in paths] or of_newest_commit([load(path) for path in results()])
    if root.resolve() == ROOT and any(each["small"] for each in files):
        raise Refused("A small run measures nothing, so it is not published.")
    run = joined(files, is_partial=is_partial)
    contents = {PLOT: plot.drawn(run)} if run.cases(PLOT_SUITE) else {}
    for name in (*BLOCKS, README):
        if name == README:
            generated, generator = digest.of_readme(contents[PAGE].decode()), digest.GENERATOR
        else:
            generated, generator = BLOCKS[name](run), "bench.page"
        text = (root / name).read_text("utf-8")
        try:
            contents[name] = markers.rewrite(text, generated, generator).encode()
        except Refused as error:
            raise Refused(f"{name}: {error}") from None
    (root / PLOT).unlink(missing_ok=True)
    for name, content in contents.items():
        (root / name).write_bytes(content)
    return run.commit


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.page", description=__doc__)
    parser.add_argument("files", nargs="*", type=Path, help="raw results of one commit")
    parser.add_argument(
        "--partial", action="store_true", help="accept a run that lacks cases, and name them"
    )
    parser.add_argument("--root", type=Path, default=ROOT, help="write into this copy of the files")
    chosen = parser.parse_args(arguments)
    try:
        commit = write(chosen.files, chosen.root, chosen.partial)
    except (Refused, OSError) as error:
        print(error, file=sys.stderr)
        return 1
    print(f"{PAGE}, {TABLES} and {README} now show the run of commit {commit}.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
