"""Write both performance pages, bench/RESULTS.md, its plot, and the README's figures and chart.

The run is all that was measured at the commit of the newest results, unless files are named.
Nothing is written if that commit had changes. `make page` measures, and then runs this.
"""

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

from bench.page import blocks, chart, markers, paths, plot
from bench.page.contents import CHART, CLUSTERS_PAGE, HOT_PATHS, NEEDED, PLOT, PLOT_SUITE, TABLES
from bench.page.run import Refused, joined, of_newest_commit
from bench.page.summary import Summary
from bench.support.report import ROOT, load, results


def write(named: Sequence[Path], root: Path, is_partial: bool, only_hot_paths: bool) -> str:
    """Write the files below `root`, and return the commit that they describe."""
    files = [load(path) for path in named] or [it for it in results() if it["selection"] == "page"]
    if not files:
        raise Refused("Nothing is measured yet: run `make page`.")
    files = files if named else of_newest_commit(files)
    if root.resolve() == ROOT and any(each["small"] for each in files):
        raise Refused("A small run measures nothing, so it is not published.")
    run = joined(files, is_partial=is_partial, needed=HOT_PATHS.cases if only_hot_paths else NEEDED)
    contents = {PLOT: plot.drawn(run)} if run.cases(PLOT_SUITE) else {}
    contents[CHART] = chart.drawn(blocks.rows_of(run, HOT_PATHS))
    generated = paths.of_files(run)
    if only_hot_paths:
        generated[TABLES] = markers.read((root / TABLES).read_text("utf-8")) | generated[TABLES]
    else:
        generated[TABLES] |= blocks.of_tables(run)
        generated[CLUSTERS_PAGE] = Summary(run).of_page()
    for name, own in generated.items():
        try:
            contents[name] = markers.rewrite((root / name).read_text("utf-8"), own).encode()
        except Refused as error:
            raise Refused(f"{name}: {error}") from None
    if not only_hot_paths:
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
    parser.add_argument("--hot-paths", action="store_true", help="write only the hot paths")
    parser.add_argument("--root", type=Path, default=ROOT, help="write into this copy of the files")
    chosen = parser.parse_args(arguments)
    try:
        commit = write(chosen.files, chosen.root, chosen.partial, chosen.hot_paths)
    except (Refused, OSError) as error:
        print(error, file=sys.stderr)
        return 1
    print(f"The pages now show the run of commit {commit}.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
