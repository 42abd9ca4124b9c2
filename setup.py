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

`python setup.py build_ext --inplace` compiles what changed, and only that. Cython translates one
module after another in this process, while C compilers build those that it has finished.
"""

from __future__ import annotations

import ast
import hashlib
import os
import re
import runpy
import shutil
import sys
import tempfile
import time
import zlib
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, as_completed
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Any

import Cython
import numpy
from Cython.Build import cythonize
from Cython.Compiler.Options import get_directive_defaults
from setuptools import Distribution, Extension, setup
from setuptools.command.build_ext import build_ext
from setuptools.command.build_py import build_py
from setuptools.errors import BaseError, CCompilerError

# isort: split
# setuptools provides this command. Its own subclass calls Cython even for a C file, which is not
# safe beside a translation, and the first such call decides where Cython looks for dependencies.
from distutils.command.build_ext import build_ext as build_c_ext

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

#: The memory to allow for one compiler, and for pip and this process, in which Cython runs.
COMPILER_BYTES = 256 * 2**20
RESERVED_BYTES = 512 * 2**20
#: An entry of RINGLEADER_CACHE goes when no build has used it for so long.
CACHE_DAYS = 14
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


# --- the machine ---------------------------------------------------------------------------------


def jobs() -> int:
    """How many compilers may run at once. A container often has less than its host shows."""
    if asked := os.environ.get("RINGLEADER_JOBS"):
        if not re.fullmatch(r"[1-9][0-9]*", asked):
            sys.exit(f"setup.py: RINGLEADER_JOBS={asked!r} is not a whole number of at least 1")
        return int(asked)
    cgroup = runpy.run_path("python/ringleader/_internal/cgroup.py")
    memory = cgroup["read_limits"]().memory_bytes or cgroup["machine_memory_bytes"]()
    return int(max(1, min(cgroup["usable_cpus"](), (memory - RESERVED_BYTES) // COMPILER_BYTES)))


NO_COMPILER = """
ringleader cannot be compiled, because a test of the C compiler has failed:

    {error}

Install a C compiler and Python's headers, and try again:

    Debian, Ubuntu   sudo apt-get install gcc libc6-dev python3-dev
    Fedora, RHEL     sudo dnf install gcc python3-devel
    Alpine           apk add gcc musl-dev python3-dev
    macOS            xcode-select --install
    Windows          install Microsoft's C++ Build Tools

Or set RINGLEADER_PURE=1 while you install. ringleader then runs as plain Python, much more slowly.
"""


def require_compiler() -> None:
    """Exit unless an extension can be compiled and linked, and say what to install."""
    with tempfile.TemporaryDirectory() as folder:
        source = Path(folder, "probe.c")
        code = "#include <Python.h>\nPyMODINIT_FUNC PyInit_probe(void) { return NULL; }\n"
        source.write_text(code, "utf-8")
        command = build_c_ext(Distribution({"ext_modules": [Extension("probe", [str(source)])]}))
        command.build_lib = command.build_temp = folder
        try:
            command.ensure_finalized()
            command.run()
        except (BaseError, CCompilerError, OSError) as error:
            sys.exit(NO_COMPILER.format(error=error))


JOBS = jobs()

# --- flags ---------------------------------------------------------------------------------------

is_checked = BUILD not in {"release", "unoptimized"}
# Files are compared by their times, not by the flags that they were made with.  So each variant,
# Python, NumPy (whose declarations end up in the generated C) and edition of this file has a tree.
edition = zlib.crc32(Path("setup.py").read_bytes())
python_tag = sys.implementation.cache_tag
build_base = f"build/{BUILD}-{python_tag}-numpy-{numpy.__version__}-{edition:08x}"
generated = f"{build_base}/cython"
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


def matching(*patterns: str) -> list[str]:
    return [path.as_posix() for pattern in patterns for path in sorted(Path().glob(pattern))]


def digest(*inputs: object, sources: Iterable[str] = ()) -> str:
    contents = [(name, Path(name).read_bytes()) for name in sources]
    return hashlib.sha256(repr([inputs, contents]).encode()).hexdigest()


def source_keys() -> tuple[str, str]:
    """Digests of all that decides the generated C of the kernels, and of the compiled Python."""
    of_numpy = Path(numpy.__file__).with_name("__init__.cython-30.pxd").read_bytes()
    declarations = matching("pyx/**/*.pxd", "python/ringleader/_native/*.pxd")
    for_all = digest(Cython.__version__, sources=["setup.py", *C_HEADERS, *declarations])
    modules = [f"python/{name.replace('.', '/')}.py" for name in compiled_modules()]
    return (
        digest(for_all, as_kernel, of_numpy, sources=matching("pyx/*.pyx")),
        digest(for_all, as_python, PURE, sources=[*modules, *matching("python/**/*.pxd")]),
    )


def drop_unused(cache: Path) -> None:
    """Delete the cache's entries that no build has used for a long time, and nothing else."""
    for entry in cache.iterdir():
        with suppress(FileNotFoundError):  # another build was first
            is_old = entry.stat().st_mtime < time.time() - CACHE_DAYS * 24 * 3600
            if is_old and re.fullmatch(r"[0-9a-f]{64}(\.[0-9]+)?", entry.name):
                shutil.rmtree(entry)


