"""How to compile the kernels (pyx/ over csrc/) and the consensus cores, which are plain Python.

Everything static lives in pyproject.toml.  Three switches are read from the environment:

    RINGLEADER_BUILD    release (default) | unoptimized | debug | trace | sanitize
    RINGLEADER_PURE=1   compile nothing: the reference implementations need no compiler
    RINGLEADER_CACHE    a folder in which builds of the same sources share generated C and objects

`python setup.py build_ext --inplace` compiles what changed, and only that.
"""

from __future__ import annotations

import ast
import hashlib
import os
import re
import shutil
import sys
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any

import Cython
import numpy
from Cython.Build import cythonize
from Cython.Compiler.Options import get_directive_defaults
from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext
from setuptools.command.build_py import build_py

BUILD = os.environ.get("RINGLEADER_BUILD", "release")
VARIANTS = ("release", "unoptimized", "debug", "trace", "sanitize")
if BUILD not in VARIANTS:
    sys.exit(f"setup.py: RINGLEADER_BUILD={BUILD!r} is not one of {', '.join(VARIANTS)}")

JOBS = os.cpu_count() or 1
#: Compiled once; each kernel takes out of it what it needs.
C_SOURCES = sorted(path.as_posix() for path in Path("csrc").glob("*.c"))
#: The public header of the C API, which is installed with the package.
INCLUDE = "python/ringleader/include"
HEADER_FOLDERS = ("csrc", "pyx", INCLUDE)
C_HEADERS = sorted(path.as_posix() for at in HEADER_FOLDERS for path in Path(at).glob("*.h"))
#: Cython's own helpers (memoryviews above all) are compiled once here, not once per module.
HELPERS = "ringleader._native._cyutility"


def listed(module: str, name: str) -> list[str]:
    """A constant of a module of the package, which cannot be imported before it is built."""
    for node in ast.parse(Path(f"python/ringleader/{module}").read_text("utf-8")).body:
        if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == name:
            return list(ast.literal_eval(node.value))
    sys.exit(f"setup.py: {module} does not define {name}")


def compiled_modules() -> list[str]:
    """The Python modules that are compiled as they stand."""
    return listed("kernels.py", "COMPILED")


# --- flags ---------------------------------------------------------------------------------------

is_checked = BUILD not in {"release", "unoptimized"}
# Files are compared by their times, not by the flags that they were made with.  So each variant,
# Python, NumPy (whose declarations end up in the generated C) and edition of this file has a tree.
edition = zlib.crc32(Path("setup.py").read_bytes())
python_tag = sys.implementation.cache_tag
build_base = f"build/{BUILD}-{python_tag}-numpy-{numpy.__version__}-{edition:08x}"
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
    c_args += ["-O3", "-g0"] if not is_checked else ["-O0", "-g3", "-UNDEBUG"]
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


# --- compiling what changed ----------------------------------------------------------------------


def included_by(path: str) -> list[str]:
    """The names of our headers that a C file includes."""
    return re.findall(r'^\s*#\s*include "([\w/]+\.h)"', Path(path).read_text("utf-8"), re.MULTILINE)


@cache
def changed_at(path: str) -> float:
    """When a C file, or a header of ours that it includes, was last changed."""
    found = [f"{at}/{name}" for name in included_by(path) for at in HEADER_FOLDERS]
    headers = [changed_at(header) for header in found if header in C_HEADERS]
    return max([os.path.getmtime(path), *headers])


@contextmanager
def shared(folder: str, *tools: object) -> Iterator[None]:
    """What the block makes in `folder` is made once for the same sources and `tools`.

    pip builds in a new folder each time, with new paths of Cython's and NumPy's headers.  The
    caches of Cython and of ccache take those for changes, so this one looks at contents alone.
    """
    if not os.environ.get("RINGLEADER_CACHE") or BUILD == "trace":
        yield
        return
    sources = ["setup.py", *C_SOURCES, *C_HEADERS]
    sources += [f"python/{name.replace('.', '/')}.py" for name in compiled_modules()]
    for pattern in ("pyx/*.pyx", "pyx/**/*.pxd", "python/**/*.pxd"):
        sources += sorted(path.as_posix() for path in Path().glob(pattern))
    inputs = [Cython.__version__, tools, [(name, Path(name).read_bytes()) for name in sources]]
    kept = Path(os.environ["RINGLEADER_CACHE"], hashlib.sha256(repr(inputs).encode()).hexdigest())
    if kept.exists() and not os.path.exists(folder):
        shutil.copytree(kept, folder, copy_function=shutil.copy)  # newer than their sources
    yield
    if not kept.exists() and os.path.exists(folder):
        draft = shutil.copytree(folder, kept.with_suffix(f".{os.getpid()}"))
        try:
            os.rename(draft, kept)
        except OSError:  # another build was first
            shutil.rmtree(draft)


