"""Every injected bug still applies to the source, and the harness injects what it is given."""

import importlib
import json
import re
import sys
from pathlib import Path

import pytest
from support.injection import changed_sources, changes_in, file_of, load, patched
from support.mutants import Mutant, Outcome, Table, by_name
from support.rare_events import reach, search

from ringleader.placement import ring
from ringleader.sim import cluster, runner, world
from ringleader.storage import wal

TESTS = Path(__file__).parents[1]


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
_MARK = ("\nfrom collections.abc ", "\nIS_CHANGED = True\nfrom collections.abc ")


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
def test_a_seed_that_misses_its_bug_starts_a_search(tmp_path: Path, seeds: dict[str, int]) -> None:
    table, ran = _table(tmp_path, seeds, {1}, set())
    assert table.check("a bug") == ""
    assert ran == [*seeds.values(), 1, 2, 2]  # the last run is that without the bug
    assert table.seeds() == seeds
    table.save(table.search("a bug"))
    assert table.seeds() == {"a bug": 2}


def test_the_search_for_a_rare_event_is_bounded() -> None:
    ran = []
    assert search("a tie", lambda it: ran.append(it) or it == 2, range(5))
    assert ran == [0, 1, 2]
    with pytest.raises(pytest.fail.Exception, match="None of the seeds"):
        search("a tie", lambda it: it == 9, range(5))


def test_further_runs_are_made_only_until_all_events_have_happened() -> None:
    runs = (runner.run(runner.Settings(seed, duration_us=1000)) for seed in range(3))
    total = runner.Total()
    total.coverage["a tie"] = 1
    reach(["a tie"], runs, total)
    assert total.runs == 0
    with pytest.raises(pytest.fail.Exception, match=r"None of 3 runs shows \['a miracle'\]"):
        reach(["a tie", "a miracle"], runs, total)
