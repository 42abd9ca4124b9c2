"""The C of yardstick.c, compiled when first asked for: baselines beside the lookups.

They are plain loops and no lower bounds: a lookup that reads a smaller table, or prefetches, can
take less time.
"""

import ctypes
import os
import shlex
import shutil
import subprocess
import sysconfig
import tempfile
import zlib
from collections.abc import Callable
from functools import cache
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from bench.support.harness import Absent, Contestant
from ringleader import kernels
from ringleader._reference import hashing as reference

ROOT = Path(__file__).resolve().parents[2]
SOURCE = Path(__file__).resolve().with_name("yardstick.c")
HEADERS = ROOT / "csrc"
FLAGS = ["-O3", "-std=c11", "-shared", "-fPIC"]

#: A table of 1 MiB.
TABLE_BITS = 18
STEP = 16

READS = "a C loop that hashes and reads a table of {:.2g} MiB"
WORKS = {
    "stream": "a C loop that only copies",
    "hash": "a C loop that only hashes",
    "load": READS.format(4 * 2**TABLE_BITS / 2**20),
}


def compiler() -> list[str] | None:
    """The C compiler's command, or None."""
    for command in (os.environ.get("CC"), "cc", "gcc", "clang"):
        if command and shutil.which(shlex.split(command)[0]):
            return shlex.split(command)
    return None


@cache
def library() -> ctypes.CDLL | str:
    """The compiled yardstick, or why there is none."""
    if os.name == "nt":
        return "it is built with a Unix compiler"
    command = compiler()
    if command is None:
        return "no C compiler (cc, gcc, clang) was found"
    sources = [SOURCE, HEADERS / "xxh3_words.h", HEADERS / "base.h"]
    text = b"".join(path.read_bytes() for path in sources) + repr([command, FLAGS]).encode()
    folder = ROOT / "build" / "bench"
    folder.mkdir(parents=True, exist_ok=True)
    suffix = sysconfig.get_config_var("SHLIB_SUFFIX") or ".so"
    target = folder / f"yardstick-{zlib.crc32(text):08x}{suffix}"
    if not target.exists():
        with tempfile.TemporaryDirectory(dir=folder) as scratch:
            fresh = Path(scratch) / target.name
            built = subprocess.run(
                [*command, *FLAGS, f"-I{HEADERS}", str(SOURCE), "-o", str(fresh)],
                capture_output=True,
                encoding="utf-8",
                check=False,
            )
            if built.returncode != 0:
                return f"{command[0]} failed: {built.stderr.strip().splitlines()[-1]}"
            fresh.replace(target)
    loaded = ctypes.CDLL(str(target))
    for work in WORKS:
        function = getattr(loaded, f"yard_{work}")
        pointer = ctypes.c_void_p
        function.argtypes = [
            *(ctypes.c_int, pointer, ctypes.c_size_t),
            *(pointer, ctypes.c_uint32, pointer),
        ]
        function.restype = None
    return loaded


def floors(keys: NDArray[np.uint64]) -> list[Contestant | Absent]:
    """Stream, hash, and hash + load over the same keys, at the level now in force."""
    loaded = library()
    if isinstance(loaded, str):
        return [Absent(name, loaded) for name in WORKS.values()]
    count = len(keys) - len(keys) % STEP
    table = np.random.default_rng(0).integers(0, 2**32, 2**TABLE_BITS, dtype=np.uint32)
    out = np.empty(count, np.uint32)
    _verify(loaded, keys[:STEP], table)
    return [
        Contestant(name, _lap(loaded, work, keys, table, out, count), count, "floor")
        for work, name in WORKS.items()
    ]


def ring_sized(keys: NDArray[np.uint64], points: int) -> Contestant | Absent:
    """Hash + one load from a table as large as the one that a ring's lookup reads."""
    words = 2 << (points + points // 7 - 1).bit_length()  # see rl_ring_slice_bits
    name = READS.format(4 * words / 2**20)
    loaded = library()
    if isinstance(loaded, str):
        return Absent(name, loaded)
    count = len(keys) - len(keys) % STEP
    table = np.random.default_rng(0).integers(0, 2**32, words, dtype=np.uint32)
    out = np.empty(count, np.uint32)
    return Contestant(name, _lap(loaded, "load", keys, table, out, count), count, "floor")


def _lap(
    loaded: ctypes.CDLL,
    work: str,
    keys: NDArray[np.uint64],
    table: NDArray[np.uint32],
    out: NDArray[np.uint32],
    count: int,
) -> Callable[[], NDArray[np.uint32]]:
    function = getattr(loaded, f"yard_{work}")
    level = kernels.SIMD_LEVELS.index(kernels.simd())
    bits = len(table).bit_length() - 1

    def lap() -> NDArray[np.uint32]:
        function(level, keys.ctypes.data, count, table.ctypes.data, bits, out.ctypes.data)
        return out

    return lap


def _verify(loaded: ctypes.CDLL, keys: NDArray[np.uint64], table: NDArray[np.uint32]) -> None:
    hashes = [reference.xxh3_64(key) for key in keys]
    expected = {
        "stream": [int(key) >> 32 for key in keys],
        "hash": [value >> 32 for value in hashes],
        "load": [int(table[value >> (64 - TABLE_BITS)]) for value in hashes],
    }
    for work, wanted in expected.items():
        out = np.empty(len(keys), np.uint32)
        assert _lap(loaded, work, keys, table, out, len(keys))().tolist() == wanted, work
