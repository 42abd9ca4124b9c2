"""Every test runs in one tier, and the soak goes on where it has stopped."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from support.history import git
from support.soak import LONGEST
from support.tiers import CI, REAL, SEARCH, SOAK, UNKNOWN

TESTS = Path(__file__).parents[1]


def test_each_id_in_a_mark_names_a_case(pytestconfig):
    if "::" not in "".join(pytestconfig.args):
        assert pytestconfig.stash[UNKNOWN] == [], "Correct or delete these ids."


def test_the_longest_files_of_the_soak_exist():
    assert [path for path in LONGEST if not (TESTS.parent / path).exists()] == []


def runs_in_ci(path):
    """Return whether a file, or a file in a folder, certainly has a test outside the soak."""
    for file in (TESTS / path).rglob("test_*.py") if path.endswith("/") else [TESTS / path]:
        text = file.read_text("utf-8")
        if re.search(r"mark\.(ci|daily)\b", text):
            return True
        is_in_soak = re.search(r"pytestmark = \[?\s*pytest.mark.soak", text)
        if not is_in_soak and text.count("def test_") > text.count("@pytest.mark.soak\n"):
            return True
    return False


def test_each_promise_has_a_test_of_real_processes_in_every_run_of_ci():
    page = (TESTS / "README.md").read_text("utf-8")
    rows = page.partition("| promise | method | tests |")[2].partition("\n\n")[0].splitlines()[2:]
    assert rows
    for row in rows:
        paths = re.findall(r"`([\w/]+(?:\.py|/))`", row)
        assert any(path.startswith(REAL) for path in paths), row
        assert [path for path in paths if not runs_in_ci(path)] == []


# --- the plugins, in a project of their own -------------------------------------------------------

SOURCE = """
import os, pytest

pytestmark = pytest.mark.soak

@pytest.fixture(autouse=True)
def note(request):
    with open("ran", "a") as ran:
        print(request.node.name, file=ran)

@pytest.mark.ci
@pytest.mark.daily(every=3)
@pytest.mark.parametrize("case", range(5))
def test_large(case): pass

@pytest.mark.daily("a")
@pytest.mark.parametrize("case", ["a", "b c", "d"])
def test_grid(case):
    assert case != os.environ.get("FAILS")

def test_old():
    if os.environ.get("CRASHES") and open("ran").read().count("test_old") == 1:
        os._exit(1)

