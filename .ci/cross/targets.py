"""The platforms: how each one's Python is installed, compiled for, and run on this machine.

Programs come from Debian, Pythons from conda-forge or Debian's sources, and libraries from PyPI.
Apart from Debian's programs, everything is kept in build/platforms/NAME.
"""

import os
import platform
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from importlib.metadata import version
from pathlib import Path

from compiling import CHECKOUT, JOBS, Toolchain, Words

HOME = CHECKOUT / "build/platforms"
HERE = Path(__file__).parent
DEBIAN_SOURCES = "/etc/apt/sources.list.d/debian.sources"
#: NumPy's wheel has packed relocations, which the musl of Debian 12 cannot load.
MUSL_RELEASE = "trixie"
#: The first Debian that has the sources of Python 3.14.
PYTHON_RELEASE = "forky"
ZIG = "ziglang==0.17.0"
#: What the tests import. Each is installed in the version that .venv has.
LIBRARIES = ["numpy", "pytest", "hypothesis", "xxhash", "mmh3", "pyarrow", "redis", "kazoo"]
LIBRARIES += ["click", "rich", "cloudpickle", "msgspec", "cryptography", "prometheus-client"]
LIBRARIES += ["structlog", "greenlet", "hiredis", "lupa", "uhashring"]


def run(*words: str | Path, cwd: Path | None = None, **env: str) -> None:
    """Run a program, and show its output only if it fails."""
    done = subprocess.run(
        words, cwd=cwd, env=os.environ | env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    if done.returncode:
        output = done.stdout.decode(errors="replace")[-6000:]
        raise RuntimeError(f"{shlex.join(map(str, words))} failed:\n{output}")


def once(stamp: Path, wanted: object, step: Callable[[], None]) -> None:
    """Run `step` unless it has succeeded before for the same `wanted`."""
    if not (stamp.exists() and stamp.read_text("utf-8") == repr(wanted)):
        stamp.parent.mkdir(parents=True, exist_ok=True)
        step()
        stamp.write_text(repr(wanted), "utf-8")


def install_programs(packages: list[str]) -> None:
    """Install those of Debian's `packages` that are missing."""
    missing = []
    for name in dict.fromkeys(packages):
        query = ["dpkg-query", "--show", "--showformat=${db:Status-Status}", name]
        if subprocess.run(query, capture_output=True).stdout != b"installed":
            missing.append(name)
    if not missing:
        return
    install = ["apt-get", "install", "--yes", "--no-install-recommends", *missing]
    if os.geteuid():
        raise RuntimeError(f"some programs are missing. Run: sudo {shlex.join(install)}")
    subprocess.run(["apt-get", "update"], capture_output=True)  # other sources may fail
    run(*install, "-o", "Acquire::Retries=3", DEBIAN_FRONTEND="noninteractive")


def own_apt(folder: Path, kind: str, release: str) -> list[str]:
    """Return an apt-get with lists of its own, for the `deb` or `deb-src` of a Debian."""
    for name in ("lists", "archives"):
        (folder / name / "partial").mkdir(parents=True, exist_ok=True)
    sources = Path(DEBIAN_SOURCES).read_text("utf-8").split("\n\n")[0]
    sources = re.sub("(?m)^Types: .*", f"Types: {kind}", sources)
    sources = re.sub("(?m)^Suites: .*", f"Suites: {release}", sources)
    (folder / "debian.sources").write_text(sources, "utf-8")
    settings = [f"Dir::Cache={folder}", f"Dir::State={folder}", "Dir::State::status=/dev/null"]
    settings += ["Dir::Etc::sourcelist=/dev/null", f"Dir::Etc::sourceparts={folder}"]
    settings += ["Debug::NoLocking=1", "Acquire::Retries=3"]
    apt = ["apt-get", "--yes", *(f"-o{each}" for each in settings)]
    run(*apt, "update")
    return apt


class Target:
    """A platform. By default, its Python comes from conda-forge and runs natively."""

    name: str
    #: The Python's version.
    python = "3.14"
    #: What conda-forge calls the platform.
    conda = "linux-64"
    #: The packages of Debian that it needs.
    programs: tuple[str, ...] = ()
    #: The platform tags of its wheels.
    wheels: tuple[str, ...] = tuple(
        f"manylinux{each}_x86_64" for each in ("2014", "_2_27", "_2_28", "_2_34")
    )
    libraries = (*LIBRARIES, "uvloop", "aiofastnet")
    #: What the libraries need only on this platform. pip would decide that by this machine.
    implied: tuple[str, ...] = ()
    #: Whether this machine can run its modules, and whether the platform can run nodes.
    runs = runs_nodes = True
    #: Whether it tests only the kernels, so that it compiles no cores and starts no nodes.
    is_kernels_only = False
    #: How its kernels' generated C is optimized. A release has -O1.
    level = "-O0"

    def __init__(self) -> None:
        self.folder = HOME / self.name
        self.root = self.folder / "root"
        #: A virtual environment, which holds the libraries and the package.
        self.venv = self.folder / "venv"
        self.site = self.venv / f"lib/python{self.python}/site-packages"

    def install(self) -> None:
        once(self.folder / "root.made", self.python, self.install_python)
        wanted = [f"{name}=={version(name)}" for name in self.libraries]
        wanted += self.implied
        install = partial(self._install_libraries, wanted)
        once(self.folder / "site.made", (self.python, wanted), install)
        self.prepare()

    def _install_libraries(self, wanted: list[str]) -> None:
        shutil.rmtree(self.venv, ignore_errors=True)
        pip = [sys.executable, "-m", "pip", "install", "--no-compile", "--only-binary=:all:"]
        pip += [f"--platform={tag}" for tag in self.wheels]
        pip += [f"--python-version={self.python.rstrip('t')}"]
        pip += [f"--abi=cp{self.python.replace('.', '')}"]
        run(*pip, "--target", self.site, *wanted)

    def install_python(self) -> None:
        if not shutil.which("micromamba"):
            raise RuntimeError("micromamba is missing. It installs Pythons from conda-forge.")
        shutil.rmtree(self.root, ignore_errors=True)
        python = f"python={self.python.rstrip('t')}.*=*_cp{self.python.replace('.', '')}"
        create = ["micromamba", "create", "--yes", "--no-pyc", "--override-channels"]
        create += ["--channel=conda-forge", f"--platform={self.conda}", f"--prefix={self.root}"]
        systems = {"CONDA_OVERRIDE_OSX": "11.0", "CONDA_OVERRIDE_GLIBC": "2.28"}
        run(*create, python, MAMBA_ROOT_PREFIX=str(HOME / "conda"), **systems)

    def headers(self) -> list[Path]:
        python = next(self.root.glob("**/include/**/Python.h")).parent
        return [python, self.site / "numpy/_core/include"]

    def toolchain(self) -> Toolchain:
        return Toolchain(["gcc", "-fPIC"], ["ar"], self.headers(), ["-lm"])

    def prepare(self) -> None:
        """Make the virtual environment's `python` and `ringleader`."""
        (self.venv / "bin").mkdir(exist_ok=True)
        interpreter = next(self.root.glob(f"**/bin/python{self.python}"))
        (self.venv / "pyvenv.cfg").write_text(f"home = {interpreter.parent}\n", "utf-8")
        scripts = {
            "python": self.launcher(interpreter),
            "ringleader": f'exec {shlex.quote(str(self.venv))}/bin/python -m ringleader "$@"',
        }
        for name, line in scripts.items():
            (self.venv / "bin" / name).write_text(f"#!/bin/bash\n{line}\n", "utf-8")
            (self.venv / "bin" / name).chmod(0o755)

    def launcher(self, interpreter: Path) -> str:
        """Return the line of bash that runs Python, with the script's path as `sys.executable`."""
        return f'exec -a "$0" {shlex.quote(str(interpreter))} "$@"'

    def command(self) -> Words:
        return [self.venv / "bin/python"]

    def environment(self) -> dict[str, str]:
        return {}

    def stop(self) -> None:
        """End whatever keeps running after the platform's Python has ended."""


class FreeThreaded(Target):
    name = python = "3.14t"
    #: Its speed is measured.
    level = "-O1"


class Sanitized(FreeThreaded):
    """The kernels on free-threaded Python, under AddressSanitizer. Some of their memory exists only
    without the GIL, so .ci/sanitize does not see it."""

    name = "3.14t-asan"
    level = "-O0"
    is_kernels_only = True

    def toolchain(self) -> Toolchain:
        cc = ["gcc", "-fPIC", "-fsanitize=address", "-fno-omit-frame-pointer"]
        # This Python refuses PYTHONMALLOC=malloc, and the sanitizer cannot see into its allocator.
        cc += [f"-DPyMem_{it}=PyMem_Raw{it}" for it in ("Malloc", "Calloc", "Realloc", "Free")]
        return Toolchain(cc, ["ar"], self.headers(), ["-lm"])

    def environment(self) -> dict[str, str]:
        library = subprocess.check_output(["gcc", "-print-file-name=libasan.so"], encoding="utf-8")
        options = "detect_leaks=0:malloc_context_size=0:quarantine_size_mb=16"  # as .ci/sanitize
        return {
            "LD_PRELOAD": library.strip(),
            "ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", options),
            "RINGLEADER_SANITIZED": "1",
            "RINGLEADER_PURE": "cores",
        }


