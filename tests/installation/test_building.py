"""setup.py compiles what has changed, and only that. These tests give it a tiny package."""

import os
import re
import shutil
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
CLEAN = {name: value for name, value in os.environ.items() if not name.startswith("RINGLEADER_")}
SOURCES = {
    "pyproject.toml": """
        [project]
        name = "ringleader"
        version = "1"
        [tool.setuptools]
        package-dir = {"" = "python"}
    """,
    "csrc/numbers.h": "int one(void); int two(void);",
    "csrc/numbers.c": "int one(void) { return 1; } int two(void) { return 2; }",
    "pyx/csrc/__init__.pxd": "",
    "pyx/csrc/numbers.pxd": 'cdef extern from "numbers.h":\n    int number "one"()',
    "pyx/kernel.pyx": "from csrc.numbers cimport number\nNUMBER = number()",
    "python/ringleader/__init__.py": "",
    "python/ringleader/_native/__init__.py": "",
    "python/ringleader/include/ringleader.h": "",
    "python/ringleader/kernels.py": 'COMPILED = ["ringleader.core"]',
    "python/ringleader/core.py": "from ringleader._native.kernel import NUMBER",
}
COPIED = ("setup.py", "pyx/building.py", "python/ringleader/_internal/cgroup.py")

pytest.importorskip("Cython")
pytestmark = [pytest.mark.soak, pytest.mark.needs("cc")]


class Package:
    def __init__(self, folder: Path, cache: Path) -> None:
        self.folder, self.cache = folder, cache
        copies = {name: (ROOT / name).read_text("utf-8") for name in COPIED}
        for name, text in (SOURCES | copies).items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(f"{text}\n", encoding="utf-8")

    def edit(self, name: str, old: str, new: str) -> None:
        (self.folder / name).write_text(SOURCES[name].replace(old, new), encoding="utf-8")

    def python(self, *words: str, status: int = 0, **variables: str) -> str:
        env = CLEAN | {
            "PYTHONPATH": "python",
            "RINGLEADER_BUILD": "unoptimized",
            "RINGLEADER_CACHE": str(self.cache),
            "RINGLEADER_JOBS": "1",
            **variables,
        }
        command = [sys.executable, *words]
        done = subprocess.run(command, cwd=self.folder, env=env, capture_output=True)
        assert done.returncode == status, done.stderr.decode()
        return (done.stdout + done.stderr).decode()

    def build(self, status: int = 0, **variables: str) -> str:
        return self.python("setup.py", "build_ext", "--inplace", status=status, **variables)

    def number(self) -> int:
        return int(self.python("-c", "from ringleader import core; print(core.NUMBER)"))

    def object_times(self) -> dict[str, int]:
        return {path.stem: path.stat().st_mtime_ns for path in self.folder.rglob("*.o")}


@pytest.fixture(scope="module")
def cache(tmp_path_factory):
    package = Package(tmp_path_factory.mktemp("first"), tmp_path_factory.mktemp("cache"))
    package.build()
    return package.cache


@pytest.fixture
def package(tmp_path, cache):
    return Package(tmp_path / "package", shutil.copytree(cache, tmp_path / "cache"))


def test_the_cache_spares_cython_and_the_compiler(package):
    for path in package.cache.rglob("*.c"):
        path.write_bytes(path.read_bytes() + b"#error cached\n")
    package.build()
    assert package.number() == 1
    generated = package.folder.glob("build/**/*.c")
    assert {"kernel", "core"} <= {
        it.stem for it in generated if b"#error cached" in it.read_bytes()
    }


def test_the_kernels_stay_cached_when_python_changes(package):
    for path in package.cache.rglob("kernel.c"):
        path.write_bytes(path.read_bytes() + b"#error cached\n")
    package.edit("python/ringleader/core.py", "NUMBER", "NUMBER\nNUMBER += 1")
    package.build()
    assert package.number() == 2
    (generated,) = package.folder.glob("build/**/kernel.c")
    assert b"#error cached" in generated.read_bytes()


def test_the_cache_drops_only_its_own_unused_entries(package):
    (package.cache / "notes").mkdir()
    before = {*package.cache.iterdir()}
    for path in before:
        os.utime(path, (0, 0))
    package.edit("python/ringleader/core.py", "NUMBER", "NUMBER\nNUMBER += 1")
    package.build()
    after = {*package.cache.iterdir()}
    assert (len(before - after), len(after - before)) == (2, 2), "the core's C and its object"
    assert package.cache / "notes" in after


def test_the_whole_build_adds_to_the_kernels(package):
    package.build(RINGLEADER_PURE="cores", RINGLEADER_CACHE="")
    before = package.object_times()
    package.build(RINGLEADER_CACHE="")
    assert [stem for stem, _ in package.object_times().items() - before.items()] == ["core"]
    assert not (package.folder / "python/ringleader/pure.txt").exists()


def test_our_flags_stay_if_the_user_sets_some(package):
    package.edit("csrc/numbers.c", "return 1;", "\n#ifdef NDEBUG\nreturn 5;\n#endif\nreturn 1;")
    assert "-fwrapv" in package.build(CFLAGS="-pipe", RINGLEADER_CACHE="")
    assert package.number() == 5


def test_an_edit_compiles_only_what_depends_on_it(package):
    package.build()
    for name, old, new, compiled, number in [
        ("pyx/csrc/numbers.pxd", "one", "two", "kernel", 2),
        ("csrc/numbers.c", "2", "3", "numbers", 3),
        ("python/ringleader/core.py", "NUMBER", "NUMBER\nNUMBER += 1", "core", 4),
    ]:
        before = package.object_times()
        package.edit(name, old, new)
        package.build()
        assert package.number() == number
        assert [stem for stem, _ in package.object_times().items() - before.items()] == [compiled]


@pytest.mark.parametrize(
    ("name", "old"), [("csrc/numbers.c", "2"), ("pyx/kernel.pyx", "number()")], ids=["C", "Cython"]
)
def test_an_error_fails_the_build_and_is_not_cached(package, name, old):
    package.build()
    cached = sorted(package.cache.iterdir())
    package.edit(name, old, "misspelt")
    assert "misspelt" in package.build(status=1)
    assert sorted(package.cache.iterdir()) == cached


def test_all_environments_have_the_same_hypothesis() -> None:
    """conftest.py uses its internals."""
    files = ["pyproject.toml", ".ci/wheel"]
    texts = "".join((ROOT / name).read_text("utf-8") for name in files)
    assert set(re.findall(r"hypothesis[=.\d]*", texts)) == {f"hypothesis=={version('hypothesis')}"}