def test_not_allowed(): pytest.skip("needs root")
"""
XDIST = ("-p", "xdist", "-n", "1", "--dist", "loadfile", "--no-loadscope-reorder")
PIECE = ("-m", SOAK, "--progress", "build/soak.jsonl")


class Project:
    def __init__(self, folder: Path):
        self.folder, self.said = folder, ""
        (folder / "pytest.ini").write_text(
            "[pytest]\nmarkers =\n daily\n ci\n soak\n search\n", "utf-8"
        )
        (folder / "test_some.py").write_text(SOURCE, "utf-8")
        (folder / ".gitignore").write_text("ran\nbuild\n__pycache__\n", "utf-8")

    def run(self, *arguments, status=0, **env):
        """Run pytest, and return the names of the tests that have run."""
        (self.folder / "ran").write_bytes(b"")
        env = os.environ | env | {"PYTHONPATH": str(TESTS), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        command = [sys.executable, "-m", "pytest", "-p", "support.tiers", "-p", "support.soak"]
        done = subprocess.run([*command, *arguments], cwd=self.folder, env=env, capture_output=True)
        self.said = (done.stdout + done.stderr).decode()
        assert done.returncode == status, self.said
        names = (self.folder / "ran").read_text("utf-8").splitlines()
        return [name.removeprefix("test_") for name in names]

    def commit(self):
        subprocess.run(["git", "init", "--quiet", self.folder], check=True)
        git(self.folder, "add", ".")
        author = "-c", "user.name=a", "-c", "user.email=a@b"
        git(self.folder, *author, "commit", "--allow-empty", "--no-gpg-sign", "-m", "All")
        return git(self.folder, "rev-parse", "HEAD")[:8]


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


@pytest.mark.ci
def test_each_case_runs_in_one_tier_and_a_named_file_runs_whole(project):
    daily, in_ci, soak = project.run(), project.run("-m", CI), project.run("-m", SOAK)
    assert daily == ["large[1]", "large[4]", "grid[a]"]
    assert in_ci == ["large[0]", "large[2]", "large[3]"]
    assert soak == ["grid[b c]", "grid[d]", "old", "not_allowed"]
    assert sorted(project.run("test_some.py")) == sorted(daily + in_ci + soak)


TWINS = """
@pytest.mark.soak("paxos-2")
@pytest.mark.search("raft-3")
@pytest.mark.parametrize("size", [1, 2, 3])
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_twin(consensus, size): pass
"""


@pytest.mark.ci
def test_paxos_twins_of_real_processes_wait_for_a_search_unless_they_are_named(project):
    for folder in "cluster", "sim":
        (project.folder / folder).mkdir()
        (project.folder / f"{folder}/test_{folder}.py").write_text(SOURCE + TWINS, "utf-8")
    searched = project.run("-m", SEARCH, "cluster")
    assert searched == ["twin[raft-3]", "twin[paxos-1]", "twin[paxos-3]"]
    assert project.run("-m", SEARCH, "sim") == ["twin[raft-3]"]


@pytest.mark.ci
def test_the_soak_begins_with_its_longest_files(project):
    (project.folder / LONGEST[0]).parent.mkdir(parents=True)
    (project.folder / LONGEST[0]).parent.mkdir(parents=True, exist_ok=True)
    (project.folder / LONGEST[0]).write_text(SOURCE.replace("test_old", "test_long"), "utf-8")
    ran = project.run(*PIECE)
    assert ran.index("long") < ran.index("old")


@pytest.mark.ci
@pytest.mark.parametrize("workers", [(), XDIST], ids=["alone", "xdist"])
def test_pieces_of_the_soak_go_on_where_the_last_one_stopped(project, workers):
    assert project.run(*PIECE, *workers, "--minutes", "0") == ["grid[b c]"]
    assert "3 are left" in project.said
    assert project.run(*PIECE, *workers) == ["grid[d]", "old", "not_allowed"]
    assert "3 passed on" in project.said
    assert "test_not_allowed was skipped: needs root" in project.said
    assert project.run(*PIECE, *workers) == ["not_allowed"]
    assert project.run(*PIECE, *workers, "test_some.py::test_old") == ["old"]


@pytest.mark.ci
@pytest.mark.needs("git")
def test_only_a_pass_on_another_commit_clears_a_failure(project):
    first = project.commit()
    project.run(*PIECE, status=1, FAILS="d")
    project.run(*PIECE, "-k", "allowed", status=1)
    assert f"test_grid[d] has failed on {first}." in project.said
    project.run(*PIECE, status=1)
    assert f"test_grid[d] needed a second attempt on {first}." in project.said
    second = project.commit()
    assert project.run(*PIECE) == ["grid[d]", "not_allowed"]
    assert f"2 passed on {first}.\n" in project.said
    assert f"1 passed on {second}.\n" in project.said


@pytest.mark.ci
@pytest.mark.parametrize("workers", [(), XDIST], ids=["alone", "xdist"])
def test_the_reason_of_a_failure_is_shown_before_the_next_test_ends(project, workers):
    project.run(*PIECE, *workers, "-v", status=1, FAILS="d")
    assert project.said.index("assert 'd' != 'd'") < project.said.index("SKIPPED")


@pytest.mark.ci
def test_a_crashed_worker_is_a_failure(project):
    project.run(*PIECE, *XDIST, "--max-worker-restart=0", status=1, CRASHES="1")
    assert "test_some.py::test_old has failed" in project.said


@pytest.mark.ci
def test_the_replacement_of_a_crashed_worker_goes_on(project):
    assert "not_allowed" in project.run(*PIECE, *XDIST, status=1, CRASHES="1")
