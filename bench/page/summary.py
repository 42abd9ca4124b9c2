"""The generated blocks of the page of the clusters."""

from collections.abc import Iterator
from dataclasses import replace
from statistics import median

from bench.page import cells, faults
from bench.page.blocks import (
    NOT_MEASURED,
    PEER_HEAD,
    beside,
    left_out,
    origin,
    rows_of,
    tables,
)
from bench.page.comparisons import Comparison
from bench.page.contents import (
    HEADLINE_ROWS,
    JOBS_SUITE,
    LATENCY_CASE,
    MAIN_CONTESTS,
    ONLY_IN_TABLES,
    PAUSES_SUITE,
    RAFT_BROKER,
    RESERVATIONS,
    SECTIONS,
    TUNED_BROKER,
    Contest,
    suite_of,
)
from bench.page.markdown import paragraphs, table
from bench.page.run import Refused, Run
from bench.support.harness import duration

_LED = "at the leader, in a database led from the client's {}"
#: The rows of the table of latencies, each with the title of its result in a datacenter.
LATENCIES = {
    "`SET`, with a replica in each datacenter": f"SET {_LED}",
    "`GET`, with a replica in each datacenter": f"GET {_LED}",
    "kazoo's lock and unlock": "kazoo's lock and unlock at the leader in {}",
    "`SET`, with `replicas eu=3`": "SET at the leader, in a database with replicas {}=3",
}
DCS = "eu", "us", "ap"


def _against(row: Comparison, peer: str) -> Comparison:
    """Return the row with only the contestants whose names begin so."""
    return replace(row, others=[each for each in row.others if each.name.startswith(peer)])


class Summary:
    """What the page of the clusters shows of a run."""

    def __init__(self, run: Run) -> None:
        self._run, self._versions = run, run.machine["peers"]
        self._rows = [(it.title, row) for it in SECTIONS for row in rows_of(run, it)]
        self._pauses = faults.Pauses(it["extra_info"]["trial"] for it in run.cases(PAUSES_SUITE))
        self._jobs = faults.Jobs(it["extra_info"]["trial"] for it in run.cases(JOBS_SUITE))
        self._cells = [*self._pauses.judged(), *self._jobs.judged()]
        self._headlines = list(self._find_headlines())

    def _find_headlines(self) -> Iterator[tuple[Comparison, list[Comparison]]]:
        """Yield each headline's row, with the rows of its further peers."""
        by_name = {(row.case, row.key): row for _, row in self._rows}
        for headline in HEADLINE_ROWS:
            if row := by_name.get((headline.case, headline.key)):
                named = (_against(row, peer) for peer in headline.peers)
                yield (row, [it for it in named if it.best_peer not in (None, row.best_peer)])
            elif self._run.cases(headline.case):
                raise Refused(
                    f"HEADLINE_ROWS names {headline.key!r} of {headline.case}, which is no row of "
                    "the tables."
                )

    def of_page(self) -> dict[str, str]:
        """Return the blocks of docs/cluster-performance.md, by the names in their markers."""
        run, lines = self._run, []
        for row, more in self._headlines:
            lines.append(beside(row, row.best_peer, self._versions))
            lines += [["", "", *beside(it, it.best_peer, self._versions)[2:]] for it in more]
        lacking = [name for name in run.lacking if suite_of(name) not in ONLY_IN_TABLES]
        reservations = [row for row in rows_of(run, RESERVATIONS) if row.best_peer]
        return {
            "Origin": paragraphs(origin(run), left_out(lacking)),
            "Peers": self._peers(),
            "Headlines": table(PEER_HEAD, lines),
            RESERVATIONS.title: tables(RESERVATIONS, reservations, self._versions),
            "Losses": self._losses() or "ringleader lost none in this run.",
            "Jobs": self._jobs.text() or NOT_MEASURED,
            "Latency": self._latency() if run.cases(LATENCY_CASE) else NOT_MEASURED,
            "Pauses": self._pauses.text() or NOT_MEASURED,
        }

    def _losses(self) -> str:
        """Show the losses that no other table of the page has, and name those in a fault."""
        shown = [it for row, more in self._headlines for it in (row, *more)]
        lost = ", ".join(title for title, outcome in self._cells if outcome == "loss")
        named = f"In the tables of faults, Redis does better for {lost}." if lost else ""
        others = [
            [section, *beside(row, row.best_peer, self._versions)]
            for section, row in self._rows
            if row.outcome == "loss" and row not in shown and section != RESERVATIONS.title
        ]
        return paragraphs(table(("Subject", *PEER_HEAD), others), named)

    def _latency(self) -> str:
        (case,) = self._run.cases(LATENCY_CASE)
        found = {
            it["title"].removesuffix(" (raft)"): duration(1e6 * median(it["entries"][0]["values"]))
            for it in case["extra_info"].values()
        }
        rows = (
            [name, *(found.get(title.format(dc), "") for dc in DCS)]
            for name, title in LATENCIES.items()
        )
        return table(("Command", *(f"In `{dc}`" for dc in DCS)), rows)

    def _peers(self) -> str:
        lines = []
        for peer, contests in MAIN_CONTESTS.items():
            win, loss = (
                self._contest(peer, each) if each else self._jobs_lost() for each in contests
            )
            lines.append([peer, win, loss])
        return table(("Beside", "Our main win", "Our main loss"), lines)

    def _contest(self, peer: str, contest: Contest) -> str:
        """The cell says what the run has found, also if that is not the expected outcome."""
        for _, row in self._rows:
            if (row.case, row.key) == (contest.case, contest.key):
                other = _against(row, peer).best_peer
                return f"{contest.work}: {cells.glance(row, other)}" if other else ""
        return ""

    def _jobs_lost(self) -> str:
        brokers = RAFT_BROKER, TUNED_BROKER
        if not set(brokers) <= self._jobs.counts.keys():
            return ""
        return "Jobs lost with a datacenter: {}, against {}".format(*map(self._jobs.lost, brokers))
