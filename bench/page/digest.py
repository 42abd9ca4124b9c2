"""Repeats the published figures in short: `python -m bench.page.digest` measures nothing.

The performance page gets the sums of the table of task queues, and the README says in sentences
what the tables of the performance page say. So neither can differ from its source.
"""

from __future__ import annotations

import re
import textwrap
from collections import Counter

from bench.page import markers
from bench.page.blocks import table
from bench.support.report import ROOT

GENERATOR = "bench.page.digest"
QUEUES = "bench/queues/README.md"
#: The README's further items, with a sentence for each headline row whose work begins so.
HEADLINES = {
    "Placement": {
        "Look up one key": "Finding a key's server takes {}",
        "Look up an array": "In an array, that takes {}",
    },
    "The store": {
        "SET, 32 connections": "Three nodes take {} `SET`s a second from 32 connections",
        "Linearizable GET, 32 connections": "They answer {} linearizable `GET`s a second",
    },
    "Replicated objects": {"One command of a replicated object": "A command takes {}"},
}
_FAULTS = ("Killed", "Silent", "Cut off")


def _rows(text: str) -> list[dict[str, str]]:
    """Return the rows of the first table in a text, each with its cells by their headings."""
    lines = "".join(re.findall(r"(?:^\|.*\n?)+", text, re.MULTILINE)[:1]).splitlines()
    cells = [[it.strip() for it in re.split(r"(?<!\\)\|", line)[1:-1]] for line in lines]
    return [dict(zip(cells[0], row, strict=True)) for row in cells[2:]]


def of_page(queues: str) -> dict[str, str]:
    """Return the block of the performance page, from the text of `QUEUES`."""
    acknowledged, lost, broker = Counter[str](), Counter[str](), ""
    for row in _rows(queues):
        broker = row["broker"] or broker
        acknowledged[broker] += int(row["acknowledged jobs"].replace(",", ""))
        lost[broker] += int(row["lost"].strip("*").replace(",", ""))
    rows = [(name, f"{count:,}", f"{lost[name]:,}") for name, count in acknowledged.items()]
    return {"Jobs": table(("Broker", "Acknowledged jobs", "Lost jobs"), rows)}


def _jobs(block: str) -> str:
    lost = {it["Broker"]: f"{it['Lost jobs']} of {it['Acknowledged jobs']}" for it in _rows(block)}
    return (
        "**Lost jobs.** When the leader's datacenter failed under Celery, RQ and Dramatiq, "
        f"ringleader lost {lost['ringleader with Raft']} acknowledged jobs. Redis with a replica "
        f"lost {lost['Redis with a replica']}, and "
        f"{lost['The same with `min-replicas-to-write 1`']} with `min-replicas-to-write`."
    )


def _span(cells: tuple[str, ...]) -> str:
    """Describe the pauses of one client with one system."""
    seconds = sorted({it for it in cells if it != "down"}, key=float)
    span = f"{' to '.join(dict.fromkeys(seconds[:1] + seconds[-1:]))} s" * bool(seconds)
    return ", or ".join(filter(None, [span, "it stayed down" * ("down" in cells)]))


def _pauses(block: str) -> str:
    rows = {row["Client"]: row for row in _rows(block)}

    def pause(client: str) -> str:
        ours, theirs = zip(*(rows[client][fault].split(" / ") for fault in _FAULTS), strict=True)
        return f"after {_span(ours)} (Redis with Sentinel: {_span(theirs)})"

    ours, theirs = re.findall(r"With \w+, ([\d,]+ of [\d,]+) ack", block)
    return (
        "**Failover.** When their node was killed, fell silent or was cut off, redis-py worked "
        f"again {pause('redis-py')}, and Celery {pause('Celery')}. Over all clients and faults of "
        f"that benchmark, ringleader lost {ours} acknowledged writes and jobs, and Redis {theirs}."
    )


def _headline(rows: list[dict[str, str]], work: str, words: str) -> str:
    """Return the sentence about the first row for this work, or "" if a partial run lacks it."""
    row = next((it for it in rows if it["Work"].startswith(work)), None)
    if row is None:
        return ""
    result = row["ringleader"].split(", ")[0].removesuffix("/s")
    verdict = row["ringleader is"].partition(" (")[0]
    is_tie = verdict.startswith(("not clearly different", "tied"))
    beside = "about as fast as" if is_tie else f"{verdict} than"
    return f"{words.format(result)}, {beside} {row['Best peer'].split(', ')[0]}."


def of_readme(page: str) -> dict[str, str]:
    """Return the block of the README, from the text of the performance page."""
    headlines = markers.read(page)["Headlines"]
    items = [
        _jobs(markers.read(page, GENERATOR)["Jobs"]),
        _pauses(markers.read(page, "bench.failover")["Pauses"]),
    ]
    rows = _rows(headlines)
    for title, sentences in HEADLINES.items():
        if said := [it for each in sentences.items() if (it := _headline(rows, *each))]:
            items.append(" ".join([f"**{title}.**", *said]))
    filled = (
        textwrap.fill(f"- {it}", 100, subsequent_indent="  ", break_on_hyphens=False)
        for it in items
    )
    (score,) = re.findall(r"^In [\d,]+ comparisons.*?\.", headlines, re.MULTILINE)
    return {"Figures": "\n".join(filled) + f"\n\n{score}"}


def main() -> None:
    """Write the blocks of the performance page and of the README."""
    page, readme = ROOT / "docs/performance.md", ROOT / "README.md"
    for path, make, source in ((page, of_page, ROOT / QUEUES), (readme, of_readme, page)):
        blocks = make(source.read_text("utf-8"))
        path.write_text(markers.rewrite(path.read_text("utf-8"), blocks, GENERATOR), "utf-8")


if __name__ == "__main__":
    main()
