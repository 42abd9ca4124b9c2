"""Every test runs somewhere, and the soak goes on where it has stopped."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from support.history import git
from support.schedule import CI, DAILY, SOAK, TESTS, Schedule, function_of
from support.scheduler import UNKNOWN
from support.soak_record import NATIVE_CODE, NATIVE_TESTS, Code, SoakRecord

SCHEDULE = Schedule()
#: The folders whose tests start nodes or members as real processes.
REAL = ("cluster/", "frameworks/", "replicated/")


def test_each_line_names_a_test(pytestconfig):
    assert pytestconfig.stash[UNKNOWN] == [], "Correct or delete these lines of schedule.txt."


def test_a_release_has_passed_the_whole_soak():
    changelog = (TESTS.parent / "CHANGELOG.md").read_text("utf-8")
    if re.search(r"^## (\S+)", changelog, re.MULTILINE)[1] != "Unreleased":
        record = SoakRecord(SCHEDULE)
        assert record.unmended() == [], "Mend these failures, and mark them in soak.txt."
        assert record.due(Code.of(TESTS.parent)) == [], "Run `make soak ARGS=--due`."


def test_the_gate_names_tests_and_sources_that_exist():
    assert {*NATIVE_TESTS} <= {function_of(name) for name in SoakRecord(SCHEDULE).names}
    assert [it for it in NATIVE_CODE if not any(TESTS.parent.glob(it))] == []


def tiers_below(path):
    """Return the tiers that the tests of a file or folder certainly have."""
    tiers = {line.tier for name, line in SCHEDULE.items() if name.startswith(path)}
    listed = {function_of(name) for name in SCHEDULE}
    for file in (TESTS / path).rglob("test_*.py") if path.endswith("/") else [TESTS / path]:
        names = re.findall(r"^def (test_\w+)", file.read_text("utf-8"), re.MULTILINE)
        if {f"{file.relative_to(TESTS).as_posix()}::{name}" for name in names} - listed:
            tiers.add(DAILY)
    return tiers


def test_each_promise_has_a_test_of_real_processes_in_every_run_of_ci():
    page = (TESTS.parent / "docs/reference/guarantees.md").read_text("utf-8")
    rows = page.partition("| promise | method | tests |")[2].partition("\n\n")[0].splitlines()[2:]
    assert rows
    for row in rows:
        paths = re.findall(r"`([\w/]+(?:\.py|/))`", row)
        assert any(path.startswith(REAL) for path in paths), row
        assert [path for path in paths if not tiers_below(path) & {DAILY, CI}] == []


def test_make_test_runs_each_scenario():
    scenarios = {name.split("/")[2] for name in SCHEDULE if name.startswith("sim/scenarios/")}
    daily = {name for name, line in SCHEDULE.items() if line.tier == DAILY}
    assert scenarios == {name.split("/")[2] for name in daily if name.startswith("sim/scenarios/")}


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("ci test_a.py::test_a", "write TIER SECONDS TEST"),
        ("ci soon test_a.py::test_a", "write TIER SECONDS TEST"),
        ("ci 1 - test_a.py::test_a", "write TIER SECONDS TEST"),
        ("weekly 1 test_a.py::test_a", "not one of daily, ci, soak"),
        ("ci 1 test_a.py::test_a\nsoak 1 test_a.py::test_a", "two lines"),
    ],
)
def test_a_bad_line_is_named(tmp_path, text, said):
    (tmp_path / "schedule.txt").write_text(f"# a comment\n{text}\n", encoding="utf-8")
    with pytest.raises(ValueError, match=rf"schedule.txt:[23]: .*{said}"):
        Schedule(tmp_path / "schedule.txt")


# --- the plugin, in a project of its own ----------------------------------------------------------

SOURCE = """
import os, subprocess, sys, pytest

@pytest.fixture(autouse=True)
def note(request):
    with open("ran", "a") as ran:
        print(request.node.name, file=ran)

def spend():
    subprocess.run([sys.executable, "-c", "import time\\nwhile time.process_time() < 0.7: pass"])

