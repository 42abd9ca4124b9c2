"""Mutants are known bugs that tests inject one by one, to prove that a simulator catches them.

Any file under tests/ may have a table called `MUTANTS`. tests/repository/test_injected_bugs.py
finds them all, and checks that their texts still occur in the source. A file that also has a
`TABLE` is a program:

    PYTHONPATH=tests python FILE [NAME ...]             run each mutant with its recorded seed
    PYTHONPATH=tests python FILE --search [NAME ...]    replace each seed that misses its mutant

The seeds are recorded in a JSON file beside that file. If a seed no longer catches its mutant, the
soak tries others, from 1 on, and fails only if none does. `--search` saves later soaks that time.
"""

import argparse
import json
import multiprocessing
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from types import FunctionType
from typing import Any, NamedTuple

from support.injection import Changes


@dataclass(frozen=True)
class Mutant:
    """One known bug."""

    changes: Changes
    #: The invariants or rules that the bug is about. No other failure counts as catching it.
    caught_by: frozenset[int | str] = frozenset()
    #: The conditions of a run, which only the table's `run` function interprets.
    setting: Any = None
    #: Changes that are no bug. The run without the bug has them too.
    baseline: Changes = ()
    #: The number of seeds that a search may try, if not that of the table.
    budget: int | None = None
    #: The name, if the table is a sequence and not a dictionary.
    name: str = ""
    #: What the changed code does.
    bug: str = ""
    #: The paper or issue tracker that describes the bug.
    seen: str = ""


class Story(NamedTuple):
    """The setting of a mutant from `in_function`."""

    rules: tuple[str, ...]
    faults: str
    #: Runs in place of the usual scenario.
    story: Any


def in_function(
    found_by: str,
    function: FunctionType,
    old: str,
    new: str,
    faults: str = "all",
    story: Any = None,
) -> Mutant:
    """Return a mutant of one function. Spaces separate the rules or invariants in `found_by`."""
    rules = tuple(found_by.split())
    return Mutant(((function, old, new),), frozenset(rules), Story(rules, faults, story))


def by_name(mutants: Mapping[str, Mutant] | Iterable[Mutant]) -> dict[str, Mutant]:
    return dict(mutants) if isinstance(mutants, Mapping) else {it.name: it for it in mutants}


@dataclass(frozen=True)
class Outcome:
    """The result of one run."""

    seed: int
    #: The invariants or rules that the run broke.
    violated: frozenset[int | str] = frozenset()
    text: str = ""
    messages: int = 0


@dataclass(frozen=True)
class Search:
    """The runs of one mutant, up to the first that caught it."""

    name: str
    caught: Outcome | None
    missed: tuple[Outcome, ...]

    def __str__(self) -> str:
        if self.caught is None:
            lines = [f"{self.name}: NOT CAUGHT in {len(self.missed)} seeds"]
        else:
            lines = [f"{self.name}: seed {self.caught.seed}: {_first_line(self.caught)}"]
        others = [it for it in self.missed if it.violated][:3]
        lines += [f"    seed {it.seed} fails in another way: {_first_line(it)}" for it in others]
        return "\n".join(lines)


def _first_line(outcome: Outcome) -> str:
    return outcome.text.partition("\n")[0][:200]


