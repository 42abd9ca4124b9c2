"""What `import ringleader` costs, and `ringleader assign` of a small file.

    python -m bench.startup [--runs 21]

Each figure is the median over new processes, which take turns.  CPU is user plus system time.
"""

import argparse
import os
import resource
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

KEYS = 1000
ASSIGN = ["-m", "ringleader", "assign", "--nodes", "a,b,c", "--force", "-o", "owners.csv"]
COMMANDS = {
    "import numpy": ["-c", "import numpy"],
    "import ringleader": ["-c", "import ringleader"],
    "from ringleader import HashRing": ["-c", "from ringleader import HashRing"],
    "ringleader --help": ["-m", "ringleader", "--help"],
    f"assign, {KEYS} lines of text": [*ASSIGN, "keys.txt"],
    f"assign, {KEYS} rows of CSV": [*ASSIGN, "keys.csv", "--column", "key"],
}


def cpu_s() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def measure(arguments: list[str], folder: str) -> tuple[float, float]:
    """Seconds of CPU, and on the clock."""
    before_s, began_s = cpu_s(), time.perf_counter()
    subprocess.run([sys.executable, *arguments], cwd=folder, check=True, capture_output=True)
    return cpu_s() - before_s, time.perf_counter() - began_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=21)
    runs = parser.parse_args().runs
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed package has its bytecode
    with tempfile.TemporaryDirectory() as folder:
        keys = "".join(f"user:{number}\n" for number in range(KEYS))
        Path(folder, "keys.txt").write_text(keys, encoding="utf-8")
        Path(folder, "keys.csv").write_text("key\n" + keys, encoding="utf-8")
        rounds = [[measure(each, folder) for each in COMMANDS.values()] for _ in range(1 + runs)]
    for at, name in enumerate(COMMANDS):
        cpu, clock = zip(*(each[at] for each in rounds[1:]), strict=True)  # the first warms up
        print(f"{name:32} CPU {median(cpu):.3f} s   clock {median(clock):.3f} s")


if __name__ == "__main__":
    main()
