"""How setup.py treats the machine, and what an installation remembers. Nothing is compiled here."""

import os
import runpy
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

pytestmark = pytest.mark.ci

ROOT = Path(__file__).parents[2]
CLEAN = {name: value for name, value in os.environ.items() if not name.startswith("RINGLEADER_")}
PROGRAM = """
from ringleader import HashRing, kernels
print(HashRing(["a", "b", "c"])["user:1"], kernels.PURE, flush=True)
from ringleader.consensus.raft import core
print(core.__file__.rpartition(".")[2])
"""

pytest.importorskip("Cython")


def python(*words, cwd, **variables):
    return subprocess.run(
        [sys.executable, *words],
        cwd=cwd,
        env=CLEAN | variables,
        capture_output=True,
        encoding="utf-8",
    )


@pytest.fixture
def clone(tmp_path):
    for name in ("python", "csrc", "pyx"):
        ignored = shutil.ignore_patterns("*.so", "__pycache__", "pure.txt", "*.egg-info")
        shutil.copytree(ROOT / name, tmp_path / name, ignore=ignored)
    for name in ("setup.py", "pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, tmp_path)
    return tmp_path


def test_without_a_compiler_the_build_stops_before_any_work(clone):
    done = python("setup.py", "bdist_wheel", cwd=clone, CC="no-compiler")
    assert done.returncode == 1
    assert len((done.stdout + done.stderr).splitlines()) < 20
    for advice in ("no-compiler", "apt-get install gcc", "RINGLEADER_PURE=1"):
        assert advice in done.stderr
    assert not (clone / "build").exists()


def test_a_pure_wheel_needs_no_variable(clone):
    settings = {"RINGLEADER_PURE": "1", "CC": "no-compiler"}
    done = python("setup.py", "bdist_wheel", cwd=clone, **settings)
    assert done.returncode == 0, done.stderr
    (wheel,) = clone.glob("dist/*-py3-none-any.whl")
    assert python("-c", PROGRAM, cwd=clone, PYTHONPATH=str(wheel)).stdout == "a True\npy\n"
    done = python("-c", PROGRAM, cwd=clone, PYTHONPATH=str(wheel), RINGLEADER_PURE="0")
    assert "installed with RINGLEADER_PURE=1, but runs with RINGLEADER_PURE=0" in done.stderr
    assert not (clone / "python/ringleader/pure.txt").exists()


@pytest.mark.parametrize(
    ("settings", "output"),
    [({"RINGLEADER_PURE": "1"}, "a True\npy\n"), ({"RINGLEADER_BUILD": "skip"}, "")],
    ids=["pure", "as make does"],
)
def test_an_editable_install_without_kernels_is_pure_only_if_asked(clone, settings, output):
    done = python("setup.py", "editable_wheel", cwd=clone, CC="no-compiler", **settings)
    assert done.returncode == 0, done.stderr
    done = python("-c", PROGRAM, cwd=clone, PYTHONPATH=str(clone / "python"))
    assert done.stdout == output
    assert output or "compiled kernels cannot be imported" in done.stderr


def test_the_kernels_alone_run_only_if_they_were_installed_so(clone):
    kernels = list(ROOT.glob("python/ringleader/_native/*.so"))
    if not kernels:
        pytest.skip("This needs compiled kernels: make build")
    for path in kernels:
        shutil.copy(path, clone / "python/ringleader/_native")
    done = python("-c", PROGRAM, cwd=clone / "python")
    assert (done.stdout, "is not compiled" in done.stderr) == ("a False\n", True)
    (clone / "python/ringleader/pure.txt").write_text("cores", "ascii")
    assert python("-c", PROGRAM, cwd=clone / "python").stdout == "a False\npy\n"
    assert python("-c", PROGRAM, cwd=clone / "python", RINGLEADER_PURE="1").stdout == "a True\npy\n"


def test_a_slower_build_says_how_to_get_the_faster_one(clone):
    def advice(**variables):
        program = "from ringleader import kernels; print(kernels.speed_advice())"
        return python("-W", "ignore", "-c", program, cwd=clone / "python", **variables).stdout

    assert advice() == "None\n"
    assert "so unset RINGLEADER_PURE" in advice(RINGLEADER_PURE="cores")
    (clone / "python/ringleader/pure.txt").write_text("cores", "ascii")
    assert "so run `make build`" in advice()
    (clone / "setup.py").unlink()
    assert "so reinstall ringleader without RINGLEADER_PURE" in advice()


@pytest.mark.daily
def test_uv_builds_again_if_any_input_has_changed():
    keys = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["uv"]["cache-keys"]
    watched = set()
    for pattern in (key["file"] for key in keys if "file" in key):
        stem, _, suffixes = pattern.removesuffix("}").partition("{")
        watched.update(*(ROOT.glob(stem + suffix) for suffix in suffixes.split(",")))
    made = {".c", ".so", ".pyd", ".pyc", ".md", ".svg", ".txt", ".typed"}  # or docs
    others = [*ROOT.glob("pyx/**/*.*"), *ROOT.glob("python/ringleader/**/*.*")]
    others = [it for it in others if it.suffix not in made and "__pycache__" not in it.parts]
    assert {*ROOT.glob("csrc/*"), *others} - watched == set()
    assert {key.get("env") for key in keys} >= {"RINGLEADER_BUILD", "RINGLEADER_PURE"}


@pytest.mark.daily
@pytest.mark.parametrize(
    ("cpus", "limit_gib", "asked", "jobs"),
    [
        (64, None, "", 30),
        (64, 1, "", 2),
        (64, 0.25, "", 1),
        (3, 4, "", 3),
        (2, 1, "7", 7),
        (2, 1, "0", None),
    ],
)
def test_the_compilers_fit_the_machine(cpus, limit_gib, asked, jobs, monkeypatch):
    run_path, options = runpy.run_path, {}

    def machine_of_8_gib(path):
        cgroup = run_path(path)
        limits = cgroup["CgroupLimits"](limit_gib and int(limit_gib * 2**30))
        return cgroup | {
            "read_limits": lambda: limits,
            "machine_memory_bytes": lambda: 2**33,
            "usable_cpus": lambda: cpus,
        }

    monkeypatch.chdir(ROOT)
    monkeypatch.setenv("RINGLEADER_JOBS", asked)
    monkeypatch.setattr(sys, "argv", ["setup.py", "egg_info"])
    monkeypatch.setattr(runpy, "run_path", machine_of_8_gib)
    monkeypatch.setattr("setuptools.setup", lambda **given: options.update(given["options"]))
    if jobs is None:
        with pytest.raises(SystemExit, match="RINGLEADER_JOBS='0' is not a whole number"):
            run_path("setup.py")
    else:
        run_path("setup.py")
        assert options["build_ext"]["parallel"] == jobs