class Arm(Target):
    """CPython for Linux on aarch64, under QEMU."""

    name = "arm"
    conda = "linux-aarch64"
    programs = ("gcc-aarch64-linux-gnu", "libc6-dev-arm64-cross", "qemu-user")
    wheels = tuple(tag.replace("x86_64", "aarch64") for tag in Target.wheels)

    def toolchain(self) -> Toolchain:
        cc = ["aarch64-linux-gnu-gcc", "-fPIC"]
        return Toolchain(cc, ["aarch64-linux-gnu-ar"], self.headers(), ["-lm"])

    def emulator(self) -> list[str]:
        """Return the command of QEMU, as the oldest processor that wheels are for."""
        return ["qemu-aarch64", "-cpu", "cortex-a53", "-L", "/usr/aarch64-linux-gnu"]

    def launcher(self, interpreter: Path) -> str:
        return f'exec {shlex.join(self.emulator())} -0 "$0" {shlex.quote(str(interpreter))} "$@"'


class Musl(Target):
    """A Python that is linked with musl, as Alpine's is. No registry has one, so it is compiled
    from Debian's sources."""

    name = "musl"
    programs = ("musl-tools", "linux-libc-dev", "perl", "make", "bzip2")
    wheels = ("musllinux_1_1_x86_64", "musllinux_1_2_x86_64")

    def install_python(self) -> None:
        work, root = self.folder / "sources", self.root
        own = platform.freedesktop_os_release()["VERSION_CODENAME"]
        names = {own: ["zlib", "libffi", "openssl"]}
        names.setdefault(PYTHON_RELEASE, []).append(f"python{self.python}")
        once(work / "sources.made", names, partial(self._download, work, names))
        (root / "include").mkdir(parents=True, exist_ok=True)
        kernel = [f"/usr/include/{it}" for it in ("linux", "asm-generic", "x86_64-linux-gnu/asm")]
        run("ln", "--symbolic", "--force", *kernel, root / "include")
        env = {"CC": "musl-gcc", "CFLAGS": "-O1 -fPIC", "MAKEFLAGS": f"-j{JOBS}"}
        env |= {"CPPFLAGS": f"-I{root}/include", "LDFLAGS": f"-L{root}/lib"}
        env |= {"PKG_CONFIG_LIBDIR": f"{root}/lib/pkgconfig"}
        configure = f"./configure --prefix={shlex.quote(str(root))}"
        steps = {
            "zlib": f"{configure} --static && make install",
            "libffi": f"{configure} --disable-shared --disable-docs --disable-multi-os-directory"
            " && make install",
            "openssl": f"{configure.replace('./c', './C')} --libdir=lib no-shared no-tests"
            " no-engine no-legacy -O0 && make install_dev",
            # musl-gcc names the platform of glibc as its own, which `configure` would refuse.
            "Python": "sed -i 's/$CC --print-multiarch/true/' configure"
            f" && {configure} --with-openssl={shlex.quote(str(root))} --without-ensurepip"
            " --disable-test-modules OPT=-DNDEBUG && make && make install COMPILEALL_OPTS=-h",
        }
        for name, step in steps.items():
            folder = next(work.glob(f"{name}-*/"))
            once(work / f"{name}.made", name, partial(run, "bash", "-c", step, cwd=folder, **env))
        shutil.rmtree(work)

    def _download(self, work: Path, names: dict[str, list[str]]) -> None:
        for release, wanted in names.items():
            run(*own_apt(work, "deb-src", release), "source", "--download-only", *wanted, cwd=work)
        for archive in work.glob("*.orig.tar.*"):
            if archive.suffix != ".asc":
                run("tar", "--extract", "--file", archive, cwd=work)

    def toolchain(self) -> Toolchain:
        return Toolchain(["musl-gcc", "-fPIC"], ["ar"], self.headers())

    def prepare(self) -> None:
        once(self.folder / "libc.made", MUSL_RELEASE, self._install_libc)
        super().prepare()

    def _install_libc(self) -> None:
        work = self.folder / "libc"
        shutil.rmtree(work, ignore_errors=True)
        run(*own_apt(work, "deb", MUSL_RELEASE), "download", "musl", cwd=work)
        run("dpkg-deb", "--extract", next(work.glob("musl_*.deb")), work)

    def launcher(self, interpreter: Path) -> str:
        loader = self.folder / "libc/usr/lib/x86_64-linux-musl/libc.so"
        return f'exec {shlex.quote(str(loader))} --argv0 "$0" {shlex.quote(str(interpreter))} "$@"'


