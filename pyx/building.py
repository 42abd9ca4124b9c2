"""The commands behind setup.py, which says what is built. They compile only what has changed.

Cython translates one module after another in this process, while C compilers build those that it
has finished. With RINGLEADER_CACHE, builds of the same sources share generated C and objects. All
paths are relative to the root of the clone.
"""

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
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

import Cython
import numpy
from Cython.Build import cythonize
from setuptools import Command, Distribution, Extension
from setuptools.command.build_ext import build_ext
from setuptools.command.build_py import build_py
from setuptools.errors import BaseError, CCompilerError

# isort: split
# setuptools provides this command. Its own subclass calls Cython even for a C file, which is not
# safe beside a translation, and the first such call decides where Cython looks for dependencies.
from distutils.command.build_ext import build_ext as build_c_ext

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
BUILD_FILES = ("setup.py", "pyx/building.py")

Directives = dict[str, object]


@dataclass(frozen=True)
class Plan:
    """What setup.py has chosen.

    Attributes:
        variant, pure: the values of RINGLEADER_BUILD and RINGLEADER_PURE.
        builds: whether this run of setup.py compiles, and does not only ask for metadata.
        as_kernel, as_python: Cython's directives for pyx/, and for compiled Python modules.
        allocation: further directives for some of those modules, by their names.
        c_args: the compiler's flags for csrc/.
    """

    variant: str
    pure: str
    builds: bool
    as_kernel: Directives
    as_python: Directives
    allocation: dict[str, Directives]
    c_args: list[str]

    @property
    def is_traced(self) -> bool:
        return self.variant == "trace"

    @property
    def build_base(self) -> str:
        """Files are compared by their times, not by the flags that they were made with. So each
        variant, Python, NumPy (whose declarations end up in the generated C) and edition of the
        build's two files has a tree."""
        edition = zlib.crc32(b"".join(Path(name).read_bytes() for name in BUILD_FILES))
        versions = f"{sys.implementation.cache_tag}-numpy-{numpy.__version__}"
        return f"build/{self.variant}-{versions}-{edition:08x}"

    @property
    def generated(self) -> str:
        return f"{self.build_base}/cython"

    def commands(self) -> dict[str, type[Command]]:
        """The argument `cmdclass` of `setup`."""
        kinds = {"build_ext": BuildExt, "build_py": BuildPy}
        return {name: type(name, (kind,), {"plan": self}) for name, kind in kinds.items()}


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


def source_keys(plan: Plan) -> tuple[str, str]:
    """Digests of all that decides the generated C of the kernels, and of the compiled Python."""
    of_numpy = Path(numpy.__file__).with_name("__init__.cython-30.pxd").read_bytes()
    declarations = matching("pyx/**/*.pxd", "python/ringleader/_native/*.pxd")
    for_all = digest(Cython.__version__, sources=[*BUILD_FILES, *C_HEADERS, *declarations])
    modules = [f"python/{name.replace('.', '/')}.py" for name in compiled_modules()]
    modules += matching("python/**/*.pxd")
    return (
        digest(for_all, plan.as_kernel, of_numpy, sources=matching("pyx/*.pyx")),
        digest(for_all, plan.as_python, plan.pure, sources=modules),
    )


def drop_unused(cache: Path) -> None:
    """Delete the cache's entries that no build has used for a long time, and nothing else."""
    for entry in cache.iterdir():
        with suppress(FileNotFoundError):  # another build was first
            is_old = entry.stat().st_mtime < time.time() - CACHE_DAYS * 24 * 3600
            if is_old and re.fullmatch(r"[0-9a-f]{64}(\.[0-9]+)?", entry.name):
                shutil.rmtree(entry)


@contextmanager
def shared(plan: Plan, folder: str, key: str) -> Iterator[None]:
    """What the block makes in `folder` is made once for each `key`.

    pip builds in a new folder each time, with new paths of Cython's and NumPy's headers.  The
    caches of Cython and of ccache take those for changes, so this one looks at contents alone.
    """
    if not os.environ.get("RINGLEADER_CACHE") or plan.is_traced:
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


def remember(plan: Plan, package: Path) -> None:
    """Record in a folder of the package what was compiled. A full build leaves no record."""
    record = package / "pure.txt"
    if plan.pure == "0":
        record.unlink(missing_ok=True)
    else:
        record.write_text(plan.pure, "ascii")


