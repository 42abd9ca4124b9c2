"""The generated blocks of the hot paths. They name their commit, so they can be written alone."""

from bench.page import blocks, cells
from bench.page.comparisons import Comparison
from bench.page.contents import (
    HOT_PATHS,
    PATHS_IN_README,
    PATHS_ON_PAGE,
    PATHS_PAGE,
    README,
    REFERENCE,
    TABLES,
    suite_of,
)
from bench.page.markdown import paragraphs, table
from bench.page.run import Run

#: The page says so if other processes took more than this share of the CPUs during a case.
QUIET_SHARE_MAX = 0.1


def of_files(run: Run) -> dict[str, dict[str, str]]:
    """Return the blocks of each file, by the names in their markers."""
    rows, versions = blocks.rows_of(run, HOT_PATHS), run.machine["peers"]
    on_page = {HOT_PATHS.title: _origin(run)}
    for title, suites in PATHS_ON_PAGE.items():
        own = [row for row in rows if suite_of(row.case) in suites]
        lines = (blocks.beside(row, row.best_peer, versions) for row in own)
        on_page[title] = table(blocks.PEER_HEAD, lines)
    others = ([row.title, _reference(row), _baseline(row)] for row in rows)
    full = paragraphs(
        blocks.tables(HOT_PATHS, rows, versions),
        table(("Work", "Our reference", "Beside the baseline"), others),
        _origin(run),
    )
    files = {
        README: {HOT_PATHS.title: _of_readme(run, rows)},
        PATHS_PAGE: on_page,
        TABLES: {HOT_PATHS.title: full},
    }
    return files if rows else {n: dict.fromkeys(it, blocks.NOT_MEASURED) for n, it in files.items()}


def _share_of_others(run: Run) -> float:
    results = [it["extra_info"]["paired"] for name in HOT_PATHS.cases for it in run.cases(name)]
    return max((it.get("others") or 0 for it in results), default=0)


def _origin(run: Run) -> str:
    share = _share_of_others(run)
    shared = (
        f" Other processes took up to {share:.0%} of the cores meanwhile. That slows all "
        "contestants, and can enlarge a lead over one that needs more of the cache."
    )
    return blocks.origin(run) + shared * (share > QUIET_SHARE_MAX)


def _reference(row: Comparison) -> str:
    return next((cells.amount(row, it) for it in row.others if it.name == REFERENCE), "")


def _baseline(row: Comparison) -> str:
    return f"{row.baseline.name}: {cells.verdict(row, row.baseline)}" if row.baseline else ""


def _of_readme(run: Run, rows: list[Comparison]) -> str:
    by_case = {row.case: row for row in rows}
    lines = [
        [work, cells.amount(row, row.ours), peer.name.partition(",")[0], cells.glance(row, peer)]
        for case, work in PATHS_IN_README.items()
        if (row := by_case.get(case)) and (peer := row.best_peer)
    ]
    machine = run.machine
    cores = "busy cores" if _share_of_others(run) > QUIET_SHARE_MAX else "cores"
    cpu = machine["cpu"].replace("(R)", "").partition(" (")[0]
    origin = f"Measured at commit {run.commit[:8]}, on {machine['cpus']} {cores} ({cpu})."
    return paragraphs(table(("Work", "ringleader", "Best peer", "ringleader is"), lines), origin)