class Windows(Target):
    """CPython for Windows on x86-64, under Wine. The compiler is GCC, not Microsoft's."""

    name = "windows"
    conda = "win-64"
    programs = ("wine", "wine64", "gcc-mingw-w64-x86-64-win32")
    wheels = ("win_amd64",)
    libraries = tuple(LIBRARIES)
    implied = ("colorama",)
    runs_nodes = False

    def toolchain(self) -> Toolchain:
        # GCC does not align the stack for AVX registers on Windows.
        cc = ["x86_64-w64-mingw32-gcc", "-DMS_WIN64", "-Wa,-muse-unaligned-vector-move"]
        link = ["-static-libgcc", self.root / f"python{self.python.replace('.', '')}.dll"]
        return Toolchain(cc, ["x86_64-w64-mingw32-ar"], self.headers(), link, ".pyd")

    def prepare(self) -> None:
        packages = self.root / "Lib/site-packages"
        packages.mkdir(exist_ok=True)
        (packages / "venv.pth").write_text(os.path.relpath(self.site, packages), "utf-8")
        # Wine 8.0 lacks what these two call. `platform` and `shutil` also work without them.
        hide = "import sys, _winapi; sys.modules['_wmi'] = None; del _winapi.CopyFile2"
        (packages / "wine.pth").write_text(hide, "utf-8")
        library = self.root / "bcryptprimitives.dll"
        run(*self.toolchain().cc, "-shared", HERE / "prng.c", "-ladvapi32", "-o", library)
        # Wine's services would otherwise start with the first program, and keep its pipes open.
        (self.folder / "wine").mkdir(exist_ok=True)
        self.stop()
        for words in (["wineserver", "--persistent=600"], ["wineboot"]):
            quiet = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
            subprocess.run(words, env=os.environ | self.environment(), check=True, **quiet)

    def command(self) -> Words:
        return ["wine", self.root / "python.exe"]

    def environment(self) -> dict[str, str]:
        return {
            "WINEPREFIX": str(self.folder / "wine"),
            "WINEDEBUG": "-all",
            "LC_ALL": "C.UTF-8",  # Wine's encoding of file names
            "PYTHONPYCACHEPREFIX": f"Z:{self.folder / 'bytecode'}",  # it holds Windows's paths
            # Microsoft's C library, which comes with this Python. Wine's lacks functions.
            "WINEDLLOVERRIDES": "ucrtbase=n,b;mscoree=;mshtml=;winemenubuilder.exe=",
            "WINEPATH": f"Z:{self.root / 'Library/bin'}".replace("/", "\\"),
        }

    def stop(self) -> None:
        if (self.folder / "wine").exists():
            for option in ("--kill", "--wait"):
                subprocess.run(["wineserver", option], env=os.environ | self.environment())