@contextmanager
def shared(folder: str, key: str) -> Iterator[None]:
    """What the block makes in `folder` is made once for each `key`.

    pip builds in a new folder each time, with new paths of Cython's and NumPy's headers.  The
    caches of Cython and of ccache take those for changes, so this one looks at contents alone.
    """
    if not os.environ.get("RINGLEADER_CACHE") or BUILD == "trace":
        yield
        return
    kept = Path(os.environ["RINGLEADER_CACHE"], key)
    if kept.exists():
        os.utime(kept)
        if not os.path.exists(folder):
            shutil.copytree(kept, folder, copy_function=shutil.copy)  # newer than their sources
    yield
    if not kept.exists() and os.path.exists(folder):
        draft = shutil.copytree(folder, kept.with_suffix(f".{os.getpid()}"))
        try:
            os.rename(draft, kept)
        except OSError:  # another build was first
            shutil.rmtree(draft)
        os.utime(kept)
        drop_unused(kept.parent)


def remember(package: Path) -> None:
    """Record in a folder of the package what was compiled. A full build leaves no record."""
    record = package / "pure.txt"
    if PURE == "0":
        record.unlink(missing_ok=True)
    else:
        record.write_text(PURE, "ascii")


def is_kernel(ext: Extension) -> bool:
    return bool(ext.name.startswith("ringleader._native."))


def translate(ext: Extension) -> None:
    """Replace an extension's source by its C, which Cython writes if the source has changed."""
    directives = as_kernel if is_kernel(ext) else as_python | ALLOCATION.get(ext.name, {})
    (translated,) = cythonize(
        [ext],
        compiler_directives=directives,
        include_path=["pyx", "python"],
        shared_utility_qualified_name=HELPERS,
        # Cython.Coverage only finds C that lies beside its source.
        build_dir=None if BUILD == "trace" else generated,
        quiet=True,
    )
    ext.sources = translated.sources


class Progress:
    """Says every few seconds how far a build has come, so a short build says nothing."""

    INTERVAL_S = 5

    def __init__(self, module_count: int) -> None:
        self.module_count = module_count
        self.c_file_count = len(C_SOURCES) + module_count
        self.began_s = self.shown_s = time.monotonic()

    def show(self, translated: int, compiled: int) -> None:
        if time.monotonic() >= self.shown_s + self.INTERVAL_S:
            self.shown_s = time.monotonic()
            print(
                f"{self.shown_s - self.began_s:5.0f} s: {translated} of {self.module_count} "
                f"modules translated, {compiled} of {self.c_file_count} C files compiled",
                flush=True,
            )


def count_finished(builds: list[Future[Any]]) -> int:
    """Count the builds that have ended. If one has failed, raise its error."""
    return len([build.result() for build in builds if build.done()])


