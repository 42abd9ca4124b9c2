"""Lookups in a snapshot: one key at a time from compiled code, and from threads without a GIL."""

import importlib.machinery
import importlib.util
import os
import shutil
import subprocess
import sys
import sysconfig
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import ringleader
from bench.lookups.columns import in_buckets
from bench.support import peers
from bench.support.cases import cpus, ring, scaled, verify_owners, words
from bench.support.harness import Absent, Case, Compare, Contestant, Within
from bench.support.programs import Built, compiled
from bench.support.report import ROOT

NODES = scaled(100, 10)
KEYS = scaled(200_000, 500)
CALLERS = Path(__file__).with_name("callers")
PACKAGE = Path(ringleader.__file__).parent
IN_ARRAY = "the same key in an array, with `ring.lookup`"
SEARCH = "numba with buckets"
ALONE = "one thread alone"
#: The free-threaded Python that `.ci/platforms --threads` sets up, with a copy of the package.
FREE_THREADED = ROOT / "build/platforms/3.14t/venv"


def extension(source: Path) -> Built:
    """Compile a user's extension, as its setup.py would."""
    header = Path(ringleader.get_include(), "ringleader.h")
    sources, generated = [source, header, PACKAGE / "capi.pxd"], [str(source)]
    if source.suffix == ".pyx":
        cython = [sys.executable, "-m", "cython", "-3", "--module-name", source.stem]
        cython += ["-I", str(PACKAGE.parent), str(source), "-o"]
        generated = compiled(f"{source.stem}-c", sources, lambda to: [*cython, str(to)])
        if isinstance(generated, str):
            return generated
    cc = [
        "cc",
        "-O2",
        "-shared",
        "-fPIC",
        f"-I{header.parent}",
        f"-I{sysconfig.get_path('include')}",
    ]
    if sys.platform == "darwin":
        cc += ["-undefined", "dynamic_lookup"]
    name = f"{source.stem}-{sysconfig.get_config_var('SOABI')}"
    return compiled(name, sources, lambda to: [*cc, "-x", "c", *generated, "-o", str(to)])


def loop_in(language: str) -> Callable[[Any, Any, Any], None]:
    """The function that places keys, one at a time, in this language."""
    if language == "numba":
        if reason := peers.missing("numba"):
            pytest.skip(reason)
        from bench.lookups.callers.in_numba import place

        return place
    if shutil.which("cc") is None:
        pytest.skip("there is no C compiler")
    source = CALLERS / {"Cython": "in_cython.pyx", "C": "in_c.c"}[language]
    built = extension(source)
    if isinstance(built, str):
        pytest.skip(built)
    loader = importlib.machinery.ExtensionFileLoader(source.stem, built[0])
    module = importlib.util.module_from_spec(importlib.util.spec_from_loader(source.stem, loader))
    loader.exec_module(module)
    return lambda taken, keys, out: module.place(
        taken, keys.ctypes.data, out.ctypes.data, len(keys)
    )


def search(keys: Any) -> Contestant | Absent:
    if reason := peers.missing("numba"):
        return Absent(SEARCH, reason)
    from bench.lookups.callers.in_numba import place_by_search

    on, out = ring(NODES), np.empty(len(keys), np.uint32)
    tables = in_buckets(on.tokens, on.token_owners, 2)

    def run() -> Any:
        place_by_search(*tables, keys, out)
        return out

    return Contestant(SEARCH, run, len(keys))


@pytest.mark.parametrize("language", ["numba", "Cython", "C"], ids=str.lower)
def test_one_key(compare: Compare, language: str) -> None:
    """A user's loop calls the snapshot once for each key."""
    on, keys, place = ring(NODES), words(KEYS), loop_in(language)
    snapshot, out, in_array = on.snapshot(), np.empty(KEYS, np.uint32), np.empty(KEYS, np.uint32)

    def run() -> Any:
        place(snapshot, keys, out)
        return out

    verify_owners(on, keys, run())
    assert np.array_equal(out, on.lookup(keys))
    compare(
        Case(
            f"Look up one integer key in a snapshot from a loop in {language}, {NODES} nodes",
            "call",
            [
                Contestant("ringleader", run, KEYS, "ours"),
                Contestant(IN_ARRAY, lambda: on.lookup(keys, in_array), KEYS, "floor"),
                search(keys),
            ],
            [Within(2, IN_ARRAY)],
        )
    )


def is_built_without_the_gil() -> bool:
    """Return whether the free-threaded Python has a build that is newer than all of its sources."""
    built = [path.stat().st_mtime for path in FREE_THREADED.glob("lib/*/*/ringleader/_native/*.so")]
    sources = [*ROOT.glob("python/**/*.py"), *ROOT.glob("pyx/**/*.*"), *ROOT.glob("csrc/*")]
    return bool(built) and min(built) >= max(path.stat().st_mtime for path in sources)


def test_second_thread(compare: Compare) -> None:
    """The contestants run in a child process, so that any Python can run this case."""
    if not is_built_without_the_gil():
        pytest.skip("`.ci/platforms --threads` has to build today's code for free-threaded Python")
    if cpus() < 2:
        pytest.skip("two threads need two CPUs")
    command = [FREE_THREADED / "bin/python", CALLERS / "in_threads.py", str(NODES)]
    pipes: Any = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    variables = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    with subprocess.Popen(command, env=variables, encoding="utf-8", **pipes) as child:
        mappings = child.stdout.readline().split() or pytest.fail(child.stderr.read())

        def contestant(name: str, mapping: str, threads: int, lookups: int, kind: Any) -> Any:
            if mapping not in mappings:
                return Absent(name, f"{mapping} is not installed for free-threaded Python")

            def ask() -> list[str]:
                print(mapping, threads, lookups, file=child.stdin, flush=True)
                return child.stdout.readline().split() or pytest.fail(child.stderr.read())

            return Contestant(
                name,
                lambda: float(ask()[0]),
                lookups,
                kind,
                answers=lambda: int(ask()[1]),
                own_clock=True,
            )

        shared = "ringleader, with `ring[key]` instead of a snapshot"
        ours = contestant("ringleader", "snapshot", 2, scaled(500_000, 500), "ours")
        owners = " ".join(ring(NODES)[f"user:{number}"] for number in range(500))
        assert ours.answers() == zlib.crc32(owners.encode())
        compare(
            Case(
                "Look up one key in a snapshot while a second thread does the same, on "
                f"free-threaded Python, {NODES} nodes",
                "call",
                [
                    ours,
                    contestant(ALONE, "snapshot", 1, scaled(500_000, 500), "floor"),
                    contestant(shared, "ring", 2, scaled(50_000, 500), "ours"),
                    contestant(
                        "uhashring with CRC-32, a ring for each thread",
                        "uhashring",
                        2,
                        scaled(5_000, 500),
                        "peer",
                    ),
                ],
                [Within(1.2, ALONE)],
            )
        )
