"""Write a section of the results that has a run of its own, from its suite's newest run.

python -m bench --only SUITE && python -m bench.page.separate SUITE
"""

import argparse
import sys
from typing import Any

from bench.page import blocks, markers
from bench.page.contents import SEPARATE, TABLES, Section
from bench.page.markdown import paragraphs
from bench.page.run import Refused, Run
from bench.support.report import ROOT, results


def block(section: Section, file: dict[str, Any]) -> str:
    """Return the tables of one run, and where they come from."""
    if file["commit"].endswith("-dirty") or file["failed"] or file["pending"]:
        raise Refused("The run is incomplete, or measured uncommitted changes. Repeat it.")
    run = Run(file["commit"], file["began"][:10], file["machine"], file["benchmarks"], [])
    rows = blocks.rows_of(run, section)
    return paragraphs(blocks.tables(section, rows, {}), blocks.origin(run))


def main() -> int:
    parser = argparse.ArgumentParser("python -m bench.page.separate", description=__doc__)
    parser.add_argument("suite", choices=SEPARATE)
    suite = parser.parse_args().suite
    section, generator = Section(SEPARATE[suite], (suite,)), f"bench.page.separate {suite}"
    files = [it for it in results() if it["selection"] == "all"]
    own = [it for it in files if any(each["suite"] == suite for each in it["benchmarks"])]
    page = ROOT / TABLES
    try:
        if not (measured := [it for it in own if not it["small"]]):
            raise Refused(f"Nothing is measured yet: run `python -m bench --only {suite}`.")
        found = {section.title: block(section, max(measured, key=lambda it: it["began"]))}
        page.write_text(markers.rewrite(page.read_text("utf-8"), found, generator), "utf-8")
    except Refused as error:
        print(error, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