def is_kernel(ext: Extension) -> bool:
    return bool(ext.name.startswith("ringleader._native."))


def translate(plan: Plan, ext: Extension) -> None:
    """Replace an extension's source by its C, which Cython writes if the source has changed."""
    as_python = plan.as_python | plan.allocation.get(ext.name, {})
    (translated,) = cythonize(
        [ext],
        compiler_directives=plan.as_kernel if is_kernel(ext) else as_python,
        include_path=["pyx", "python"],
        shared_utility_qualified_name=HELPERS,
        # Cython.Coverage only finds C that lies beside its source.
        build_dir=None if plan.is_traced else plan.generated,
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


def count_finished(builds: list[Future[object]]) -> int:
    """Count the builds that have ended. If one has failed, raise its error."""
    return len([build.result() for build in builds if build.done()])


class BuildExt(build_ext):
    """Translates and compiles at the same time, and only files that changed."""

    plan: Plan

    def run(self) -> None:
        super().run()
        if self.inplace and self.plan.builds:
            remember(self.plan, Path("python/ringleader"))

    def build_extensions(self) -> None:
        compile_one = getattr(self.compiler, "_compile", None)
        if compile_one is not None:  # Microsoft's compiler has none: it compiles everything again

            def compile_changed(output: str, source: str, *rest: object) -> None:
                if not os.path.exists(output) or os.path.getmtime(output) <= changed_at(source):
                    compile_one(output, source, *rest)

            self.compiler._compile = compile_changed
        kernels, cores = source_keys(self.plan)
        generated, kept = self.plan.generated, partial(shared, self.plan)
        command = getattr(self.compiler, "compiler_so", None)
        tools = self.plan.build_base, command, sys.version, self.plat_name
        objects = f"{self.build_temp}/{generated}"
        # The objects are fetched last, so that they are newer than their C.
        with (
            kept(f"{generated}/pyx", kernels),
            kept(f"{generated}/python", cores),
            kept(f"{self.build_temp}/csrc", digest(tools, sources=[*C_SOURCES, *C_HEADERS])),
            kept(f"{objects}/pyx", digest(tools, kernels)),
            kept(f"{objects}/python", digest(tools, cores)),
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
        builds: list[Future[object]] = [*objects]
        for translated, ext in enumerate(self.extensions, 1):
            # In one process, what Cython has read for one module serves the next.
            translate(self.plan, ext)
            builds.append(compilers.submit(self.compile_module, ext, library))
            progress.show(translated, count_finished(builds))
        for _ in as_completed(builds):
            progress.show(len(self.extensions), count_finished(builds))

    def compile_c(self, source: str) -> str:
        args = {"include_dirs": ["csrc"], "extra_postargs": self.plan.c_args}
        return str(self.compiler.compile([source], output_dir=self.build_temp, **args)[0])

    def archive(self, objects: list[Future[str]]) -> str:
        paths = [it.result() for it in objects]
        library = str(self.compiler.library_filename("csrc", output_dir=self.build_temp))
        Path(library).unlink(missing_ok=True)  # or it would keep the object of a deleted file
        self.compiler.create_static_lib(paths, "csrc", output_dir=self.build_temp)
        return library

    def compile_module(self, ext: Extension, library: Future[str]) -> None:
        if is_kernel(ext):
            ext.extra_objects = [library.result()]
        build_c_ext.build_extension(self, ext)


class BuildPy(build_py):
    """Also installs `pure.txt`, and the C files of `ringleader.get_c_sources()` with headers."""

    plan: Plan

    def run(self) -> None:
        super().run()
        if self.editable_mode:
            # Without extensions, `BuildExt` does not run.
            if self.plan.builds and self.plan.pure == "1":
                remember(self.plan, Path("python/ringleader"))
            return
        remember(self.plan, Path(self.build_lib, "ringleader"))
        folder = Path(self.build_lib, "ringleader", "csrc")
        folder.mkdir(parents=True, exist_ok=True)
        names = listed("capi.py", "C_SOURCES")
        for name in names:  # the list grows meanwhile
            shutil.copyfile(f"csrc/{name}", folder / name)
            names += sorted(set(included_by(f"csrc/{name}")) - set(names))
