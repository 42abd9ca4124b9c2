"""The outcomes of all trials as Markdown, and what they say about the goals."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import inf
from statistics import median

from bench.failover.clients import CLIENTS, INTERVAL_SECONDS
from bench.failover.systems import TIMEOUT_MS
from bench.failover.trial import FAULT_SECONDS_MAX, FAULTS, ROLLING, Outcome
from bench.page.blocks import paragraphs, table

OURS, PEER = "ringleader", "redis"
#: The outcomes of all rounds, by system, fault and client.
Results = Mapping[tuple[str, str, str], Sequence[Outcome]]


def _pause(outcomes: Sequence[Outcome]) -> float:
    """Return the median pause. It is infinite if the client stayed down in any round."""
    pauses = [inf if each.pause_seconds is None else each.pause_seconds for each in outcomes]
    return inf if inf in pauses else round(median(pauses), 1)


def _disturbances(outcomes: Sequence[Outcome]) -> str:
    """Return the errors, the repeats and the losses. A worker that exits counts as an error."""
    rows = [(it.errors + it.restarts, it.repeats, it.lost) for it in outcomes]
    return ", ".join(str(sum(column)) for column in zip(*rows, strict=True))


def _cell(results: Results, fault: str, client: str) -> str:
    pauses = [
        _pause(some) for system in (OURS, PEER) if (some := results.get((system, fault, client)))
    ]
    return " / ".join("down" if pause == inf else f"{pause:.1f}" for pause in pauses)


def _lost(results: Results, client: str) -> str:
    cells = []
    for system in (OURS, PEER):
        every = [it for key, some in results.items() if key[::2] == (system, client) for it in some]
        if every:
            cells.append(str(sum(each.lost for each in every)))
    return " / ".join(cells)


def _named(fault: str, client: str) -> str:
    return f"{CLIENTS[client].title} ({FAULTS[fault].title.lower()})"


def failures(results: Results) -> list[str]:
    """Return the promises that ringleader has broken. No timing is among them."""
    found = []
    for (system, fault, client), outcomes in results.items():
        for each in outcomes if system == OURS else ():
            if each.pause_seconds is None:
                found.append(f"{_named(fault, client)} did not work again.")
            if each.lost:
                found.append(f"{_named(fault, client)} lost {each.lost} acknowledged writes.")
            if fault == ROLLING and (each.errors or each.restarts or each.repeats):
                counts = f"{each.errors + each.restarts} errors and {each.repeats} repeats"
                found.append(f"{_named(fault, client)} had {counts}.")
    return found


def _beside_redis(results: Results) -> str:
    earlier, equal, later = 0, 0, []
    for (system, fault, client), outcomes in results.items():
        if system == OURS and (theirs := results.get((PEER, fault, client))):
            own, other = _pause(outcomes), _pause(theirs)
            if own == other or round(abs(own - other), 1) <= INTERVAL_SECONDS:
                equal += 1
            elif own < other:
                earlier += 1
            else:
                later.append(_named(fault, client))
    if not (earlier or equal or later):
        return ""
    return (
        f"The pause was shorter than with Redis in {earlier} cells, equal within "
        f"{INTERVAL_SECONDS:g} s in {equal}, and longer in {len(later)}"
        + (f": {', '.join(later)}." if later else ".")
    )


def _slow_links(results: Results) -> str:
    """Name the clients for which a broken link has cost more than two election timeouts."""
    slow = [
        _named(fault, client)
        for (system, fault, client), outcomes in results.items()
        if system == OURS and fault.endswith("-link") and _pause(outcomes) > 2 * TIMEOUT_MS / 1000
    ]
    return f"A broken link cost more than two election timeouts for {', '.join(slow)}." * bool(slow)


def _totals(results: Results) -> str:
    sentences = []
    for system, title in ((OURS, "ringleader"), (PEER, "Redis")):
        if every := [it for key, some in results.items() if key[0] == system for it in some]:
            sentences.append(
                f"With {title}, {sum(it.lost for it in every):,} of "
                f"{sum(it.acknowledged for it in every):,} acknowledged writes and jobs were lost, "
                f"and the number of restarted workers was {sum(it.restarts for it in every)}."
            )
    return " ".join(sentences)


def pauses(results: Results) -> str:
    """Return the table of all faults but the rolling restart, and the sentences that sum it up."""
    clients = {key[2] for key in results}
    results = {key: some for key, some in results.items() if key[1] != ROLLING}
    faults = [name for name in FAULTS if any(key[1] == name for key in results)]
    rows = [
        [client.title, *(_cell(results, fault, name) for fault in faults), _lost(results, name)]
        for name, client in CLIENTS.items()
        if name in clients
    ]
    is_any_down = any(_pause(outcomes) == inf for outcomes in results.values())
    sentences = (
        f'"Down" means that the client did not work {FAULT_SECONDS_MAX:g} s after the fault.'
        * is_any_down,
        _beside_redis(results),
        _slow_links(results),
        _totals(results),
    )
    head = "Client", *(FAULTS[fault].title for fault in faults), "Lost"
    return paragraphs(table(head, rows), " ".join(filter(None, sentences)))


def with_rolling(text: str, results: Results, origin: str = "") -> str:
    """Return a text of `pauses` with the column and the paragraph of these rolling restarts, in
    place of those that it has."""
    results = {key: some for key, some in results.items() if key[1] == ROLLING}
    if not results:
        return text
    old, *sentences = text.split("\n\n")
    head, _, *rows = (line[2:-2].split(" | ") for line in old.splitlines())
    kept, title = head.index("Lost") + 1, FAULTS[ROLLING].title
    names = {client.title: name for name, client in CLIENTS.items()}

    def cell(client: str) -> str:
        found = (results.get((system, ROLLING, client)) for system in (OURS, PEER))
        return " / ".join(_disturbances(some) for some in found if some)

    totals = []
    for system, name in ((OURS, "ringleader"), (PEER, "Redis")):
        if every := [it for key, some in results.items() if key[0] == system for it in some]:
            errors, repeats, lost = _disturbances(every).split(", ")
            totals.append(
                f"With {name}, there were {errors} errors, {repeats} repeats and {lost} losses in "
                f"{sum(it.acknowledged for it in every):,} acknowledged writes and jobs."
            )
    lead = f"**{title}.**"
    return paragraphs(
        table([*head[:kept], title], ([*row[:kept], cell(names[row[0]])] for row in rows)),
        *(it for it in sentences if not it.startswith(lead)),
        " ".join(filter(None, [lead, *totals, origin])),
    )
