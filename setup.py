"""How to compile the kernels (pyx/ over csrc/) and the consensus cores, which are plain Python.

Everything static lives in pyproject.toml.  These switches are read from the environment:

    RINGLEADER_BUILD       release (default) | unoptimized | debug | trace | sanitize | skip
    RINGLEADER_PURE=1      compile nothing: the reference implementations need no compiler
    RINGLEADER_PURE=cores  compile only the kernels: the other modules run from their source
    RINGLEADER_JOBS        how many compilers run at once; by default, as the CPUs and memory allow
    RINGLEADER_CACHE       a folder where builds of the same sources share generated C and objects;
                           the kernels and the other modules each have a key of their own

The package remembers RINGLEADER_PURE in the file `pure.txt`, which kernels.py reads. `skip` is for
an editable install beside a build in place: it neither compiles nor touches that file.

`python setup.py build_ext --inplace` compiles what changed, and only that. pyx/building.py has
the commands that do so.
"""

import os
import re
import sys
from pathlib import Path

import numpy
from Cython.Compiler.Options import get_directive_defaults
from setuptools import Extension, setup

sys.path.insert(0, "pyx")
import building
from building import C_HEADERS, C_SOURCES, HELPERS, INCLUDE

BUILD = os.environ.get("RINGLEADER_BUILD", "release")
VARIANTS = ("release", "unoptimized", "debug", "trace", "sanitize", "skip")
if BUILD not in VARIANTS:
    sys.exit(f"setup.py: RINGLEADER_BUILD={BUILD!r} is not one of {', '.join(VARIANTS)}")
PURE = os.environ.get("RINGLEADER_PURE") or "0"
if PURE not in {"0", "1", "cores"}:
    sys.exit(f"setup.py: RINGLEADER_PURE={PURE!r} is not 0, 1 or cores")
#: pip also runs this file to ask for requirements and metadata, and an sdist needs no compiler.
BUILDS = BUILD != "skip" and any(
    re.fullmatch(r"build(_ext)?|bdist\w*|editable_wheel|install|develop", word) for word in sys.argv
)

# --- flags ---------------------------------------------------------------------------------------

is_checked = BUILD not in {"release", "unoptimized"}
common: dict[str, object] = {
    "language_level": 3,
    "freethreading_compatible": True,
    "binding": True,
    "embedsignature": False,
    "linetrace": BUILD == "trace",
    "emit_code_comments": BUILD == "trace",  # only line coverage reads them
}
as_kernel = common | {
    "boundscheck": is_checked,
    "wraparound": False,
    "initializedcheck": is_checked,
    "cdivision": True,
    "show_performance_hints": not is_checked,
}
# Compiled Python behaves as it does uncompiled; types come from the .pxd, not from annotations.
# Modules whose classes cannot be pickled, or see to it themselves, begin with auto_pickle=False:
# the code for it is a quarter of what is compiled.
as_python = common | {"annotation_typing": False, "nonecheck": True}
#: How the objects of these modules are allocated. Cython ignores such decorators in a .pxd, and the
#: sources must run without Cython. A message refers to nothing that could refer back to it.
ALLOCATION: dict[str, dict[str, object]] = {
    "ringleader.consensus.ready": {"freelist": 16},
    "ringleader.consensus.message": {"no_gc": True},
    "ringleader.consensus.raft.messages": {"no_gc": True},
    "ringleader.consensus.paxos.messages": {"no_gc": True},
}
get_directive_defaults().update(freelist=0, no_gc=False)  # cythonize takes only what has a default

macros: list[tuple[str, str | None]] = [("NPY_NO_DEPRECATED_API", "NPY_2_0_API_VERSION")]
macros += [("NPY_TARGET_VERSION", "NPY_2_0_API_VERSION")]
macros += [("CYTHON_COMPRESS_STRINGS", "0")]  # the wheel compresses them better
c_args: list[str] = []
#: Generated C calls the interpreter most of the time: more optimization only takes longer.
#: Less (-Og, -Os) builds sooner and smaller, but slows a proposal by 10 to 25 %.
glue_args: list[str] = []
link_args: list[str] = []

