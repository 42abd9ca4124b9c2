"""Write the figures of large objects to bench/RESULTS.md, from the newest run of their suite.

python -m bench --all --only sizes && python -m bench.objects.page
"""

from __future__ import annotations

import sys
from typing import Any

from bench.page import blocks, markers
from bench.page.contents import Section
from bench.page.run import Refused, Run
from bench.support.report import ROOT, load, results

SUITE, GENERATOR = "sizes", "bench.objects.page"
SECTION = Section("Large objects", (SUITE,))


def block(file: dict[str, Any]) -> str:
    """Return the tables of one run, and where they come from."""
    if file["commit"].endswith("-dirty") or file["failed"] or file["pending"]:
        raise Refused("The run is incomplete, or measured uncommitted changes. Repeat it.")
    run = Run(file["commit"], file["began"][:10], file["machine"], file["benchmarks"], [])
    rows = blocks.rows_of(run, SECTION)
    return blocks.paragraphs(blocks.tables(SECTION, rows, {}), blocks.origin(run))


def main() -> int:
    files = [load(path) for path in results()]
    own = [it for it in files if any(each["suite"] == SUITE for each in it["benchmarks"])]
    page = ROOT / "bench" / "RESULTS.md"
    try:
        if not (measured := [it for it in own if not it["small"]]):
            raise Refused(f"Nothing is measured yet: run `python -m bench --all --only {SUITE}`.")
        found = {SECTION.title: block(max(measured, key=lambda it: it["began"]))}
        page.write_text(markers.rewrite(page.read_text("utf-8"), found, GENERATOR), "utf-8")
    except Refused as error:
        print(error, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
