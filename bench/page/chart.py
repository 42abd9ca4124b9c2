"""The README's chart: the hot paths beside their best peers and beside well-known libraries."""

from typing import Any

from bench.page import cells
from bench.page.comparisons import Comparison, Entry
from bench.page.contents import KNOWN_LIBRARIES, PATHS_IN_CHART
from bench.page.plot import as_svg

# The background is transparent. Each color has a contrast of 3.7 or more on white and on GitHub's
# dark page.
OURS, OTHERS, TEXT = "#2f81f7", "#8b949e", "#76808c"
COLUMNS = 2


def shown(row: Comparison) -> list[Entry]:
    """Return ours, the best peer, and the best form of each well-known library."""
    peers = sorted((it for it in row.others if it.kind == "peer"), key=row.result)
    known = [next((it for it in peers if it.name.startswith(lib)), None) for lib in KNOWN_LIBRARIES]
    return [row.ours, *(it for it in peers if it is row.best_peer or it in known)]


def drawn(rows: list[Comparison]) -> bytes:
    """Return the chart as SVG, with a panel for each of these rows that it shows."""
    from matplotlib.figure import Figure

    by_case = {row.case: row for row in rows}
    panels = [(title, by_case[case]) for case, title in PATHS_IN_CHART.items() if case in by_case]
    lines = [panels[at : at + COLUMNS] for at in range(0, len(panels) or 1, COLUMNS)]
    bars = [max((len(shown(row)) for _, row in line), default=1) for line in lines]
    figure = Figure(figsize=(9, 0.24 * sum(bars) + 0.42 * len(lines)), layout="constrained")
    grid = figure.add_gridspec(len(lines), COLUMNS, height_ratios=bars)
    for at, (title, row) in enumerate(panels):
        _draw_panel(figure.add_subplot(grid[divmod(at, COLUMNS)]), title, row, bars[at // COLUMNS])
    figure.supxlabel("The time for one operation. Shorter is faster.", fontsize=9, color=TEXT)
    return as_svg(figure, transparent=True)


def _draw_panel(axes: Any, title: str, row: Comparison, bars: int) -> None:
    entries = shown(row)
    longest = max(map(row.result, entries))
    for at, entry in enumerate(entries):
        is_ours = entry is row.ours
        axes.barh(at, row.result(entry) / longest, 0.7, color=OURS if is_ours else OTHERS)
        style = {"color": OURS if is_ours else TEXT, "fontsize": 9.5, "va": "center"}
        style["fontweight"] = "bold" if is_ours else "normal"
        name = entry.name.partition(",")[0].partition(" with")[0]
        axes.text(-0.03, at, name, ha="right", **style)
        axes.text(row.result(entry) / longest + 0.03, at, cells.amount(row, entry), **style)
    axes.set(xlim=(-0.8, 1.8), ylim=(bars - 0.5, -0.5))
    axes.set_title(title, loc="left", fontsize=10, fontweight="bold", color=TEXT)
    axes.set_axis_off()
