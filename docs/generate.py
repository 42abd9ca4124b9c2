"""Writes the generated parts of the manual: `python docs/generate.py`.

The references of the API, the command line and the limits, and the diagrams, are whole files. In
other pages, the text between `<!-- NAME: begin -->` and `<!-- NAME: end -->` is replaced. A test
fails when any of it is out of date.
"""

import argparse
from collections.abc import Callable
from pathlib import Path

from generators import api, cli, commands, limits, settings
from generators.consensus import compared, keep_compared
from generators.front_page import opening
from generators.metrics import metrics
from generators.placement import better_placements, comparison
from generators.roles import roles, roles_svg
from generators.simulator import invariants, profile_table
from ringleader.consensus.paxos import core as paxos

DOCS = Path(__file__).resolve().parent
CONSENSUS = "../python/ringleader/consensus"

PARTS: dict[str, dict[str, Callable[[], str]]] = {
    "index.md": {"opening": opening},
    "howto/keys.md": {"better": better_placements},
    "reference/algorithms.md": {"comparison": comparison},
    "reference/cluster-file.md": settings.CLUSTER_FILE,
    "reference/commands.md": commands.PARTS,
    "reference/environment.md": settings.ENVIRONMENT,
    "reference/metrics.md": {"metrics": metrics},
    "reference/placement.md": {"limits": lambda: limits.section(*limits.PLACEMENT)},
    "reference/driver.md": {"compared": compared},
    f"{CONSENSUS}/raft/README.md": {"roles": roles},
    f"{CONSENSUS}/paxos/README.md": {"roles": lambda: roles(paxos)},
    "internals/simulator.md": {
        "invariants": invariants,
        "profiles": profile_table,
    },
}
FILES: dict[str, Callable[[], str]] = {
    f"{CONSENSUS}/raft/roles.svg": roles_svg,
    f"{CONSENSUS}/paxos/roles.svg": lambda: roles_svg(paxos),
    "reference/cli.md": cli.page,
    "reference/limits.md": limits.page,
}


def pages() -> dict[Path, str]:
    """Each page, as it should be."""
    written = {DOCS / name: make() for name, make in FILES.items()}
    written |= {DOCS / name: text for name, text in api.Reference().files().items()}
    for page, parts in PARTS.items():
        text = (DOCS / page).read_text(encoding="utf-8")
        for name, make in parts.items():
            begin, end = f"<!-- {name}: begin -->", f"<!-- {name}: end -->"
            assert text.count(begin) == text.count(end) == 1, f"{page} has no place for {name}"
            before, rest = text.split(begin)
            after = rest.split(end)[1]
            text = f"{before}{begin}\n{make()}\n{end}{after}"
        written[DOCS / page] = text
    return written


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--compared", metavar="FILE", help=keep_compared.__doc__)
    if raw := parser.parse_args().compared:
        keep_compared(raw)
    for path, text in pages().items():
        path.write_text(text, encoding="utf-8")
