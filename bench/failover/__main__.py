"""Try chosen clients under chosen faults, beside Redis with Sentinel, and keep the logs.

    sudo .ci/packages && .ci/frameworks --install
    sudo .venv/bin/python -m bench.failover [--client celery] [--fault silent] [--keep DIR]

docs/cluster-performance.md has the method and the results. The exit status is 1 if a client of
ringleader does not work again, or loses an acknowledged write. It needs Linux and root.
"""

import argparse
import sys
import tempfile
from itertools import product
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests"))

from bench.failover import systems, trial
from bench.failover.clients import CLIENTS
from bench.failover.systems import SYSTEMS
from bench.page.faults import Pauses


def main() -> int:
    parser = argparse.ArgumentParser("python -m bench.failover", description=__doc__.split("\n")[0])
    for name, known in {"client": CLIENTS, "fault": trial.FAULTS, "system": SYSTEMS}.items():
        parser.add_argument(f"--{name}", nargs="+", choices=known, default=list(known))
    parser.add_argument("--keep", type=Path, metavar="DIR", help="keep all logs in this folder")
    parser.add_argument("--election-ms", type=int, default=systems.TIMEOUT_MS)
    options = parser.parse_args()
    systems.TIMEOUT_MS = options.election_ms
    clients = [name for name in CLIENTS if name in options.client]
    for system in options.system:
        if reason := trial.missing(system, clients):
            sys.exit(reason)

    trials, broken = [], []
    with tempfile.TemporaryDirectory() as temporary:
        folder = (options.keep or Path(temporary)).resolve()
        folder.mkdir(parents=True, exist_ok=True)
        for fault, system in product(options.fault, options.system):
            outcomes = trial.measure(folder, system, fault, clients)
            trials.append(trial.as_json(system, fault, outcomes))
            if system == trial.OURS:
                broken += trial.broken_promises(fault, outcomes)
    print(Pauses(trials).text())
    for promise in broken:
        print(promise, file=sys.stderr)
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