@pytest.fixture(scope="module")
def shared():
    spend()

def test_new(): pass
def test_with_a_costly_fixture(shared): pass
def test_costly(): spend()
def test_in_ci(): pass

@pytest.mark.parametrize("case", ["a", "b c", "d"])
def test_grid(case):
    assert case != os.environ.get("FAILS")
    if case == os.environ.get("SKIPS"):
        pytest.skip("needs Java")

def test_old():
    if os.environ.get("CRASHES"):
        os._exit(1)

def test_not_allowed(): pytest.skip("needs root")
"""
LINES = """
ci    1.0 test_some.py::test_in_ci
soak  1.0 test_some.py::test_grid
daily 1.0 test_some.py::test_grid[a]
soak  1.0 test_some.py::test_old
soak  1.0 test_some.py::test_not_allowed
"""
RESULTS = """
passed 2020-02-02T00:00 - 0.1.0 - test_some.py::test_grid
passed 2020-01-01T00:00 - 0.1.0 - test_some.py::test_old
passed 2020-03-03T00:00 - 0.1.0 - test_some.py::test_not_allowed
"""
XDIST = ("-p", "xdist", "-n", "1", "--dist", "loadfile", "--no-loadscope-reorder")


class Project:
    def __init__(self, folder: Path):
        self.folder = folder
        settings = "[pytest]\nschedule = schedule.txt\nmarkers =\n daily\n ci\n soak\n"
        self.append("pytest.ini", settings)
        self.append("test_some.py", SOURCE)
        self.append("schedule.txt", LINES)
        self.append("soak.txt", RESULTS)

    def append(self, name, text):
        (self.folder / name).parent.mkdir(exist_ok=True)
        with (self.folder / name).open("a", encoding="utf-8") as file:
            file.write(text)

    def run(self, *arguments, status=0, **env):
        """Run pytest, and return the names of the tests that have run."""
        (self.folder / "ran").write_bytes(b"")
        env |= {"PYTHONPATH": str(TESTS), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        command = [sys.executable, "-m", "pytest", "-p", "support.scheduler", *arguments]
        done = subprocess.run(command, cwd=self.folder, env=os.environ | env, capture_output=True)
        assert done.returncode == status, (done.stdout + done.stderr).decode()
        names = (self.folder / "ran").read_text("utf-8").splitlines()
        return [name.removeprefix("test_") for name in names]

    @property
    def schedule(self):
        return Schedule(self.folder / "schedule.txt")

    @property
    def record(self):
        return SoakRecord(self.schedule)

    @property
    def due(self):
        names = self.record.due(Code.of(self.folder))
        return [name.partition("::test_")[2] for name in sorted(names)]


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def test_each_case_runs_in_one_tier_and_a_named_file_runs_whole(project):
    daily, in_ci, soak = project.run(), project.run("-m", CI), project.run("-m", SOAK)
    assert daily == ["new", "with_a_costly_fixture", "costly", "grid[a]"]
    assert in_ci == ["in_ci"]
    assert soak == ["old", "grid[b c]", "grid[d]", "not_allowed"]
    assert sorted(project.run("test_some.py")) == sorted(daily + in_ci + soak)
    assert project.schedule.path.read_text("utf-8") == LINES


@pytest.mark.parametrize("workers", [(), XDIST], ids=["alone", "xdist"])
def test_pieces_of_the_soak_go_on_where_the_last_one_stopped(project, workers):
    piece = ("-m", SOAK, "--record", "--minutes", "0", *workers)
    assert project.run(*piece) == ["old"]
    assert project.run(*piece, status=1, FAILS="b c") == ["grid[b c]", "grid[d]"]
    assert project.due == ["grid", "not_allowed"]
    assert project.run(*piece) == ["grid[b c]", "grid[d]"]
    # A test that is skipped has not passed, and does not hold up the others.
    assert project.run(*piece)[:2] in (["not_allowed", "old"], ["not_allowed", "grid[b c]"])
    assert project.due == ["not_allowed"]


def test_the_soak_orders_lines_and_not_files(project):
    project.append("test_more.py", SOURCE)
    project.append("schedule.txt", "soak 1.0 test_more.py::test_new\n")
    project.append("soak.txt", "passed 2020-01-15T00:00 - 0.1.0 - test_more.py::test_new\n")
    assert project.run("-m", SOAK, *XDIST)[:3] == ["old", "new", "grid[b c]"]


def test_a_line_counts_only_if_all_its_cases_have_run(project):
    project.run("-m", SOAK, "--record", "-k", "grid", SKIPS="d")
    assert project.run("-m", SOAK, "--record", "-k", "old or b") == ["old", "grid[b c]"]
    project.run("--record", "test_some.py::test_grid[d]", status=pytest.ExitCode.USAGE_ERROR)
    assert project.due == ["grid", "not_allowed"]


def test_a_second_attempt_does_not_clear_a_failure(project):
    grid, name = ("-m", SOAK, "--record", "-k", "grid"), "test_some.py::test_grid"
    project.run(*grid)
    project.run(*grid, status=1, FAILS="d")
    assert "grid" in project.due
    project.run(*grid)
    assert "grid" not in project.due
    assert project.record.unmended() == [name]
    path = project.record.path
    path.write_text(path.read_text("utf-8").replace("\nfailed", "\nmended"), encoding="utf-8")
    project.record.save()
    assert project.record.unmended() == []
    assert [it.outcome for it in project.record.results[name]] == ["mended", "passed"]


def test_a_crashed_worker_is_a_failure(project):
    project.run("-m", SOAK, "--record", *XDIST, "--max-worker-restart=0", status=1, CRASHES="1")
    assert project.record.unmended() == ["test_some.py::test_old"]


def test_a_failure_outlasts_its_test_and_a_misspelt_outcome_is_named(project):
    project.append("soak.txt", "failed 2020-01-01T00:00 - 0.1.0 - test_some.py::test_renamed\n")
    project.record.save()
    assert project.record.unmended() == ["test_some.py::test_renamed"]
    project.append("soak.txt", "fixed 2020-01-01T00:00 - 0.1.0 - test_some.py::test_old\n")
    with pytest.raises(ValueError, match=r"soak.txt:\d+: write passed\|failed\|mended"):
        SoakRecord(project.schedule)


def test_a_change_of_native_code_makes_only_its_checks_due(project):
    project.append("test_other_environments.py", f"{SOURCE}\ndef test_other_platforms(): pass")
    project.append("schedule.txt", "soak 1.0 test_other_environments.py::test_other_platforms\n")
    project.append("csrc/ring.c", "int one;")
    assert project.run("-m", SOAK, "--record")[0] == "other_platforms"
    project.append("python/node.py", "mended = True")
    assert project.due == ["not_allowed"]
    project.append("csrc/ring.c", "int two;")
    assert project.run("-m", SOAK, "--record", "--due") == ["not_allowed", "other_platforms"]
    assert project.due == ["not_allowed"]


@pytest.mark.needs("git")
def test_a_result_names_its_commit_and_uncommitted_changes(project):
    root = project.folder
    without_git = Code.of(root)
    assert without_git.commit == "-"
    subprocess.run(["git", "init", "--quiet", root], check=True)
    git(root, "add", ".")
    git(root, "-c", "user.name=a", "-c", "user.email=a@b", "commit", "--no-gpg-sign", "-m", "All")
    commit = git(root, "rev-parse", "HEAD")[:8]
    project.append("soak.txt", "# The results of an earlier piece change no code.\n")
    assert Code.of(root) == without_git._replace(commit=commit)
    project.append("test_some.py", "# an edit\n")
    project.run("-m", SOAK, "--record", "-k", "old")
    assert project.record.results["test_some.py::test_old"][-1].code.commit == f"{commit}+"


def test_a_costly_case_moves_to_ci(project):
    before = {name: line.tier for name, line in project.schedule.items()}
    project.run("--record")
    after = {name: line.tier for name, line in project.schedule.items()}
    assert after == before | {"test_some.py::test_costly": CI}
    assert project.schedule["test_some.py::test_costly"].cpu_s >= 0.6
