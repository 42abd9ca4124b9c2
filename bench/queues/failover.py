"""One run: the datacenter that leads the broker is cut off, and then killed.

The workers and one producer of each framework are in a datacenter that survives. A second producer
is in the datacenter that fails, as a web server would be, and dies with it.
"""

import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from itertools import combinations, pairwise
from pathlib import Path

from cluster.processes import Connection, wait_until
from cluster.wan import Wan

from bench.queues.application import Application
from bench.queues.brokers import BROKERS, DOOMED, HOME, THIRD

ROUND_TRIP_MS = 10
#: The workers have finished once no job has run for this long.
IDLE_SECONDS = 15


@dataclass
class Outcome:
    """What became of one framework's jobs. The dicts are by the producer's datacenter."""

    framework: str
    acknowledged: dict[str, int]
    #: These were acknowledged, never ran, and are nowhere in the database.
    lost: dict[str, int]
    #: These were acknowledged and never ran, but the database still holds them.
    stranded: int
    repeated: int
    worker_exits: int
    #: The longest time between two acknowledgements of the surviving producer.
    pause_seconds: float


def contents(connection: Connection) -> str:
    """Return all keys, and the text of all lists and hashes, where the frameworks keep jobs."""
    keys = connection.call("KEYS", "*")
    connection.send(*(("LRANGE", key, 0, -1) for key in keys), *(("HVALS", key) for key in keys))
    return str([keys, *(connection.reply() for _ in range(2 * len(keys)))])


def _outcome(application: Application, stored: str, ended: float) -> Outcome:
    acknowledged = {dc: application.acknowledged(dc) for dc in application.urls}
    waiting = application.waiting()
    lost = {token for token in waiting if token not in stored}
    return Outcome(
        application.framework,
        {dc: len(tokens) for dc, tokens in acknowledged.items()},
        {dc: len(lost & tokens.keys()) for dc, tokens in acknowledged.items()},
        len(waiting - lost),
        sum(count > 1 for count in application.runs().values()),
        application.exits,
        max(b - a for a, b in pairwise([*acknowledged[HOME].values(), ended])),
    )


def run(
    directory: Path, broker_name: str, frameworks: Sequence[str], rate: float, seconds: float
) -> list[Outcome]:
    """Enqueue for `seconds` before the cut, during it, and after the kill. Then await the jobs."""

    def go_on(duration: float) -> None:
        until = time.monotonic() + duration
        while time.monotonic() < until:
            for each in applications:
                each.keep_workers()
            time.sleep(0.1)

    with ExitStack() as stack:
        wan = stack.enter_context(Wan([HOME, DOOMED, THIRD]))
        for a, b in combinations(wan.dcs, 2):
            wan.round_trip(a, b, ROUND_TRIP_MS)
        start, setting = BROKERS[broker_name]
        broker = stack.enter_context(start(directory, wan, setting))
        applications = [
            stack.enter_context(closing(Application(name, directory, broker.urls, wan)))
            for name in frameworks
        ]
        go_on(2)
        for each in applications:
            for dc in broker.urls:
                each.start_producer(dc, rate)
        wait_until(lambda: all(each.runs() for each in applications), "each framework runs jobs")
        go_on(seconds)

        wait_until(broker.is_led_from_doomed, f"{DOOMED} leads the database")
        wan.cut(DOOMED)
        go_on(seconds)
        for each in applications:
            each.kill_producer(DOOMED)
        broker.kill()
        go_on(seconds)
        for each in applications:
            each.kill_producer(HOME)
        ended = idle_since = time.monotonic()

        waiting = -1
        while waiting and time.monotonic() < idle_since + IDLE_SECONDS:
            go_on(1)
            before, waiting = waiting, sum(len(each.waiting()) for each in applications)
            if waiting != before:
                idle_since = time.monotonic()
        with broker.connect() as connection:
            stored = contents(connection) if waiting else ""
        return [_outcome(each, stored, ended) for each in applications]
