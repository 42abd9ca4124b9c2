"""What `make demo` and `make test` rely on: the check of the machine, and repeatable tests."""

import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.ports import free_ports
from support.scale import SOAK

from ringleader.kernels import COMPILED

ROOT = Path(__file__).parents[2]


@pytest.mark.ci("test-CC=no-compiler-apt-get install gcc")
@pytest.mark.needs("make")
@pytest.mark.parametrize(
    ("setting", "advice"),
    [("CC=no-compiler", "apt-get install gcc"), ("PYTHON=no-python", "Python 3.14 or newer")],
)
@pytest.mark.parametrize("target", ["demo", "test"])
def test_make_says_in_one_line_what_to_install(target, setting, advice, tmp_path):
    name, _, value = setting.partition("=")
    environment = {"PATH": os.environ["PATH"], "PYTHON": sys.executable, name: value}
    command = ["make", target, f"VENV={tmp_path / 'venv'}"]
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, encoding="utf-8")
    assert done.returncode == 2
    (line,) = (done.stdout + done.stderr).splitlines()
    assert advice in line
    assert not (tmp_path / "venv").exists()


def test_two_processes_never_get_the_same_ports():
    code = "from support import ports\n"
    code += "print(*(ports.free_ports(1)[0] for _ in range(ports.RANGE_PORTS)))"
    own = free_ports(20)
    other = subprocess.check_output([sys.executable, "-c", code], cwd=ROOT / "tests")
    assert own == list(range(own[0], own[0] + 20))
    assert not set(own) & set(map(int, other.split()))


@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no statvfs")
def test_neither_a_test_nor_its_programs_see_how_full_the_disk_is(tmp_path):
    code = "import shutil; print(*shutil.disk_usage('.'))"
    said = subprocess.check_output([sys.executable, "-c", code], cwd=tmp_path)
    for total, used, free in (shutil.disk_usage(tmp_path), map(int, said.split())):
        assert (used, free) == (0, total)


@pytest.mark.ci
@pytest.mark.skipif(bool(SOAK), reason="A search tries random examples: make test")
def test_examples_do_not_depend_on_what_was_imported(tmp_path, monkeypatch):
    tried = []

    @settings(max_examples=200)
    @given(st.binary())
    def record(example):
        tried[-1].append(example)

    source = f"CONSTANTS = {[b'constant %d' % number for number in range(500)]}"
    (tmp_path / "many_constants.py").write_text(source, encoding="utf-8")
    monkeypatch.syspath_prepend(tmp_path)
    for module in ("sys", "many_constants"):
        __import__(module)
        tried.append([])
        record()
    assert tried[0] == tried[1]


def test_the_formatter_keeps_to_cythons_syntax_in_every_compiled_module():
    """For Python 3.14 it writes `except A, B:`, which Cython compiles as `except A as B:`."""
    ruff = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["ruff"]
    older = set()
    for pattern in ruff["per-file-target-version"]:
        folder, _, names = pattern.removesuffix(".py").rpartition("/")
        package = folder.removeprefix("python/").replace("/", ".")
        older |= {f"{package}.{name}" for name in names.strip("{}").split(",")}
    assert set(COMPILED) - older == set()
