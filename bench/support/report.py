"""The suites, and how to read the raw results of a run."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

FORMAT = 1
ROOT = Path(__file__).resolve().parents[2]
RESULTS = ROOT / "build" / "bench"

TITLES = {
    "bulk_u64": "Columns of integers",
    "strings": "Columns of text",
    "scalar": "One key at a time",
    "replicas": "Replicas",
    "change": "Building and changing a ring",
    "policy": "Replicas across datacenters",
    "movement": "What moves between two rings",
    "balance": "Balanced rings",
    "growth": "Ten times the nodes",
    "partitions": "Tables of partitions",
    "bounded": "Bounded loads",
    "tables": "Maglev, jump hash, multi-probe hashing",
    "placers": "Rendezvous, AnchorHash, MementoHash",
    "formats": "The formats of other software",
    "churn": "Lookups while nodes come and go",
    "hashing": "Hash functions",
    "curve": "The time of a lookup against the size of the ring",
    "quorum": "Quorums and timers",
    "raft": "A Raft group in one process",
    "decree": "One value, by single-decree Paxos",
    "paxos": "A Multi-Paxos group in one process",
    "sim": "The simulator",
    "wal": "The log of a node",
}
#: Suites of services that run in processes of their own.
SERVICES = {
    "cluster": "Whole clusters",
    "locks": "The lock service",
    "objects": "Replicated objects",
    "wan": "Datacenters apart",
}
#: In the order in which they run.
SUITES = (*TITLES, *SERVICES)
#: The rivals of replicated objects: PySyncObj at its defaults, and with its best settings.
DEFAULT_PEER, TUNED_PEER = "PySyncObj", "tuned"


# --- reading -------------------------------------------------------------------------------------


def load(path: Path) -> dict[str, Any]:
    run: dict[str, Any] = json.loads(path.read_text("utf-8"))
    if run.get("format") != FORMAT:
        raise SystemExit(f"{path} has format {run.get('format')!r}; this reads {FORMAT}")
    return run


def results() -> list[Path]:
    """The files of runs that measured whole suites, or all that the page shows of them."""
    paths = sorted(RESULTS.glob("raw-*.json"))
    found = [path for path in paths if load(path).get("selection", "all") in {"all", "page"}]
    if not found:
        raise SystemExit(f"there are no results in {RESULTS}; run `python -m bench --page` first")
    return found


def newest_of_each(runs: Sequence[dict[str, Any]]) -> list[dict[str, Any]]:
    """The runs, newest first, each with those suites alone that no newer one has."""
    kept: list[dict[str, Any]] = []
    seen: set[str] = set()
    for run in sorted(runs, key=lambda run: str(run["began"]), reverse=True):
        benchmarks = [entry for entry in run["benchmarks"] if entry["suite"] not in seen]
        if benchmarks:
            kept.append({**run, "benchmarks": benchmarks})
            seen |= {entry["suite"] for entry in benchmarks}
    return kept


def cases(run: dict[str, Any], suite: str) -> list[dict[str, Any]]:
    return [
        benchmark["extra_info"]["paired"]
        for benchmark in run["benchmarks"]
        if benchmark["suite"] == suite and "paired" in benchmark["extra_info"]
    ]


def churns(run: dict[str, Any]) -> list[dict[str, Any]]:
    infos = [benchmark["extra_info"] for benchmark in run["benchmarks"]]
    return [info["churn"] for info in infos if "churn" in info]


def services(run: dict[str, Any], kind: str, suite: str = "") -> list[dict[str, Any]]:
    """What the suites of services measured, or one of them: "load" or "times"."""
    infos = [
        benchmark["extra_info"]
        for benchmark in run["benchmarks"]
        if benchmark["suite"] in SERVICES and suite in {"", benchmark["suite"]}
    ]
    return [info[key] for info in infos for key in info if key.startswith(kind)]


# --- rows ----------------------------------------------------------------------------------------

Row = Sequence[str]


def figure(value: float) -> str:
    """Three digits, or all digits of a large number."""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def best_peer(case: dict[str, Any]) -> dict[str, Any] | None:
    rivals = [score for score in case["scores"] if score["kind"] == "peer"]
    return min(rivals, key=lambda score: score["ratio"]["median"], default=None)
