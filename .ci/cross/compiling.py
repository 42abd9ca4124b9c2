"""Compiles the C that `make build` generated for another platform, and lays out the package.

The kernels in csrc/ are optimized as in a release, because the optimizer decides how they round.
Most of the generated C is not, so that it compiles sooner. An object is kept for as long
as its command, its source and our headers in it stay the same.
"""

import hashlib
import os
import re
import shutil
import subprocess
import sys
import zlib
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache
from importlib.metadata import version
from pathlib import Path

from ringleader._internal.cgroup import usable_cpus
from ringleader.kernels import COMPILED

CHECKOUT = Path(__file__).resolve().parents[2]
JOBS = int(os.environ.get("JOBS") or usable_cpus())
HEADER_FOLDERS = [CHECKOUT / name for name in ("csrc", "pyx", "python/ringleader/include")]
#: These flags and the next are those of setup.py.
FLAGS = ["-std=c11", "-ffp-contract=off", "-fwrapv", "-fvisibility=hidden", "-g0", "-DNDEBUG"]
GLUE = [f"-DNPY_{each}=NPY_2_0_API_VERSION" for each in ("NO_DEPRECATED_API", "TARGET_VERSION")]
GLUE += ["-DCYTHON_COMPRESS_STRINGS=0"]
WARNINGS = ["-Wall", "-Wextra", "-Wno-unused-function", "-Wno-unused-parameter"]
WARNINGS += ["-Wvla", "-Werror=vla"]  # Microsoft's compiler has no arrays of variable length

Words = Sequence[str | Path]


@dataclass(frozen=True)
class Toolchain:
    """How to compile for one platform.

    Attributes:
        headers: the folders with the headers of that platform's Python and NumPy.
        link: what follows the objects in the command that links a module.
    """

    cc: Words
    ar: Words
    headers: Sequence[Path]
    link: Words = ()
    suffix: str = ".so"


@cache
def digest(source: Path) -> str:
    """Return a digest of a C file and of all our headers that it includes."""
    text = source.read_bytes()
    names = re.findall(rb'^\s*#\s*include "([\w/]+\.h)"', text, re.MULTILINE)
    found = [folder / name.decode() for name in names for folder in HEADER_FOLDERS]
    inner = "".join(digest(header) for header in found if header.exists())
    return hashlib.sha256(text + inner.encode()).hexdigest()


def make(output: Path, command: Words, inputs: str) -> str:
    """Run `command` unless it has made `output` from the same `inputs`. Return a digest of both."""
    wanted = hashlib.sha256(repr((command, inputs)).encode()).hexdigest()
    stamp = output.with_name(f"{output.name}.made")
    if not (stamp.exists() and stamp.read_text("ascii") == wanted):
        output.parent.mkdir(parents=True, exist_ok=True)
        stamp.unlink(missing_ok=True)
        output.unlink(missing_ok=True)
        subprocess.run(command, check=True)
        stamp.write_text(wanted, "ascii")
    return wanted


def generated(with_cores: bool) -> dict[str, Path]:
    """Return the generated C of each module, by the module's path without a suffix."""
    own = f"release-{sys.implementation.cache_tag}-numpy-{version('numpy')}"
    files = (CHECKOUT / name for name in ("setup.py", "pyx/building.py"))  # as `Plan.build_base`
    edition = zlib.crc32(b"".join(file.read_bytes() for file in files))
    folder = CHECKOUT / f"build/{own}-{edition:08x}/cython"
    kernels = ["_cyutility", *(path.stem for path in CHECKOUT.glob("pyx/*.pyx"))]
    found = {f"ringleader/_native/{name}": folder / f"pyx/{name}.c" for name in sorted(kernels)}
    cores = [name.replace(".", "/") for name in COMPILED if with_cores]
    return found | {name: folder / f"python/{name}.c" for name in cores}


def library(tools: Toolchain, objects: Path) -> tuple[Path, str]:
    """Compile csrc/. Return the static library and its digest."""
    sources = sorted(CHECKOUT.glob("csrc/*.c"))
    made = [objects / f"csrc/{source.stem}.o" for source in sources]

    def compile_c(source: Path, output: Path) -> str:
        command = [*tools.cc, *FLAGS, *WARNINGS, "-O3", "-c", source, "-o", output]
        return make(output, command, digest(source))

    with ThreadPoolExecutor(JOBS) as pool:
        digests = "".join(pool.map(compile_c, sources, made))
    archive = objects / "csrc.a"
    return archive, make(archive, [*tools.ar, "rcs", archive, *made], digests)


def package(tools: Toolchain, objects: Path, site: Path, *, with_cores: bool, level: str) -> int:
    """Put the package into `site`, and return the number of its compiled modules.

    Args:
        with_cores: whether to compile the modules of `kernels.COMPILED` too.
        level: how to optimize the generated C of the kernels. That of the cores gets `-O0`.
    """
    archive, of_archive = library(tools, objects)
    includes = [f"-I{folder}" for folder in (*HEADER_FOLDERS, *tools.headers)]
    modules = generated(with_cores)

    def module(name: str) -> Path:
        is_kernel = "/_native/" in name
        own = level if is_kernel else "-O0"
        glue, linked = objects / f"{name}{own}.o", objects / f"{name}{own}{tools.suffix}"
        command = [*tools.cc, *FLAGS, *GLUE, own, *includes, "-c", modules[name], "-o", glue]
        of_glue = make(glue, command, digest(modules[name]))
        command = [*tools.cc, "-shared", "-o", linked, glue, *[archive] * is_kernel, *tools.link]
        make(linked, command, of_glue + of_archive * is_kernel)
        return linked

    with ThreadPoolExecutor(JOBS) as pool:
        built = list(pool.map(module, modules))
    shutil.rmtree(site / "ringleader", ignore_errors=True)
    ignored = shutil.ignore_patterns("*.so", "__pycache__")
    shutil.copytree(CHECKOUT / "python/ringleader", site / "ringleader", ignore=ignored)
    for name, linked in zip(modules, built, strict=True):
        shutil.copy(linked, site / f"{name}{tools.suffix}")
    return len(built)