if sys.platform == "win32":
    c_args += ["/std:c11", "/O2"] if not is_checked else ["/std:c11", "/Od"]
else:
    c_args += ["-std=c11", "-Wall", "-Wextra", "-Wno-unused-function"]
    c_args += ["-Wno-unused-parameter", "-fvisibility=hidden"]
    c_args += ["-ffp-contract=off"]  # a fused multiply-add rounds differently, and keys would move
    # CFLAGS replaces the interpreter's own flags, so we pass all that we rely on.
    c_args += ["-fwrapv"]
    c_args += ["-O3", "-g0", "-DNDEBUG"] if not is_checked else ["-O0", "-g3", "-UNDEBUG"]
    if not is_checked:
        # Looking for warnings in generated C is slow.  The other variants still do it.
        glue_args += ["-O1", "-Wno-all", "-Wno-extra"]
    if BUILD == "unoptimized":
        c_args += ["-O0"]
        glue_args += ["-O0"]
if BUILD == "sanitize":
    c_args += ["-O1", "-g1", "-fsanitize=address,undefined"]
    glue_args += ["-O0"]
    c_args += ["-fno-sanitize-recover=undefined", "-fno-omit-frame-pointer"]
    link_args += ["-fsanitize=address,undefined"]
if BUILD == "trace":
    # Coverage.py sees plugin files only through the old trace hook, not sys.monitoring (3.13+).
    macros += [("CYTHON_TRACE", "1"), ("CYTHON_TRACE_NOGIL", "1")]
    macros += [("CYTHON_USE_SYS_MONITORING", "0")]
if sys.platform == "linux" and not is_checked:
    # A kernel keeps only those functions of csrc/ that it calls.
    c_args += ["-ffunction-sections", "-fdata-sections"]
    link_args += ["-s", "-Wl,--gc-sections"]
    glue_args += ["-fno-function-sections", "-fno-data-sections"]
    glue_args += ["-fno-plt"]  # one jump less in each call of the interpreter
    glue_args += ["-fno-asynchronous-unwind-tables"]  # for C stack traces, build `debug`


# --- what is built --------------------------------------------------------------------------------


def extension(name: str, source: str, depends: list[str]) -> Extension:
    return Extension(
        name,
        sources=[source],
        depends=depends,
        include_dirs=["csrc", "pyx", INCLUDE, numpy.get_include()],
        define_macros=macros,
        extra_compile_args=[*c_args, *glue_args],
        extra_link_args=link_args,
    )


def extensions() -> list[Extension]:
    """One for each pyx/NAME.pyx, and for each module that is compiled as it stands."""
    building.require_compiler()
    kernels = [
        extension(f"ringleader._native.{path.stem}", path.as_posix(), C_SOURCES + C_HEADERS)
        for path in sorted(Path("pyx").glob("*.pyx"))
    ]
    helpers = extension(HELPERS, "pyx/_cyutility.c", [])  # cythonize writes it
    # Run from source under the sanitizers, which are for memory that we manage.
    names = building.compiled_modules() if BUILD != "sanitize" and PURE == "0" else []
    modules = [extension(name, f"python/{name.replace('.', '/')}.py", C_HEADERS) for name in names]
    return [helpers, *kernels, *modules]


plan = building.Plan(BUILD, PURE, BUILDS, as_kernel, as_python, ALLOCATION, c_args)
build_base = plan.build_base
setup(
    cmdclass=plan.commands(),
    ext_modules=extensions() if BUILDS and PURE != "1" else [],
    options={
        # A wheel gets all that is in `build_lib`, also what an earlier build has left there.
        "build": {"build_base": build_base, "build_lib": f"{build_base}/lib-pure-{PURE}"},
        "build_ext": {"parallel": building.jobs()},
    },
)
