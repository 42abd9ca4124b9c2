"""The plot of the time of a lookup against the points of the ring."""

from io import BytesIO
from typing import Any

from bench.page.comparisons import comparisons
from bench.page.contents import PLOT_SUITE
from bench.page.run import Run


def as_svg(figure: Any, **options: Any) -> bytes:
    """The same figure gives the same bytes."""
    import matplotlib as mpl

    svg = BytesIO()
    with mpl.rc_context({"svg.hashsalt": "ringleader", "svg.fonttype": "none"}):
        figure.savefig(svg, format="svg", metadata={"Date": None}, **options)
    return svg.getvalue()


def drawn(run: Run) -> bytes:
    """Return the plot as SVG."""
    from matplotlib.figure import Figure

    lines: dict[str, list[tuple[int, float]]] = {}
    for case in run.cases(PLOT_SUITE):
        for row in comparisons(case):
            for entry in (row.ours, *row.others):
                lines.setdefault(entry.name, []).append((int(row.title.split()[0]), entry.median))
    figure = Figure(figsize=(7, 4.5), layout="constrained")
    axes = figure.subplots()
    for name, line in lines.items():
        own = name.startswith("ringleader")
        axes.plot(
            *zip(*sorted(line), strict=True),
            marker="o",
            markersize=3.5,
            linewidth=2 if own else 1.2,
            linestyle="-" if own else "--",
            label=name,
        )
    axes.set(xscale="log", yscale="log", xlabel="points on the ring", ylabel="ns for one key")
    axes.grid(True, which="major", alpha=0.3)
    axes.legend(fontsize="small", frameon=False)
    return as_svg(figure)
