"""What faults did to real clients and to jobs: the tables, and the outcome of each comparison."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from math import inf
from typing import Any

from bench.page.comparisons import Outcome
from bench.page.markdown import paragraphs, table

OURS, PEER = "ringleader", "Redis"
ROLLING = "Rolling restart"
#: A client writes so often, so pauses that differ by no more are equal.
INTERVAL_SECONDS = 0.2

#: The fields of an `Outcome` of bench/failover/trial.py or of bench/queues/failover.py.
Fields = Mapping[str, Any]
#: The title of a comparison, and its outcome.
Judged = tuple[str, Outcome]


def _less_wins(own: float, other: float, margin: float = 0) -> Outcome:
    if own == other or round(abs(own - other), 6) <= margin:
        return "tie"
    return "lead" if own < other else "loss"


def _pause(outcome: Fields) -> float:
    """Return the seconds as the table has them. They are infinite if the client stayed down."""
    return inf if outcome["pause_seconds"] is None else float(round(outcome["pause_seconds"], 1))


def _disturbances(outcome: Fields) -> tuple[int, int, int]:
    """Return the errors, the repeats and the losses. A worker that exits counts as an error."""
    return outcome["errors"] + outcome["restarts"], outcome["repeats"], outcome["lost"]


class Pauses:
    """Trials of failover. Each has a `system`, a `fault`, and the outcomes of its `clients`."""

    def __init__(self, trials: Iterable[Fields]) -> None:
        self._outcomes: dict[tuple[str, str, str], Fields] = {
            (trial["system"], trial["fault"], client): outcome
            for trial in trials
            for client, outcome in trial["clients"].items()
        }
        self._faults = [*dict.fromkeys(key[1] for key in self._outcomes if key[1] != ROLLING)]
        self._clients = [*dict.fromkeys(key[2] for key in self._outcomes)]

    def _both(self, fault: str, client: str) -> list[Fields]:
        """Return our outcome and then that of Redis, as far as they are measured."""
        found = (self._outcomes.get((system, fault, client)) for system in (OURS, PEER))
        return [each for each in found if each]

    def _of(self, system: str, faults: Sequence[str], client: str = "") -> list[Fields]:
        return [
            outcome
            for key, outcome in self._outcomes.items()
            if key[0] == system and key[1] in faults and client in ("", key[2])
        ]

    def _lost(self, client: str) -> list[int]:
        both = (self._of(system, self._faults, client) for system in (OURS, PEER))
        return [sum(each["lost"] for each in some) for some in both if some]

    def judged(self) -> Iterator[Judged]:
        """Yield each cell that has both systems. In a rolling restart, a higher count loses."""
        for client in self._clients:
            for fault in self._faults:
                if len(both := self._both(fault, client)) == 2:
                    own, other = map(_pause, both)
                    yield f"{client} ({fault.lower()})", _less_wins(own, other, INTERVAL_SECONDS)
            if len(lost := self._lost(client)) == 2:
                yield f"{client} (lost)", _less_wins(*lost)
            if len(both := self._both(ROLLING, client)) == 2:
                outcomes = set(map(_less_wins, *map(_disturbances, both)))
                worst: Outcome = "loss" if "loss" in outcomes else min(outcomes)
                yield f"{client} ({ROLLING.lower()})", worst

    def text(self) -> str:
        def pauses(fault: str, client: str) -> str:
            both = map(_pause, self._both(fault, client))
            return " / ".join("down" if each == inf else f"{each:.1f}" for each in both)

        def rolling(client: str) -> str:
            both = map(_disturbances, self._both(ROLLING, client))
            return " / ".join(", ".join(map(str, each)) for each in both)

        def row(client: str) -> list[str]:
            lost = " / ".join(map(str, self._lost(client)))
            return [client, *(pauses(it, client) for it in self._faults), lost, rolling(client)]

        totals = [
            f"With {system}, {sum(it['lost'] for it in every):,} of "
            f"{sum(it['acknowledged'] for it in every):,} acknowledged writes and jobs were lost, "
            f"and the number of restarted workers was {sum(it['restarts'] for it in every)}."
            for system in (OURS, PEER)
            if (every := self._of(system, [*self._faults, ROLLING]))
        ]
        head = "Client", *self._faults, "Lost", ROLLING
        return paragraphs(table(head, map(row, self._clients)), " ".join(totals))


class Jobs:
    """Trials of task queues. Each has a `broker`, and the `counts` of all frameworks together."""

    def __init__(self, trials: Iterable[Fields]) -> None:
        self.counts: dict[str, Mapping[str, int]] = {it["broker"]: it["counts"] for it in trials}

    def judged(self) -> Iterator[Judged]:
        """Compare each form of ours with the Redis that has lost the smallest share of its jobs."""
        shares = {name: it["Lost"] / it["Acknowledged jobs"] for name, it in self.counts.items()}
        theirs = [share for name, share in shares.items() if not name.startswith(OURS)]
        for name, share in shares.items():
            if theirs and name.startswith(OURS):
                yield f"the lost jobs of {name}", _less_wins(share, min(theirs))

    def lost(self, broker: str) -> str:
        return "{Lost:,} of {Acknowledged jobs:,}".format_map(self.counts[broker])

    def text(self) -> str:
        head = "Broker", *next(iter(self.counts.values()), ())
        rows = ([name, *(f"{it:,}" for it in own.values())] for name, own in self.counts.items())
        return table(head, rows)
