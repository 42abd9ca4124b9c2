"""Other Raft libraries, each a program of its own that runs a whole group and times itself.

A program answers every line "nodes batch count" on its standard input with a line "nanoseconds
entries checksum" (bench/consensus/peer_*).  What cannot be built here is `Absent`, with what would
help.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path

from bench.support import yardstick
from bench.support.harness import Absent, Contestant
from bench.support.programs import GO_PATH, Built, compiled
from bench.support.report import ROOT

HERE = Path(__file__).resolve().parent


class Program:
    """A running peer, started with its first lap."""

    def __init__(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        self.command = list(command)
        self.environment = dict(environment)
        self._process: subprocess.Popen[str] | None = None

    def lap(self, nodes: int, batch: int, count: int) -> tuple[float, tuple[int, int]]:
        """Seconds, and (entries, checksum) as each node has seen them.

        Raises:
            RuntimeError: the program breaks off.
        """
        if self._process is None:
            self._process = subprocess.Popen(
                self.command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                encoding="utf-8",
                env=self.environment,
            )
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        print(nodes, batch, count, file=self._process.stdin, flush=True)
        line = self._process.stdout.readline()
        if not line:
            raise RuntimeError(f"{self.command[0]} breaks off")
        took, entries, crc = map(int, line.split())
        return took / 1e9, (entries, crc)

    def close(self) -> None:
        if self._process is not None:
            self._process.communicate()
            self._process = None

    def contestant(self, name: str, nodes: int, batch: int, count: int) -> Contestant:
        last: tuple[int, int] = (0, 0)

        def run() -> float:
            nonlocal last
            seconds, last = self.lap(nodes, batch, count)
            return seconds

        def answers() -> tuple[int, int]:
            run()
            return last

        return Contestant(name, run, count, answers=answers, own_clock=True)


#: The peers import ringleader for its CRC32C, from wherever this process has it.
ENV = {
    **os.environ,
    "PYTHONPATH": os.pathsep.join(path for path in sys.path if path),
    "RINGLEADER_PURE": "",
}


@cache
def libraft() -> Built:
    compiler = yardstick.compiler()
    if compiler is None:
        return "no C compiler (cc, gcc, clang) was found"
    probe = subprocess.run(
        [*compiler, "-E", "-x", "c", "-"],
        input="#include <raft.h>\n",
        capture_output=True,
        encoding="utf-8",
        check=False,
    )
    if probe.returncode != 0:
        return "raft.h is not installed (Debian: apt-get install libraft-dev)"
    headers = ROOT / "csrc"
    sources = [HERE / "peer_libraft.c", headers / "crc.c", headers / "simd.c"]
    return compiled(
        "peer-libraft",
        sources,
        lambda target: [
            *(*compiler, "-O2", "-std=gnu11", f"-I{headers}", *map(str, sources)),
            *("-lraft", "-o", str(target)),
        ],
    )


@cache
def etcd() -> Built:
    go = shutil.which("go")
    if go is None or not (GO_PATH / "src/go.etcd.io/etcd/raft/rawnode.go").exists():
        return (
            "Go or etcd's sources are not installed (Debian: apt-get install golang-go "
            "golang-etcd-server-dev)"
        )
    source = HERE / "peer_etcd.go"
    return compiled(
        "peer-etcd", [source], lambda target: [go, "build", "-o", str(target), str(source)]
    )


#: Libraries without a program here.
UNBUILT = (
    Absent("raft-rs (Rust)", "there is no Debian package; building it needs crates.io"),
    Absent("rraft-py (raft-rs for Python)", "no wheel is published; building it needs crates.io"),
)
