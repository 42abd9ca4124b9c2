"""Every injected bug still applies to the source, and the harness injects what it is given."""

from __future__ import annotations

import importlib
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
from support import recorded_seeds, stale_seeds
from support.history import git
from support.injection import changed_sources, changes_in, file_of, load, patched
from support.mutants import Mutant, Outcome, Table, by_name
from support.recorded_seeds import with_recorded_seed

from ringleader.placement import ring
from ringleader.sim import cluster, runner, world
from ringleader.storage import wal

TESTS = Path(__file__).parent


def test_every_text_occurs_exactly_once() -> None:
    """This runs no simulation, so run it after each edit or move of the source."""
    tables = {
        path for path in TESTS.rglob("*.py") if re.search(r"\nMUTANTS\b", path.read_text("utf-8"))
    }
    assert tables >= set(TESTS.rglob("?*_mutants.py")) - set(TESTS.rglob("test_*.py"))
    problems, count = [], 0
    for path in sorted(path.relative_to(TESTS) for path in tables):
        mutants = importlib.import_module(".".join(path.with_suffix("").parts)).MUTANTS
        assert len(by_name(mutants)) == len(mutants), f"Two mutants in {path} have the same name."
        count += len(mutants)
        for name, mutant in by_name(mutants).items():
            try:
                changed_sources(mutant.baseline + mutant.changes)
            except AssertionError as error:
                problems.append(f"tests/{path}: {name}: {error}")
    assert not problems, "\n".join(problems)
    assert count >= 200, "A table was not found."


def _sum(first: int, second: int) -> int:
    return first + second


def test_a_function_is_patched_and_restored() -> None:
    with patched(changes_in(_sum, ("first + second", "first - second"))):
        assert _sum(3, 2) == 1
    assert _sum(3, 2) == 5


@pytest.mark.parametrize(("old", "said"), [("no such text", "^0 times"), ("self", r"^\d\d+ times")])
def test_a_text_must_occur_once(old: str, said: str) -> None:
    with pytest.raises(AssertionError, match=said):
        changed_sources(changes_in(file_of(wal), (old, "")))


#: This change gives a module the attribute `IS_CHANGED`.
_MARK = ("import annotations\n", "import annotations\nIS_CHANGED = True\n")


def test_only_a_changed_module_and_its_importers_are_copied() -> None:
    before = dict(sys.modules)
    copy = load(runner, changes_in(file_of(cluster), _MARK))
    assert copy.Cluster.run.__globals__["IS_CHANGED"]
    assert copy.Cluster.run.__globals__["World"] is world.World
    assert not hasattr(cluster, "IS_CHANGED")
    assert all(sys.modules[name] is module for name, module in before.items())
    assert sys.modules[cluster.__package__].cluster is cluster


def test_a_change_that_would_not_run_is_refused() -> None:
    with pytest.raises(AssertionError, match="does not import"):
        load(wal, changes_in(file_of(ring), _MARK))


def _table(folder: Path, seeds: dict[str, int], with_bug: set[int], without: set[int]):
    """Return a table whose bug shows only with seed 2, and the list of the seeds that it runs."""
    ran = []

    def run(changes: object, setting: object, seed: int) -> Outcome:
        ran.append(seed)
        return Outcome(seed, frozenset(with_bug if changes and seed == 2 else without))

    (folder / "bugs.json").write_text(json.dumps(seeds), encoding="utf-8")
    mutant = Mutant(changes_in(_sum, ("+", "-")), frozenset({1}))
    return Table({"a bug": mutant}, run, 3, str(folder / "bugs.py"), runs_control=True), ran


@pytest.mark.parametrize(
    ("with_bug", "without", "said"),
    [({1}, set(), "^$"), ({2}, set(), "NOT CAUGHT"), ({1}, {2}, "WITHOUT THE BUG")],
)
def test_only_the_right_invariant_catches_a_bug(
    tmp_path: Path, with_bug: set[int], without: set[int], said: str
) -> None:
    table, _ = _table(tmp_path, {"a bug": 2}, with_bug, without)
    assert re.search(said, table.check("a bug"))


@pytest.mark.parametrize("seeds", [{"a bug": 3}, {}], ids=["outdated", "missing"])
def test_a_seed_that_misses_its_bug_starts_no_search(tmp_path: Path, seeds: dict[str, int]) -> None:
    table, ran = _table(tmp_path, seeds, {1}, set())
    assert table.check("a bug").endswith("bugs.py --search 'a bug'")
    assert ran == [*seeds.values()]
    table.save(table.search("a bug"))
    assert table.seeds() == {"a bug": 2}
    assert table.check("a bug") == ""


@pytest.mark.needs("git")
@pytest.mark.parametrize(("seeds", "is_told"), [([3, 3], False), ([1, 3], True)])
def test_a_seed_that_goes_stale_twice_asks_for_a_script(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seeds: list[int], is_told: bool
) -> None:
    monkeypatch.setattr(stale_seeds, "ROOT", tmp_path)
    subprocess.run(["git", "init", "--quiet", tmp_path], check=True)
    author = "-c", "user.name=a", "-c", "user.email=a@b"
    for number, seed in enumerate(seeds):
        table, _ = _table(tmp_path, {"a bug": seed, "another": number}, {1}, set())
        git(tmp_path, "add", ".")
        git(tmp_path, *author, "commit", "--no-gpg-sign", "-m", "Seeds")
    assert ("script its faults" in table.check("a bug")) == is_told


def test_a_rare_event_is_searched_for_only_on_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recorded_seeds, "RECORD", tmp_path / "seeds.json")
    recorded_seeds.RECORD.write_text("{}", encoding="utf-8")
    ran = []

    def find(wanted: int, *, records: bool) -> object:
        monkeypatch.setenv("RINGLEADER_RECORD", str(int(records)))
        ran.clear()
        return with_recorded_seed("a tie", lambda it: ran.append(it) or it == wanted, range(5))

    assert find(2, records=True)
    assert find(2, records=False)
    assert ran == [2]
    with pytest.raises(pytest.fail.Exception, match=r"RINGLEADER_RECORD=1 make test .*on_request"):
        find(3, records=False)
    assert ran == [2]
    with pytest.raises(pytest.fail.Exception, match="None of the seeds"):
        find(9, records=True)
