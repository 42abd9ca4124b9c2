"""Compiles the C and Go programs that the suites run."""

import os
import subprocess
import zlib
from collections.abc import Callable, Sequence
from pathlib import Path

from bench.support.report import ROOT

BUILT = ROOT / "build" / "bench"
#: Where Debian puts the sources of Go libraries.
GO_PATH = Path("/usr/share/gocode")

#: A command line, or why there is none.
Built = list[str] | str


def compiled(name: str, sources: Sequence[Path], command: Callable[[Path], list[str]]) -> Built:
    """The program of these sources; compiled again when one of them has changed."""
    known = zlib.crc32(b"".join(path.read_bytes() for path in sources))
    BUILT.mkdir(parents=True, exist_ok=True)
    target = BUILT / f"{name}-{known:08x}"
    if target.exists():
        return [str(target)]
    fresh = target.with_suffix(f".{os.getpid()}")
    done = subprocess.run(
        command(fresh),
        capture_output=True,
        encoding="utf-8",
        check=False,
        env={**os.environ, "GO111MODULE": "off", "GOPATH": str(GO_PATH)},
    )
    if done.returncode != 0:
        said = done.stderr.strip().splitlines()
        return f"{name} does not compile here: {said[-1] if said else 'no reason given'}"
    fresh.replace(target)
    return [str(target)]
