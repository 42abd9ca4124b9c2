"""Results as text for the terminal, within 100 columns."""

import textwrap
from collections.abc import Callable, Iterable
from itertools import zip_longest
from statistics import median
from typing import Any

from bench.support.harness import duration, factor
from bench.support.report import Row, figure

COLUMNS = 100
GAP = "  "

Data = dict[str, Any]


def wrapped(text: str, indent: str = GAP) -> str:
    return textwrap.fill(
        text, COLUMNS, initial_indent=indent, subsequent_indent=indent, break_on_hyphens=False
    )


def table(head: Row, rows: Iterable[Row]) -> str:
    """An indented table. The widest columns are wrapped until it fits."""
    body = list(rows)
    widths = [max(1, *map(len, column)) for column in zip(head, *body, strict=True)]
    while sum(widths) + len(GAP) * len(widths) > COLUMNS:
        widths[widths.index(max(widths))] -= 1
    lines = []
    for row in (head, ["-" * width for width in widths], *body):
        cells = [textwrap.wrap(cell, width) for cell, width in zip(row, widths, strict=True)]
        for parts in zip_longest(*cells, fillvalue=""):
            lines.append((GAP + GAP.join(map(str.ljust, parts, widths))).rstrip())
    return "\n".join(lines)


def spread(values: Data | float, show: Callable[[float], str]) -> str:
    """A median, and its quartiles where they are known."""
    if not isinstance(values, dict):
        return show(values)
    return f"{show(values['median'])} ({show(values['low'])} to {show(values['high'])})"


def middle(values: Data | float) -> float:
    return float(values["median"] if isinstance(values, dict) else values)


def label(score: Data) -> str:
    return f"{score['name']} (baseline)" if score["kind"] == "floor" else str(score["name"])


def paired(data: Data) -> list[str]:
    rows = [
        [label(score), spread(score["ns"], duration), spread(score["ratio"], factor) if at else ""]
        for at, score in enumerate(data["scores"])
    ]
    lines = [table(["contestant", f"one {data['unit']}", "time against ours"], rows)]
    if (data["others"] or 0) >= 0.25:
        lines.append(wrapped(f"Other processes used {data['others']:.0%} of the CPUs meanwhile."))
    return lines


def load(data: Data) -> list[str]:
    rows = [
        [
            label(score),
            spread(score["rate"], figure),
            *(duration(score[key] * 1e6) for key in ("p50_ms", "p99_ms")),
            duration(score["cpu_us"] * 1e3),
            spread(score["ratio"], factor) if at else "",
        ]
        for at, score in enumerate(data["scores"])
    ]
    head = ["contestant", "operations a second", "p50", "p99", "CPU for one", "time against ours"]
    return [table(head, rows)]


def times(data: Data) -> list[str]:
    rows = [
        [
            entry["name"],
            *(f"{figure(pick(entry['values']))} {data['unit']}" for pick in (median, min, max)),
            entry["note"],
        ]
        for entry in data["entries"]
    ]
    return [table(["contestant", "median", "least", "most", "note"], rows)]


def churn(data: Data) -> list[str]:
    counts = ("lookups", "changes", "failed", "wrong")
    rows = [
        [
            tally["name"],
            *(f"{tally[key]:,}" for key in counts),
            ", ".join(f"{count:,} {name}" for name, count in sorted(tally["errors"].items())),
        ]
        for tally in data["tallies"]
    ]
    return [table(["contestant", *counts, "errors"], rows)]


def memory(data: Data) -> list[str]:
    before, after = (f"{data[when] / 1e6:,.0f} MB" for when in ("before", "after"))
    return [wrapped(f"The peak was {before} before the work, and {after} after it.")]


def trial(data: Data) -> list[str]:
    """The outcomes of a fault for each client, or its counts of jobs."""
    rows = data.get("clients") or {"all": data["counts"]}
    head = ["", *next(iter(rows.values()))]
    cells = (
        [name, *("none" if it is None else figure(it) for it in own.values())]
        for name, own in rows.items()
    )
    return [table(head, cells)]


KINDS = {each.__name__: each for each in (paired, load, times, churn, memory, trial)}
REACHED = {True: "reached", False: "MISSED"}


def result(key: str, data: Data) -> str:
    """One result: its title, its contestants, those that are absent, and its goals."""
    lines = [wrapped(data["title"]), *KINDS[key.split()[0]](data)]
    for each in data.get("absent", ()):
        lines.append(wrapped(f"Without {each['name']}: {each['reason']}"))
    for each in data.get("verdicts", ()):
        if each["reached"] is not None:
            goal = f"Goal {each['text']}: {REACHED[each['reached']]} with {each['measured']}"
            lines.append(wrapped(goal))
    return "\n".join(lines)


def summary(entries: Iterable[Data]) -> str:
    """One row for each comparison, with our time and that of the fastest peer that took part."""
    rows = []
    for entry in entries:
        for data in entry["extra_info"].values():
            if "scores" not in data:
                continue
            ours, *others = data["scores"]
            ratios = {
                each["name"]: middle(each["ratio"])
                for each in others
                if each["kind"] == "peer" and not each["name"].startswith("ringleader")
            }
            best = min(ratios, key=ratios.__getitem__, default=None)
            ns = ours["ns"]["median"] if "ns" in ours else 1e9 / ours["rate"]["median"]
            rows.append(
                [entry["case"], duration(ns), best or "", factor(ratios[best]) if best else ""]
            )
    head = ["case", "ours", "fastest peer here", "time against ours"]
    return table(head, rows) if rows else ""