class BuildExt(build_ext):
    """Translates and compiles at the same time, and only files that changed."""

    def run(self) -> None:
        super().run()
        if self.inplace and BUILDS:
            remember(Path("python/ringleader"))

    def build_extensions(self) -> None:
        compile_one = getattr(self.compiler, "_compile", None)
        if compile_one is not None:  # Microsoft's compiler has none: it compiles everything again

            def compile_changed(output: str, source: str, *rest: Any) -> None:
                if not os.path.exists(output) or os.path.getmtime(output) <= changed_at(source):
                    compile_one(output, source, *rest)

            self.compiler._compile = compile_changed
        kernels, cores = source_keys()
        command = getattr(self.compiler, "compiler_so", None)
        tools = build_base, command, sys.version, self.plat_name
        objects = f"{self.build_temp}/{generated}"
        # The objects are fetched last, so that they are newer than their C.
        with (
            shared(f"{generated}/pyx", kernels),
            shared(f"{generated}/python", cores),
            shared(f"{self.build_temp}/csrc", digest(tools, sources=[*C_SOURCES, *C_HEADERS])),
            shared(f"{objects}/pyx", digest(tools, kernels)),
            shared(f"{objects}/python", digest(tools, cores)),
        ):
            compilers = ThreadPoolExecutor(self.parallel)
            try:
                self.build_with(compilers)
            finally:
                compilers.shutdown(cancel_futures=True)

    def build_with(self, compilers: ThreadPoolExecutor) -> None:
        """Build everything. A job waits only for earlier jobs, so one compiler is enough."""
        objects = [compilers.submit(self.compile_c, source) for source in C_SOURCES]
        library = compilers.submit(self.archive, objects)
        progress = Progress(len(self.extensions))
        builds: list[Future[Any]] = [*objects]
        for translated, ext in enumerate(self.extensions, 1):
            translate(ext)  # in one process, what Cython has read for one module serves the next
            builds.append(compilers.submit(self.compile_module, ext, library))
            progress.show(translated, count_finished(builds))
        for _ in as_completed(builds):
            progress.show(len(self.extensions), count_finished(builds))

    def compile_c(self, source: str) -> str:
        args = {"include_dirs": ["csrc"], "extra_postargs": c_args}
        return str(self.compiler.compile([source], output_dir=self.build_temp, **args)[0])

    def archive(self, objects: list[Future[str]]) -> str:
        paths = [it.result() for it in objects]
        self.compiler.create_static_lib(paths, "csrc", output_dir=self.build_temp)
        return str(self.compiler.library_filename("csrc", output_dir=self.build_temp))

    def compile_module(self, ext: Extension, library: Future[str]) -> None:
        if is_kernel(ext):
            ext.extra_objects = [library.result()]
        build_c_ext.build_extension(self, ext)


class BuildPy(build_py):
    """Also installs `pure.txt`, and the C files of `ringleader.get_c_sources()` with headers."""

    def run(self) -> None:
        super().run()
        if self.editable_mode:
            if BUILDS and PURE == "1":  # without extensions, `BuildExt` does not run
                remember(Path("python/ringleader"))
            return
        remember(Path(self.build_lib, "ringleader"))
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
    require_compiler()
    kernels = [
        extension(f"ringleader._native.{path.stem}", path.as_posix(), C_SOURCES + C_HEADERS)
        for path in sorted(Path("pyx").glob("*.pyx"))
    ]
    helpers = extension(HELPERS, "pyx/_cyutility.c", [])  # cythonize writes it
    # Run from source under the sanitizers, which are for memory that we manage.
    names = compiled_modules() if BUILD != "sanitize" and PURE == "0" else []
    modules = [extension(name, f"python/{name.replace('.', '/')}.py", C_HEADERS) for name in names]
    return [helpers, *kernels, *modules]


setup(
    cmdclass={"build_ext": BuildExt, "build_py": BuildPy},
    ext_modules=extensions() if BUILDS and PURE != "1" else [],
    options={
        # A wheel gets all that is in `build_lib`, also what an earlier build has left there.
        "build": {"build_base": build_base, "build_lib": f"{build_base}/lib-pure-{PURE}"},
        "build_ext": {"parallel": JOBS},
    },
)
