"""Writes those parts of the pages that the code knows better: `python docs/generate.py`.

In a page, what stands between `<!-- NAME: begin -->` and `<!-- NAME: end -->` is replaced; the
diagram of roles is a file of its own.  A test fails when any of it is out of date.
"""

from __future__ import annotations

import argparse
import json
from collections.abc import Callable, Iterable, Sequence
from html import escape
from pathlib import Path
from types import ModuleType

from ringleader.availability import better
from ringleader.cli.rings.compare import COLUMNS
from ringleader.cli.rings.compare_consensus import load
from ringleader.cli.rings.comparison import ALGORITHMS, Measured
from ringleader.consensus.paxos import core as paxos
from ringleader.consensus.raft import core as raft
from ringleader.sim import profiles
from ringleader.sim.comparison.algorithms import MAJORITY
from ringleader.sim.comparison.measures import percentile
from ringleader.sim.comparison.verdicts import ms
from ringleader.sim.invariants import INVARIANTS

DOCS = Path(__file__).resolve().parent
COMPARED = DOCS.parent / "bench" / "results" / "consensus.json"


def table(head: Iterable[str], rows: Iterable[Iterable[object]]) -> str:
    """A table in Markdown."""
    head = list(head)
    lines = [head, ["---"] * len(head), *([str(cell) for cell in row] for row in rows)]
    return "\n".join("| " + " | ".join(line) + " |" for line in lines)


# --- roles ------------------------------------------------------------------------------------


def roles(core: ModuleType = raft) -> str:
    return "\n".join(
        f"{number}. **{core.ROLES[source]} → {core.ROLES[target]}**: {cause}"
        for number, ((source, target), cause) in enumerate(core.TRANSITIONS.items(), 1)
    )


def roles_svg(core: ModuleType = raft) -> str:
    """Figure 4 of the paper, with the numbers of the list."""
    step, box_width, box_height, middle = 210, 130, 44, 110
    centre = [90 + step * role for role in range(len(core.ROLES))]
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {step * 4 - 30} 240" '
        'font-family="sans-serif" font-size="14">',
        '<defs><marker id="tip" viewBox="0 0 8 8" refX="7" refY="4" markerWidth="8" '
        'markerHeight="8" orient="auto"><path d="M0,0 L8,4 L0,8 z" fill="#666"/></marker></defs>',
        f'<rect width="{step * 4 - 30}" height="240" fill="#fff"/>',
    ]
    for number, (source, target) in enumerate(core.TRANSITIONS, 1):
        a, b = centre[source], centre[target]
        if source == target:
            top = middle - box_height / 2
            path = f"M{a - 18},{top} C{a - 30},{top - 46} {a + 30},{top - 46} {a + 18},{top}"
            at = a, top - 42
        else:
            sign = -1 if target > source else 1  # forwards above, back below
            edge = middle + sign * box_height / 2
            reach = abs(target - source)
            bend = edge + sign * (18 + 34 * (reach if reach > 1 else 0.6))
            shift = 34 if target > source else -34
            path = f"M{a + shift},{edge} C{a + shift},{bend} {b - shift},{bend} {b - shift},{edge}"
            at = (a + b) / 2, edge + 0.75 * (bend - edge)
        parts.append(
            f'<path d="{path}" fill="none" stroke="#666" stroke-width="1.5" '
            'marker-end="url(#tip)"/>'
        )
        parts.append(
            f'<circle cx="{at[0]}" cy="{at[1]}" r="10" fill="#fff"/>'
            f'<text x="{at[0]}" y="{at[1] + 5}" text-anchor="middle">{number}</text>'
        )
    for name, x in zip(core.ROLES, centre, strict=True):
        parts.append(
            f'<rect x="{x - box_width / 2}" y="{middle - box_height / 2}" width="{box_width}" '
            f'height="{box_height}" rx="8" fill="#eef2f7" stroke="#345"/>'
            f'<text x="{x}" y="{middle + 5}" text-anchor="middle">{escape(name)}</text>'
        )
    return "\n".join([*parts, "</svg>", ""])


# --- the simulator ----------------------------------------------------------------------------


def invariants() -> str:
    return "\n".join(f"{each.number}. {each.name}" for each in INVARIANTS)


def profile_table() -> str:
    return table(
        ("profile", "nodes", "longest round trip", "tick", "election", "heartbeat"),
        (
            (
                f"`{profile.name}`",
                ", ".join(profile.nodes),
                f"{_round_trip_us(profile) / 1000:g} ms",
                f"{profile.tick_us / 1000:g} ms",
                f"{profile.election_ticks} ticks",
                f"{profile.heartbeat_ticks} ticks",
            )
            for profile in profiles.PROFILES.values()
        ),
    )


