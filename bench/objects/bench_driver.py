"""A service on `AsyncDriver` beside PySyncObj: a counter in three processes."""

from bench.objects.bench_objects import (
    ROUNDS,
    TURN_SECONDS,
    WARM_UP_SECONDS,
    Row,
    contestants,
    load,
    measure,
    result,
)
from bench.objects.group import running
from bench.support.harness import Record

ROWS = {count: Row(f"Proposals on `AsyncDriver`, {count} pending", "/s") for count in (1, 64, 500)}


def turn(library: str) -> dict[str, float]:
    """Return the rates of one contestant, by the number of pending commands."""
    with running(library, "on_driver") as group:
        load(group, "pending", 1, WARM_UP_SECONDS)
        return {str(count): load(group, "pending", count, TURN_SECONDS)[0] for count in ROWS}


def test_proposals(record: Record) -> None:
    libraries, absent = contestants()
    values = measure(libraries, ROUNDS, lambda library, _: turn(library))
    for count, row in ROWS.items():
        found = result(row, values[str(count)], absent)
        record(f"times of {count}", found.as_json(), found.seconds())
