"""The generated blocks of the full tables, in Markdown."""

from collections.abc import Mapping, Sequence

from bench.page import cells
from bench.page.comparisons import Comparison, Entry, Outcome, comparisons
from bench.page.contents import PLOT, PLOT_SUITE, SECTIONS, Section
from bench.page.markdown import paragraphs, table
from bench.page.run import Run
from bench.support.peers import LIBRARIES

PEER_HEAD = ("Work", "ringleader", "Best peer", "The peer's result", "ringleader is")
BASELINE_HEAD = ("Work", "ringleader", "Baseline", "The baseline's result", "ringleader is")
NOT_MEASURED = "This run did not measure it."

Versions = Mapping[str, str]


def of_tables(run: Run) -> dict[str, str]:
    """Return the blocks of bench/RESULTS.md."""
    rows = {section: rows_of(run, section) for section in SECTIONS}
    every = [row for some in rows.values() for row in some]
    versions = run.machine["peers"]
    file = PLOT.removeprefix("bench/")
    plot = f"![The time for one key against the points of the ring, on logarithmic axes]({file})"
    return {
        "Summary": summary(run, rows),
        "Plot": plot if run.cases(PLOT_SUITE) else "This run did not measure the plot.",
        **{section.title: tables(section, some, versions) for section, some in rows.items()},
        "Contestants": paragraphs(
            servers(rows, versions), libraries(every, versions), not_measured(every)
        ),
    }


def rows_of(run: Run, section: Section) -> list[Comparison]:
    return [row for name in section.cases for case in run.cases(name) for row in comparisons(case)]


# --- the summary ---------------------------------------------------------------------------------


def origin(run: Run) -> str:
    machine = run.machine
    return (
        f"These figures are from commit {run.commit} on {run.date}, on {machine['cpus']} "
        f"cores ({machine['cpu']}, {machine['simd']}) with {machine['python']}."
    )


def left_out(lacking: Sequence[str]) -> str:
    names = ", ".join(f"`{name}`" for name in lacking)
    return f"This run did not measure {names}." if names else ""


def summary(run: Run, rows: Mapping[Section, Sequence[Comparison]]) -> str:
    return paragraphs(
        origin(run),
        left_out(run.lacking),
        listed("Where ringleader loses", each_of(rows, "loss")),
        listed("Where it is too noisy to tell", each_of(rows, "noisy")),
    )


def listed(title: str, lines: Sequence[str]) -> str:
    return paragraphs(f"**{title}**", "\n".join(f"- {line}" for line in lines)) if lines else ""


def link(section: Section) -> str:
    return f"[{section.title}](#{section.title.lower().replace(' ', '-')})"


def each_of(rows: Mapping[Section, Sequence[Comparison]], outcome: Outcome) -> list[str]:
    """Return one item for each section, with a list of its rows that have this outcome."""
    items = []
    for section, some in rows.items():
        lines = []
        for row in some:
            if row.best_peer and row.outcome == outcome:
                size = cells.size(row, row.ratio(row.best_peer))
                how = f"{size} than" if outcome == "loss" else "beside"
                lines.append(f"\n  - {row.title}: {how} {row.best_peer.name}.")
        if lines:
            items.append(link(section) + "".join(lines))
    return items


# --- the sections --------------------------------------------------------------------------------


def beside(row: Comparison, other: Entry | None, versions: Versions) -> list[str]:
    own = [row.title, cells.value(row, row.ours)]
    if other is None:
        return [*own, "none", "", ""]
    name = cells.with_versions(other.name, versions)
    return [*own, name, cells.value(row, other), cells.verdict(row, other)]


def the_rest(row: Comparison) -> str:
    return "<br>".join(
        f"{each.name}{' (baseline)' * (each.kind == 'floor')}: "
        + cells.value(row, each, with_wait=False)
        for each in row.others
        if each is not row.best_peer
    )


def tables(section: Section, rows: Sequence[Comparison], versions: Versions) -> str:
    if not rows:
        return NOT_MEASURED
    if section.lists_all:
        lines = ([*beside(row, row.best_peer, versions), the_rest(row)] for row in rows)
        return table((*PEER_HEAD, "Other contestants"), lines)
    with_peer = (beside(row, row.best_peer, versions) for row in rows if row.best_peer)
    with_baseline = (
        beside(row, row.baseline, {}) for row in rows if row.baseline or not row.best_peer
    )
    return paragraphs(table(PEER_HEAD, with_peer), table(BASELINE_HEAD, with_baseline))


# --- the contestants -----------------------------------------------------------------------------


def servers(rows: Mapping[Section, Sequence[Comparison]], versions: Versions) -> str:
    """Describe each server once for each section and each of its settings."""
    lines = []
    first_with: dict[str, str] = {}
    for section, some in rows.items():
        entries = [each for row in some for each in (row.ours, *row.others) if each.settings]
        # Only the entries of loads have versions and guarantees, which hold for their store.
        entries.sort(key=lambda each: not each.guarantee)
        stores: dict[str, Entry] = {}
        described = set()
        for each in entries:
            name = each.name.partition(",")[0]
            store = stores.setdefault(name, each)
            if name in LIBRARIES or (each.name, each.settings) in described:
                continue
            described.add((each.name, each.settings))
            guarantee = each.guarantee or store.guarantee
            is_repeated = guarantee and guarantee in first_with
            first = first_with.setdefault(guarantee, name)
            lines.append(
                [
                    section.title,
                    each.name,
                    store.version or versions.get(name, ""),
                    each.settings,
                    each.clients,
                    f"As above for {first}." if is_repeated else guarantee,
                ]
            )
    return table(("Section", "Server", "Version", "Settings", "Clients", "Guarantees"), lines)


def libraries(rows: Sequence[Comparison], versions: Versions) -> str:
    peers = {each.name for row in rows for each in row.others if each.kind == "peer"}
    used = {found[0] for name in peers for found in cells.named_in(name, LIBRARIES)}
    lines = ((name, versions[name], it.use) for name, it in LIBRARIES.items() if name in used)
    return table(("Library", "Version", "How it is used"), lines)


def not_measured(rows: Sequence[Comparison]) -> str:
    """List the peers that took part in no case at all."""
    entered = {each.name for row in rows for each in row.others}
    absent = {
        name: reason
        for row in rows
        for name, reason in row.absent.items()
        if name not in entered and not name.startswith("ringleader")
    }
    return table(("Not measured", "Reason"), absent.items())
