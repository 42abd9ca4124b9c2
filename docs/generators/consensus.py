"""Keeps and writes the figures that compare Raft with Multi-Paxos."""

import json
from collections.abc import Callable, Sequence

from generators.markup import table
from generators.source import ROOT
from ringleader.cli.rings.compare_consensus import load
from ringleader.sim.comparison.algorithms import MAJORITY
from ringleader.sim.comparison.measures import percentile
from ringleader.sim.comparison.verdicts import ms

COMPARED = ROOT / "bench" / "results" / "consensus.json"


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
