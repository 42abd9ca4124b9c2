"""Writes the tables that compare placements and placement algorithms."""

import json

from generators.markup import table
from generators.source import ROOT
from ringleader.availability import better
from ringleader.cli.rings.compare import COLUMNS
from ringleader.cli.rings.comparison import ALGORITHMS, Measured


def better_placements() -> str:
    """Five replicas over up to five datacenters that are alike."""
    places = ["eu", "us", "ap", "sa", "af"]
    choices = better("eu=2,us=2,ap=1", node=0.999, dc=0.9995, datacenters=places)
    return table(
        ("placement", "available", "down a year", "survives any"),
        (
            (
                f"`{choice.policy}`",
                choice.write.percent,
                choice.write.downtime,
                choice.write_quorum.survives(choice.counts),
            )
            for choice in choices
        ),
    )


def measured() -> list[Measured]:
    """What `ringleader compare --json` wrote."""
    rows = json.loads((ROOT / "bench" / "results" / "compare.json").read_text("utf-8"))
    return [Measured(**row) for row in rows]


def comparison() -> str:
    """The figures of the algorithms on a thousand nodes that do not depend on the machine."""
    columns = {name: dict(COLUMNS)[name] for name in ("peak/mean", "moved +1", "strays", "memory")}
    return table(
        ("name in the command", "algorithm", *columns),
        (
            (
                f"`{row.algorithm}`",
                ALGORITHMS[row.algorithm].summary,
                *(cell(row) for cell in columns.values()),
            )
            for row in measured()
            if row.nodes == 1000
        ),
    )
