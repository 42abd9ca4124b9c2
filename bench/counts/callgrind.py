"""Runs the cases under callgrind, which simulates a fixed processor and counts its events."""

import json
import os
import platform
import re
import shlex
import subprocess
import sys
import sysconfig
import tempfile
from collections import Counter
from collections.abc import Sequence
from importlib.metadata import version
from pathlib import Path
from typing import Final, NamedTuple

from bench.support.report import ROOT

OPTIONS: Final = (
    *("--tool=callgrind", "--quiet", "--instr-atstart=no", "--collect-atstart=no"),
    *("--cache-sim=yes", "--I1=32768,8,64", "--D1=32768,8,64", "--LL=1048576,16,64"),
    "--branch-sim=yes",
)
#: The estimated cycles of each event. Instructions alone would flatter code that misses the caches.
CYCLES: Final = {
    "Ir": 0.5,
    **dict.fromkeys(("I1mr", "D1mr", "D1mw", "Bcm", "Bim"), 12),
    **dict.fromkeys(("ILmr", "DLmr", "DLmw"), 70),
}
#: The libraries that the cases run, or whose code ends up in the compiled modules.
LIBRARIES: Final = ("cython", "numpy", "msgspec", "hiredis", "prometheus-client")
#: CPython caches the attributes of types by the addresses of their names. In about one layout of
#: the memory in 14, two attributes evict each other, which adds some 500 instructions to each
#: operation. So a case with few instructions runs in several layouts, and the cheapest one counts.
LAYOUTS: Final = 3
FEW_INSTRUCTIONS: Final = 100_000
#: This runs the cases, after it has shifted the addresses of later names and the versions of types.
PROGRAM: Final = """import sys
count = 37 * int(sys.argv[1])
unused = [type("x" * (at % 29), (), {}) for at in range(count)]
[hasattr(it, "x") for it in unused]
from bench.counts.cases import main
main(sys.argv[2:])"""


class CountError(Exception):
    """The cases cannot be counted."""


class Cost(NamedTuple):
    """What one operation costs all nodes together."""

    cycles: int
    instructions: int


class Counts(NamedTuple):
    """The cost of each case, and everything but ringleader's source on which it depends."""

    costs: dict[str, Cost]
    toolchain: dict[str, str]


def _output(*command: object, env: dict[str, str] | None = None) -> str:
    words = [str(word) for word in command]
    try:
        done = subprocess.run(words, env=env, capture_output=True, encoding="utf-8", check=False)
    except OSError as error:
        raise CountError(f"{words[0]} cannot be started ({error.strerror}). Install it.") from None
    if done.returncode:
        raise CountError(done.stderr.strip())
    return done.stdout


def cost_of(profile: str, operations: int) -> Cost:
    """Return the cost of one operation from a file that callgrind has written."""
    found = dict(re.findall(r"^(events|totals): (.*)", profile, re.MULTILINE))
    totals = map(int, found["totals"].split())  # zeros at the end are left out
    events = Counter(dict(zip(found["events"].split(), totals, strict=False)))
    if not events["Ir"]:
        raise CountError("Callgrind has counted no instruction.")
    cycles = sum(events[name] * weight for name, weight in CYCLES.items())
    return Cost(round(cycles / operations), round(events["Ir"] / operations))


def _counted(
    command: Sequence[object], names: Sequence[str], env: dict[str, str], folder: Path
) -> list[tuple[str, Cost, str]]:
    """Run the cases, and return the name, the cost and the level of SIMD of each.

    A profile is named by its process id. On a busy machine, a later case can get the same id and
    overwrite it, so the earlier case then runs again.
    """
    lines = [json.loads(line) for line in _output(*command, *names, env=env).splitlines()]
    last = {process: name for name, process, _, _ in lines}
    found = [
        (name, cost_of((folder / f"{process}.out").read_text("utf-8"), operations), simd)
        for name, process, operations, simd in lines
        if last[process] == name
    ]
    lost = [name for name, process, _, _ in lines if last[process] != name]
    return found + _counted(command, lost, env, folder) if lost else found


def count(package: Path, names: Sequence[str] = (), root: Path = ROOT) -> Counts:
    """Count these cases of `root`/bench, or all, with the compiled package in `package`."""
    compiler = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC"))
    toolchain = {
        "python": sys.version,
        "compiler": _output(*compiler, "--version").splitlines()[0],
        "flags": os.environ.get("CFLAGS", ""),
        "system": " ".join((platform.machine(), *platform.libc_ver())),
        "valgrind": _output("valgrind", "--version").strip(),
        **{name: version(name) for name in LIBRARIES},
    }
    costs: dict[str, Cost] = {}
    with tempfile.TemporaryDirectory() as folder:
        source, include = root / "bench/counts/meter.c", sysconfig.get_path("include")
        flags = ("-O1", "-shared", "-fPIC", f"-I{include}")
        _output(*compiler, *flags, source, "-o", Path(folder, "meter.so"))
        env = {name: os.environ[name] for name in ("PATH", "LD_LIBRARY_PATH") if name in os.environ}
        env["PYTHONPATH"] = os.pathsep.join(map(str, (package, root, folder)))
        env |= {"PYTHONHASHSEED": "0", "OPENBLAS_NUM_THREADS": "1"}
        python = (sys.executable, "-P", "-c")
        # Compiling the imports to bytecode would leave the memory in another state.
        _output(*python, "import bench.counts.cases", env=env)
        valgrind = ("valgrind", *OPTIONS, f"--callgrind-out-file={folder}/%p.out")
        for layout in range(LAYOUTS):
            command = (*valgrind, *python, PROGRAM, layout)
            for name, cost, toolchain["simd"] in _counted(command, names, env, Path(folder)):
                if name not in costs or cost.instructions < costs[name].instructions:
                    costs[name] = cost
            names = [name for name, it in costs.items() if it.instructions < FEW_INSTRUCTIONS]
            if not names:
                break
    return Counts(costs, toolchain)
