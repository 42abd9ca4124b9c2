"""Count the jobs that Celery, RQ and Dramatiq lose when their broker's datacenter fails.

    .ci/frameworks --install
    sudo .venv/bin/python -m bench.queues [--broker raft redis] [--runs 3] [--keep DIR]

bench/queues/README.md has the method. It needs Linux, root and redis-server.
"""

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests"))

from cluster import wan

from bench.queues import failover
from bench.queues.application import MISSING, PYTHON, WORKERS
from bench.queues.brokers import BROKERS, DOOMED, HOME

COLUMNS = (
    *("broker".ljust(18), "framework", f"lost from {HOME}", f"lost from {DOOMED}"),
    *("stranded", "repeated", "worker exits", "pause"),
)


def show(*cells: object) -> None:
    padded = (str(cell).ljust(len(title)) for cell, title in zip(cells, COLUMNS, strict=True))
    print("  ".join(padded).rstrip(), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser("python -m bench.queues", description=__doc__.splitlines()[0])
    parser.add_argument("--broker", nargs="+", choices=BROKERS, default=list(BROKERS))
    parser.add_argument("--framework", nargs="+", choices=WORKERS, default=list(WORKERS))
    parser.add_argument("--rate", type=float, default=10, help="jobs a second of each producer")
    parser.add_argument("--seconds", type=float, default=5, help="of each of the three phases")
    parser.add_argument("--runs", type=int, default=1)
    parser.add_argument("--keep", type=Path, metavar="DIR", help="keep all logs in this folder")
    options = parser.parse_args()
    if min(options.rate, options.seconds, options.runs) <= 0:
        parser.error("--rate, --seconds and --runs must be above 0.")
    if reason := wan.missing() or (not PYTHON.exists() and MISSING):
        sys.exit(reason)
    if any("redis" in name for name in options.broker) and not shutil.which("redis-server"):
        sys.exit("Redis is not installed: sudo apt-get install redis-server")

    show(*COLUMNS)
    with tempfile.TemporaryDirectory() as temporary:
        folder = (options.keep or Path(temporary)).resolve()
        folder.mkdir(parents=True, exist_ok=True)
        for broker in options.broker * options.runs:
            directory = Path(tempfile.mkdtemp(prefix=f"{broker}-", dir=folder))
            load = options.framework, options.rate, options.seconds
            for each in failover.run(directory, broker, *load):
                lost = (f"{each.lost[dc]} of {each.acknowledged[dc]}" for dc in (HOME, DOOMED))
                counts = each.stranded, each.repeated, each.worker_exits
                show(broker, each.framework, *lost, *counts, f"{each.pause_seconds:.1f} s")


if __name__ == "__main__":
    main()
