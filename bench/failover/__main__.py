"""Measure how long real clients pause when their node fails, beside Redis with Sentinel.

    sudo .ci/packages && .ci/frameworks --install
    sudo .venv/bin/python -m bench.failover [--write] [--client celery] [--fault silent]

With `--write --fault rolling`, only the column of the rolling restart is measured and replaced.
docs/performance.md has the method and the results. The exit status is 1 if a client of ringleader
does not work again, or loses an acknowledged write. It needs Linux and root.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections import defaultdict
from contextlib import suppress
from datetime import UTC, datetime
from itertools import product
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests"))

from cluster import wan

from bench.__main__ import commit
from bench.failover import clients, table, trial
from bench.failover.clients import CLIENTS
from bench.failover.systems import SYSTEMS
from bench.failover.trial import FAULTS, ROLLING, Outcome
from bench.page import digest, markers
from bench.support import cases, environment, servers
from bench.support.report import ROOT

PAGE = ROOT / "docs/performance.md"
TRIES_MAX = 3


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser("python -m bench.failover", description=__doc__.split("\n")[0])
    choices = {"client": CLIENTS, "fault": FAULTS, "system": SYSTEMS}
    for name, known in choices.items():
        parser.add_argument(f"--{name}", nargs="+", choices=known, default=list(known))
    parser.add_argument("--rounds", type=int, default=1, help="show the median of so many")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="keep all logs in this folder")
    parser.add_argument("--write", action="store_true", help=f"write the table into {PAGE.name}")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1.")
    for name, known in choices.items():
        setattr(options, name, [each for each in known if each in getattr(options, name)])
        if options.write and getattr(options, name) not in (list(known), [ROLLING]):
            parser.error(f"--write takes no --{name}, except for `--fault {ROLLING}`.")
    return options


def origin(options: argparse.Namespace) -> str:
    """Say what is about to be measured. Only a commit without changes is published."""
    if not (measured := commit()) or measured.endswith("-dirty"):
        sys.exit("--write publishes only a commit of a Git repository. Commit your changes first.")
    rounds = "one round" if options.rounds == 1 else f"{options.rounds} rounds"
    return (
        f"{rounds} of commit {measured} on {datetime.now(UTC):%Y-%m-%d}, with round "
        f"trips of {trial.ROUND_TRIP_MS} ms, on {cases.cpus()} cores "
        f"({environment.cpu_name()}), beside Redis {servers.version('Redis')}."
    )


def measure(folder: Path, system: str, fault: str, names: list[str]) -> dict[str, Outcome]:
    """Run one trial, and again if it was disturbed."""
    names = [name for name in names if system == table.OURS or CLIENTS[name].has_counterpart]
    if not names:
        return {}
    for _ in range(TRIES_MAX):
        print(f"{system}: {FAULTS[fault].title.lower()}", file=sys.stderr, flush=True)
        directory = Path(tempfile.mkdtemp(prefix=f"{system}-{fault}-", dir=folder))
        with suppress(trial.Disturbed):
            return trial.run(directory, system, FAULTS[fault], names, is_measured=True)
    sys.exit(
        f"The machine is too busy: {TRIES_MAX} times, a client left its node before the fault."
    )


def main() -> int:
    options = parse()
    if reason := wan.missing() or clients.missing(options.client):
        sys.exit(reason)
    if table.PEER in options.system and (reason := servers.needs("redis-server", "redis-server")):
        sys.exit(reason)
    measured = origin(options) if options.write else ""

    results: dict[tuple[str, str, str], list[Outcome]] = defaultdict(list)
    with tempfile.TemporaryDirectory() as temporary:
        folder = (options.keep or Path(temporary)).resolve()
        folder.mkdir(parents=True, exist_ok=True)
        for fault, system in product(options.fault * options.rounds, options.system):
            for client, outcome in measure(folder, system, fault, options.client).items():
                results[system, fault, client].append(outcome)

    print(table.with_rolling(table.pauses(results), results))
    if options.write:
        text = markers.read(PAGE.read_text("utf-8"), "bench.failover")["Pauses"]
        if options.fault != [ROLLING]:
            medians = "the medians of " * (options.rounds > 1)
            text = f"{table.pauses(results)}\n\nThe times are {medians}{measured}"
        block = {"Pauses": table.with_rolling(text, results, f"The counts are of {measured}")}
        PAGE.write_text(markers.rewrite(PAGE.read_text("utf-8"), block, "bench.failover"), "utf-8")
        digest.main()
    for failure in (failures := table.failures(results)):
        print(failure, file=sys.stderr)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
