"""Other commits of the package, each compiled once and kept in build/bench/commits/."""

import io
import os
import shutil
import subprocess
import sys
import tarfile
from dataclasses import dataclass
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

from bench.support.cases import progress
from bench.support.report import ROOT

CACHE = ROOT / "build" / "bench" / "commits"
#: The benchmarks come from the working tree, so a build needs none of these folders.
UNUSED = ("bench", "docs", "examples", "tests")


class BuildError(Exception):
    """A version cannot be found or compiled."""


@dataclass(frozen=True)
class Build:
    """A compiled version. `path` is the folder that holds its package."""

    name: str
    path: Path


def git(repository: Path, *words: str) -> bytes:
    try:
        done = subprocess.run(["git", *words], cwd=repository, capture_output=True, check=False)
    except OSError as error:
        raise BuildError(f"git cannot be started: {error}") from None
    if done.returncode != 0:
        raise BuildError(done.stderr.decode("utf-8", "replace").strip())
    return done.stdout


def locate(name: str, repository: Path = ROOT, cache: Path = CACHE) -> Build:
    """Say where the build of a commit belongs. The path of a checkout is taken as it is."""
    if (package := Path(name).resolve() / "python" / "ringleader").is_dir():
        if not any(package.rglob(f"*{EXTENSION_SUFFIXES[0]}")):
            raise BuildError(f"{name} was not compiled for this Python. Run `make build` there.")
        return Build(name, package.parent)
    try:
        said = git(repository, "rev-parse", "--verify", "--end-of-options", f"{name}^{{commit}}")
    except BuildError as error:
        raise BuildError(f"{name!r} is neither a commit nor a checkout ({error}).") from None
    commit = said.decode("ascii").strip()
    return Build(name, cache / sys.implementation.cache_tag / commit / "python")


def ensure(build: Build, repository: Path = ROOT) -> None:
    """Compile the commit, unless that was done before. An interrupted build is never used."""
    if build.path.exists():
        return
    progress(f"Compiling {build.name}. This takes a few minutes, once for each commit.")
    folder = build.path.parent
    unfinished = folder.with_suffix(f".{os.getpid()}")
    environment = {
        key: value for key, value in os.environ.items() if not key.startswith("RINGLEADER_")
    }
    try:
        with tarfile.open(fileobj=io.BytesIO(git(repository, "archive", folder.name))) as archive:
            used = [each for each in archive if each.name.partition("/")[0] not in UNUSED]
            archive.extractall(unfinished, used, filter="data")
        done = subprocess.run(
            [sys.executable, "setup.py", "--quiet", "build_ext", "--inplace"],
            cwd=unfinished,
            env=environment,
            capture_output=True,
            encoding="utf-8",
            check=False,
        )
        if done.returncode != 0:
            said = "\n".join(done.stderr.splitlines()[-20:])
            raise BuildError(f"{build.name} does not compile:\n{said}")
        folder.mkdir(exist_ok=True)
        (unfinished / "python").rename(build.path)
    finally:
        shutil.rmtree(unfinished, ignore_errors=True)
