"""Write the figures of large or plain objects to bench/RESULTS.md, from their suite's newest run.

python -m bench --all --only SUITE && python -m bench.objects.page SUITE
"""

from __future__ import annotations

import sys
from typing import Any

from bench.page import blocks, markers
from bench.page.contents import Section
from bench.page.run import Refused, Run
from bench.support.report import ROOT, load, results

TITLES = {"sizes": "Large objects", "plain": "Plain types"}


def block(section: Section, file: dict[str, Any]) -> str:
    """Return the tables of one run, and where they come from."""
    if file["commit"].endswith("-dirty") or file["failed"] or file["pending"]:
        raise Refused("The run is incomplete, or measured uncommitted changes. Repeat it.")
    run = Run(file["commit"], file["began"][:10], file["machine"], file["benchmarks"], [])
    rows = blocks.rows_of(run, section)
    return blocks.paragraphs(blocks.tables(section, rows, {}), blocks.origin(run))


def main(suite: str = "sizes") -> int:
    section, generator = Section(TITLES[suite], (suite,)), f"bench.objects.page {suite}"
    files = [load(path) for path in results()]
    own = [it for it in files if any(each["suite"] == suite for each in it["benchmarks"])]
    page = ROOT / "bench" / "RESULTS.md"
    try:
        if not (measured := [it for it in own if not it["small"]]):
            raise Refused(f"Nothing is measured yet: run `python -m bench --all --only {suite}`.")
        found = {section.title: block(section, max(measured, key=lambda it: it["began"]))}
        page.write_text(markers.rewrite(page.read_text("utf-8"), found, generator), "utf-8")
    except Refused as error:
        print(error, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