def _round_trip_us(profile: profiles.Profile) -> int:
    dcs = set(profile.nodes)
    between = (us for pair, us in profile.rtt_us.items() if dcs.issuperset(pair))
    return max(between, default=profile.rtt_local_us)


# --- availability -------------------------------------------------------------------------------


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


# --- the comparison of algorithms ---------------------------------------------------------------


def measured() -> list[Measured]:
    """What `ringleader compare --json` wrote."""
    rows = json.loads((DOCS.parent / "bench" / "results" / "compare.json").read_text("utf-8"))
    return [Measured(**row) for row in rows]


def comparison() -> str:
    """The algorithms on a thousand nodes."""
    columns = {header: cell for header, cell in COLUMNS if header != "moved -1"}  # much as +1
    moved, strays = columns["moved +1"], columns.pop("strays")  # few algorithms have strays
    columns["moved +1"] = lambda row: (
        moved(row) if strays(row) == "none" else f"{moved(row)}, {strays(row)} strays"
    )
    return table(
        ("", *columns),
        (
            (ALGORITHMS[row.algorithm].summary, *(cell(row) for cell in columns.values()))
            for row in measured()
            if row.nodes == 1000
        ),
    )


# --- Raft and Multi-Paxos ------------------------------------------------------------------------


def compared() -> str:
    """The figures that `make compared` kept."""
    return table(("", "Raft", "Multi-Paxos"), json.loads(COMPARED.read_text("utf-8")))


def keep_compared(path: str) -> None:
    """Keep the page's figures from a file of `ringleader compare consensus --json`."""
    found = load(path)
    wan, few = "wan-3dc", "any 2 commit, any 4 elect"

    def row(text: str, column: Sequence[object], show: Callable[..., str], **case: object) -> list:
        """What `show` makes of each algorithm's row with the values of `case`."""
        shown = {
            each.algorithm: show(each)
            for each in column
            if all(getattr(each, name) == value for name, value in case.items())
        }
        return [text, shown["raft"], shown["paxos"]]

    def latency(text: str, geometry: str, quorums: str = MAJORITY.name) -> list:
        column = found.latencies
        return row(text, column, lambda it: ms(it.p50_us), geometry=geometry, quorums=quorums)

    def recovery(text: str, geometry: str) -> list:
        return row(
            text,
            found.recoveries,
            lambda it: ", ".join(ms(percentile(sorted(it.total_us), at)) for at in (50, 95)),
            geometry=geometry,
            quorums=MAJORITY.name,
        )

    one = {"nodes": 3, "workload": "one client"}
    rows = [
        row("messages for one commit, 3 nodes", found.costs, lambda it: f"{it.messages:g}", **one),
        row("bytes of these messages", found.costs, lambda it: f"{it.wire_bytes:g}", **one),
        latency("commit in one datacenter, p50", "lan-3"),
        latency("commit over three datacenters, p50", wan),
        latency("the same, if any 2 of 5 nodes commit and any 4 elect", wan, few),
        recovery("no commits after a leader is lost, one datacenter: p50, p95", "lan-3"),
        recovery("the same, three datacenters", wan),
        row(
            "sends of each entry to each follower, if 1% are lost and 5% overtaken",
            found.gaps,
            lambda it: f"{it.sent:.2f}",
            profile=wan,
        ),
        row(
            "time of the core for a command, batches of 100",
            found.throughputs,
            lambda it: f"{it.ns:.0f} ns",
            nodes=3,
            batch=100,
        ),
        [
            "lines of code",
            f"{sum(each.raft for each in found.lines):,}",
            f"{sum(each.paxos for each in found.lines):,}",
        ],
    ]
    lines = ",\n".join(f" {json.dumps(each)}" for each in rows)
    COMPARED.write_text(f"[\n{lines}\n]\n", encoding="utf-8")


# --- writing ----------------------------------------------------------------------------------

PARTS: dict[str, dict[str, Callable[[], str]]] = {
    "howto/availability.md": {"better": better_placements},
    "howto/choose.md": {"comparison": comparison},
    "design/raft.md": {"roles": roles},
    "design/paxos.md": {
        "roles": lambda: roles(paxos),
        "compared": compared,
    },
    "design/simulator.md": {
        "invariants": invariants,
        "profiles": profile_table,
    },
}
FILES: dict[str, Callable[[], str]] = {
    "design/raft-roles.svg": roles_svg,
    "design/paxos-roles.svg": lambda: roles_svg(paxos),
}


def pages() -> dict[Path, str]:
    """Each page, as it should be."""
    written = {DOCS / name: make() for name, make in FILES.items()}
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