@dataclass(frozen=True)
class Table:
    """Mutants, and the simulator that must catch them."""

    mutants: Mapping[str, Mutant]
    #: Runs the simulator with changes, a setting and a seed.
    run: Callable[[Changes, Any, int], Outcome]
    #: The number of seeds that a search may try.
    budget: int
    #: The file that defines the table. Its seeds are in the JSON file of the same name.
    file: str
    #: Makes an entry of that file, which is a seed or a dictionary with the key "seed".
    entry: Callable[[Search], Any] = lambda search: search.caught.seed
    #: Whether a seed that catches a mutant is run again without the bug, and must then pass.
    runs_control: bool = False
    _controls: dict[tuple[Any, int], Outcome] = field(default_factory=dict, init=False)

    @property
    def record(self) -> Path:
        return Path(self.file).with_suffix(".json")

    def entries(self) -> dict[str, Any]:
        return json.loads(self.record.read_text("utf-8"))

    def seeds(self) -> dict[str, int]:
        """Return the recorded seed of each mutant that has one."""
        entries = self.entries().items()
        return {name: it["seed"] if isinstance(it, dict) else it for name, it in entries}

    def _try(self, name: str, seeds: Iterable[int]) -> Search:
        mutant, missed = self.mutants[name], []
        for seed in seeds:
            outcome = self.run(mutant.baseline + mutant.changes, mutant.setting, seed)
            if outcome.violated & mutant.caught_by:
                return Search(name, outcome, tuple(missed))
            missed.append(outcome)
        return Search(name, None, tuple(missed))

    def problem(self, search: Search) -> str:
        """Return why a search does not prove that the bug is caught, or "" if it does."""
        if search.caught is None:
            return str(search)
        if not self.runs_control:
            return ""
        mutant, seed = self.mutants[search.name], search.caught.seed
        if (mutant.setting, seed) not in self._controls:
            self._controls[mutant.setting, seed] = self.run(mutant.baseline, mutant.setting, seed)
        control = self._controls[mutant.setting, seed]
        if control.violated:
            return f"{search.name}: seed {seed} also FAILS WITHOUT THE BUG: {control.text}"
        return ""

    def replay(self, name: str) -> Search:
        """Run a mutant with its recorded seed, if it has one."""
        seed = self.seeds().get(name)
        return self._try(name, [] if seed is None else [seed])

    def search(self, name: str) -> Search:
        """Try the seeds from 1 on, until one catches the mutant."""
        return self._try(name, range(1, (self.mutants[name].budget or self.budget) + 1))

    def check(self, name: str) -> str:
        """Run a mutant with its recorded seed, and with others if that misses it. Return the
        problem, or "" if there is none."""
        replayed = self.replay(name)
        return self.problem(replayed if replayed.caught else self.search(name))

    def save(self, search: Search) -> None:
        """Record the result of a search."""
        entries = self.entries()
        entries.pop(search.name, None)
        if search.caught is not None:
            entries[search.name] = self.entry(search)
        ordered = {name: entries[name] for name in self.mutants if name in entries}
        draft = self.record.with_suffix(".new")  # other processes read the record meanwhile
        draft.write_text(json.dumps(ordered, indent=2) + "\n", encoding="utf-8")
        draft.replace(self.record)


def _job(may_search: bool, name: str) -> tuple[Search | None, str]:
    """Return the search that was needed, if any, and the mutant's problem."""
    # Tables cannot be pickled, but each worker process imports the main module again.
    table = sys.modules["__main__"].TABLE
    if not (problem := table.problem(table.replay(name))) or not may_search:
        return None, problem
    search = table.search(name)
    return search, table.problem(search)


def _jobs(names: list[str], may_search: bool, count: int) -> Iterator[tuple[Search | None, str]]:
    if min(count, len(names)) <= 1:
        yield from map(partial(_job, may_search), names)
        return
    with multiprocessing.get_context("spawn").Pool(min(count, len(names))) as pool:
        yield from pool.imap(partial(_job, may_search), names)


def main() -> int:
    """Run the command line for the `TABLE` of the main module."""
    table = sys.modules["__main__"].TABLE
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument(
        "names", nargs="*", help="names of mutants, or parts of names (default: all)"
    )
    parser.add_argument("--search", action="store_true", help="replace the seeds that miss")
    parser.add_argument("--jobs", type=int, default=2, help="the number of processes")
    arguments = parser.parse_args()
    names = [name for name in table.mutants if any(it in name for it in arguments.names or [""])]
    if not names:
        parser.error("no mutant has such a name")
    has_failed = False
    results = _jobs(names, arguments.search, arguments.jobs)
    for name, (search, problem) in zip(names, results, strict=True):
        print(problem or search or f"{name}: its recorded seed catches it", flush=True)
        has_failed |= bool(problem)
        if search is not None:
            table.save(search)
    return int(has_failed)
