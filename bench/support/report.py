"""Raw results of a run: read them, and turn them into tables for the terminal."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from statistics import median
from typing import Any

from bench.support.harness import duration, factor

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
    "hashing": "Hash functions",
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
#: The rivals of replicated objects: PySyncObj at its defaults, and with its best settings.
DEFAULT_PEER, TUNED_PEER = "PySyncObj", "tuned"


# --- reading -------------------------------------------------------------------------------------


def load(path: Path) -> dict[str, Any]:
    run: dict[str, Any] = json.loads(path.read_text("utf-8"))
    if run.get("format") != FORMAT:
        raise SystemExit(f"{path} has format {run.get('format')!r}; this reads {FORMAT}")
    return run


def results() -> list[Path]:
    found = sorted(RESULTS.glob("raw-*.json"))
    if not found:
        raise SystemExit(f"there are no results in {RESULTS}; run `python -m bench` first")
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


def reached(verdict: dict[str, Any]) -> str:
    return {True: "yes", False: "**no**", None: "—"}[verdict["reached"]]


def figure(value: float) -> str:
    """Three digits, or all digits of a large number."""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def percent(share: float | None) -> str:
    return "—" if share is None else f"{share:.0%}"


def best_peer(case: dict[str, Any]) -> dict[str, Any] | None:
    rivals = [score for score in case["scores"] if score["kind"] == "peer"]
    return min(rivals, key=lambda score: score["ratio"]["median"], default=None)


def goal_rows(run: dict[str, Any]) -> list[Row]:
    """One row for each goal of each case."""
    rows: list[Row] = []
    for suite in TITLES:
        for case in cases(run, suite):
            ours = case["scores"][0]
            best = best_peer(case)
            for number, verdict in enumerate(case["verdicts"]):
                first = number == 0
                rows.append(
                    [
                        case["title"] if first else "",
                        duration(ours["ns"]["median"]) if first else "",
                        verdict["text"],
                        verdict["measured"],
                        reached(verdict),
                        f"{best['name']}: {factor(best['ratio']['median'])}"
                        if first and best
                        else "",
                        percent(case["others"]) if first else "",
                    ]
                )
    return rows


GOAL_HEAD = ["case", "ours", "goal", "measured", "reached", "best peer, against ours", "others"]
CASE_HEAD = ["case", "contestant", "time for one", "middle half", "against ours", "middle half"]
CHURN_HEAD = ["ring", "lookups", "changes", "failed", "wrong", "lookups for one failed", "errors"]


def case_rows(case: dict[str, Any]) -> list[Row]:
    heading = f"{case['title']}; one {case['unit']}; others {percent(case['others'])}"
    rows: list[Row] = []
    for number, score in enumerate(case["scores"]):
        ns, ratio = score["ns"], score["ratio"]
        name = score["name"] if score["kind"] != "floor" else f"({score['name']})"
        rows.append(
            [
                heading if number == 0 else "",
                name,
                duration(ns["median"]),
                f"{duration(ns['low'])} ... {duration(ns['high'])}",
                factor(ratio["median"]) if number else "1",
                f"{factor(ratio['low'])} ... {factor(ratio['high'])}" if number else "",
            ]
        )
    rows += [["", entry["name"], entry["reason"], "", "", ""] for entry in case["absent"]]
    return rows


def churn_rows(churn: dict[str, Any]) -> list[Row]:
    rows: list[Row] = []
    for tally in churn["tallies"]:
        failed = tally["failed"]
        errors = ", ".join(f"{count:,} {name}" for name, count in sorted(tally["errors"].items()))
        rows.append(
            [
                tally["name"],
                f"{tally['lookups']:,}",
                f"{tally['changes']:,}",
                f"{failed:,}",
                f"{tally['wrong']:,}",
                f"{tally['lookups'] // failed:,}" if failed else "none failed",
                errors or "none",
            ]
        )
    rows += [[entry["name"], entry["reason"], "", "", "", "", ""] for entry in churn["absent"]]
    return rows


SERVICE_GOAL_HEAD = ["case", "goal", "measured", "reached"]
LOAD_HEAD = ["case", "store", "operations /s", "middle half", "p50", "p99", "ours against it", ""]
TIMES_HEAD = ["case", "store", "median", "least", "most", ""]


def service_goal_rows(run: dict[str, Any]) -> list[Row]:
    """One row for each goal of each case of the services."""
    return [
        [
            case["title"] if number == 0 else "",
            *(verdict["text"], verdict["measured"], reached(verdict)),
        ]
        for case in [*services(run, "load"), *services(run, "times")]
        for number, verdict in enumerate(case["verdicts"])
    ]


def load_rows(case: dict[str, Any]) -> list[Row]:
    rows: list[Row] = []
    for number, score in enumerate(case["scores"]):
        rate = score["rate"]
        name = score["name"] if score["kind"] != "floor" else f"({score['name']})"
        rows.append(
            [
                case["title"] if number == 0 else "",
                name,
                f"{rate['median']:,.0f}",
                f"{rate['low']:,.0f} ... {rate['high']:,.0f}",
                duration(score["p50_ms"] * 1e6),
                duration(score["p99_ms"] * 1e6),
                factor(score["ratio"]) if number else "1",
                score["note"] + (f"; {score['failed']:,} failed" if score["failed"] else ""),
            ]
        )
    rows += [["", entry["name"], entry["reason"], *[""] * 5] for entry in case["absent"]]
    return rows


def times_rows(case: dict[str, Any]) -> list[Row]:
    rows: list[Row] = []
    for number, entry in enumerate(case["entries"]):
        values = entry["values"]
        rows.append(
            [
                case["title"] if number == 0 else "",
                entry["name"],
                *(f"{figure(value)} {case['unit']}" for value in (median(values), min(values))),
                f"{figure(max(values))} {case['unit']}",
                entry["note"],
            ]
        )
    rows += [["", entry["name"], entry["reason"], "", "", ""] for entry in case["absent"]]
    return rows


def service_tables(
    run: dict[str, Any], suite: str, table: Callable[[Row, Iterable[Row]], str]
) -> list[str]:
    tables = []
    for kind, head, rows_of in (
        ("load", LOAD_HEAD, load_rows),
        ("times", TIMES_HEAD, times_rows),
    ):
        if rows := [row for case in services(run, kind, suite) for row in rows_of(case)]:
            tables.append(table(head, rows))
    return tables


# --- the terminal --------------------------------------------------------------------------------


def text_table(head: Row, rows: Iterable[Row]) -> str:
    lines = [list(head), *([cell.replace("**", "") for cell in row] for row in rows)]
    widths = [max(len(line[at]) for line in lines) for at in range(len(head))]
    lines.insert(1, ["-" * width for width in widths])
    padded = (
        "  ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True))
        for line in lines
    )
    return "\n".join(line.rstrip() for line in padded)


def as_text(run: dict[str, Any]) -> str:
    parts = []
    for suite, title in TITLES.items():
        rows = [row for case in cases(run, suite) for row in case_rows(case)]
        if rows:
            parts.append(f"\n{title}\n\n{text_table(CASE_HEAD, rows)}")
    parts += [
        f"\nChurn: {churn['title']}\n\n{text_table(CHURN_HEAD, churn_rows(churn))}"
        for churn in churns(run)
    ]
    for suite, title in SERVICES.items():
        tables = service_tables(run, suite, text_table)
        parts += [f"\n{title}\n\n{table}" for table in tables]
    if run["small"]:
        parts.append("\nA small run: it proves that the suites work; the times mean nothing.")
    goals = goal_rows(run)
    if goals:
        parts.append(f"\nGoals\n\n{text_table(GOAL_HEAD, goals)}")
    if goals := service_goal_rows(run):
        parts.append(f"\nGoals of whole clusters\n\n{text_table(SERVICE_GOAL_HEAD, goals)}")
    return "\n".join(parts)