class MacOS(Target):
    """CPython for macOS on ARM. Its modules are compiled and linked by Zig, and cannot run here."""

    name = "macos"
    conda = "osx-arm64"
    wheels = ("macosx_11_0_arm64",)
    libraries = ("numpy",)
    runs = False

    def prepare(self) -> None:
        pip = [sys.executable, "-m", "pip", "install", "--target", self.folder / "zig"]
        once(self.folder / "zig.made", ZIG, lambda: run(*pip, "--upgrade", ZIG))

    def toolchain(self) -> Toolchain:
        zig = ["env", f"ZIG_GLOBAL_CACHE_DIR={self.folder}/cache", self.folder / "zig/ziglang/zig"]
        cc = [*zig, "cc", "-target", "aarch64-macos.11.0", "-fno-sanitize=undefined"]
        return Toolchain(cc, [*zig, "ar"], self.headers(), ["-Wl,-undefined,dynamic_lookup"])

    def command(self) -> Words:
        return [sys.executable]

    def environment(self) -> dict[str, str]:
        pretend = CHECKOUT / "tests/platforms/pretend"
        return {
            "PYTHONPATH": str(pretend),
            "PRETENDED_SYSTEM": "darwin",
            "HYPOTHESIS_NO_PLUGINS": "1",  # that of trio would look for kqueue
        }


TARGETS = {each.name: each() for each in (Arm, Musl, Windows, MacOS, FreeThreaded, Sanitized)}