class BuildExt(build_ext):
    """Compiles csrc/ first, and only files that changed."""

    def build_extensions(self) -> None:
        compile_one = getattr(self.compiler, "_compile", None)
        if compile_one is not None:  # Microsoft's compiler has none: it compiles everything again

            def compile_changed(output: str, source: str, *rest: Any) -> None:
                if not os.path.exists(output) or os.path.getmtime(output) <= changed_at(source):
                    compile_one(output, source, *rest)

            self.compiler._compile = compile_changed
        command = getattr(self.compiler, "compiler_so", None)
        with shared(self.build_temp, build_base, command, sys.version, self.plat_name):
            with ThreadPoolExecutor(JOBS) as pool:
                objects = list(pool.map(self.compile_c, C_SOURCES))
            self.compiler.create_static_lib(objects, "csrc", output_dir=self.build_temp)
            super().build_extensions()

    def compile_c(self, source: str) -> str:
        args = {"include_dirs": ["csrc"], "extra_postargs": c_args}
        return str(self.compiler.compile([source], output_dir=self.build_temp, **args)[0])

    def build_extension(self, ext: Extension) -> None:
        if ext.name.startswith("ringleader._native."):
            library = self.compiler.library_filename("csrc", output_dir=self.build_temp)
            ext.extra_objects = [library]
        super().build_extension(ext)


class BuildPy(build_py):
    """Also installs the C files of `ringleader.get_c_sources()`, with their headers."""

    def run(self) -> None:
        super().run()
        if self.editable_mode:
            return
        folder = Path(self.build_lib, "ringleader", "csrc")
        folder.mkdir(parents=True, exist_ok=True)
        names = listed("capi.py", "C_SOURCES")
        for name in names:  # the list grows meanwhile
            shutil.copyfile(f"csrc/{name}", folder / name)
            names += sorted(set(included_by(f"csrc/{name}")) - set(names))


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
    kernels = [
        extension(f"ringleader._native.{path.stem}", path.as_posix(), C_SOURCES + C_HEADERS)
        for path in sorted(Path("pyx").glob("*.pyx"))
    ]
    helpers = extension(HELPERS, "pyx/_cyutility.c", [])  # cythonize writes it
    # Run from source under the sanitizers, which are for memory that we manage.
    names = compiled_modules() if BUILD != "sanitize" else []
    modules = [extension(name, f"python/{name.replace('.', '/')}.py", C_HEADERS) for name in names]
    generated = f"{build_base}/cython"
    both: dict[str, Any] = {
        "shared_utility_qualified_name": HELPERS,
        "quiet": "--quiet" in sys.argv,
        # Cython.Coverage only finds C that lies beside its source.
        "build_dir": None if BUILD == "trace" else generated,
    }
    of_numpy = Path(numpy.__file__).with_name("__init__.cython-30.pxd").read_bytes()
    both["include_path"] = ["pyx", "python"]
    # One process: what Cython has read for one module serves the next.
    with shared(f"{generated}/pyx", as_kernel, of_numpy):
        kernels = cythonize([*kernels, helpers], compiler_directives=as_kernel, **both)
    with shared(f"{generated}/python", as_python, names):
        usual = [module for module in modules if module.name not in ALLOCATION]
        made = cythonize(usual, compiler_directives=as_python, **both)
        for module in modules:
            if module.name in ALLOCATION:
                directives = as_python | ALLOCATION[module.name]
                made += cythonize([module], compiler_directives=directives, **both)
    return [*kernels, *made]


setup(
    cmdclass={"build_ext": BuildExt, "build_py": BuildPy},
    ext_modules=[] if os.environ.get("RINGLEADER_PURE") == "1" else extensions(),
    options={"build": {"build_base": build_base}, "build_ext": {"parallel": JOBS}},
)
