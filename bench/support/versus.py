"""Compare two versions of the package in turns, with the benchmarks of the working tree.

Each turn is a new process, and for a cluster it is a new cluster. The ratios are taken within
each round, and the rounds begin with the old and the new version alternately.
"""

import argparse
import math
import os
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median

import ringleader
from bench.support import builds, runner, terminal
from bench.support.builds import Build, BuildError
from bench.support.harness import duration, factor
from bench.support.report import SUITES
from bench.support.runner import Listed

#: In these suites only the nodes run the other version. The clients stay the same.
NODE_SUITES = ("cluster", "locks", "wan", "databases", "queues", "transactions", "transfer")

#: The seconds for one operation in one turn, by the title of a result and a contestant.
Turn = dict[tuple[str, str], float]


class TurnError(Exception):
    """A case does not run with one of the versions."""


@dataclass(frozen=True)
class Change:
    """The seconds that one operation took in each round, with the old and the new version."""

    title: str
    contestant: str
    old: list[float]
    new: list[float]

    @property
    def ratios(self) -> list[float]:
        return [new / old for old, new in zip(self.old, self.new, strict=True)]

    def is_slower_than(self, percent: float) -> bool:
        return median(self.ratios) > 1 + percent / 100


def take_turn(case: Listed, variables: Mapping[str, str], build: Build) -> Turn:
    own = {**variables, "RINGLEADER_BENCH_HEADLINES": "1"}
    if case.suite in NODE_SUITES:
        own["RINGLEADER_BENCH_NODES"] = str(build.path)
    else:
        paths = [str(build.path), os.environ.get("PYTHONPATH", "")]
        own["PYTHONPATH"] = os.pathsep.join(filter(None, paths))
    done, entries = runner.run_pytest([case.address, "--benchmark-quiet"], own, capture=True)
    times = entries[0]["times"] if entries else {}
    if done.returncode != 0 or not times:
        said = done.stdout.strip()
        raise TurnError(f"{said}\n{case.name} measured no time with {build.name}.")
    if case.suite not in NODE_SUITES and Path(entries[0]["package"]) != build.path:
        raise TurnError(f"Python imported {entries[0]['package']} instead of {build.path}.")
    return {
        (title, name): median(seconds)
        for title, contestants in times.items()
        for name, seconds in contestants.items()
    }


def alternate(turn: Callable[[Build], Turn], old: Build, new: Build, rounds: int) -> list[Change]:
    """Measure both versions in each round. What only one of them measured is left out."""
    pairs: dict[tuple[str, str], list[tuple[float, float]]] = defaultdict(list)
    for number in range(rounds):
        if number % 2 == 0:
            before, after = turn(old), turn(new)
        else:
            after, before = turn(new), turn(old)
        shared = [key for key in before if key in after]
        for key in shared:
            pairs[key].append((before[key], after[key]))
        for key in shared[:1]:
            both = " against ".join(duration(each[key] * 1e9) for each in (after, before))
            print(f"  Round {number + 1} of {rounds}: {both}", flush=True)
    return [
        Change(*key, [before for before, _ in found], [after for _, after in found])
        for key, found in pairs.items()
    ]


def as_text(changes: Sequence[Change]) -> str:
    rows = [
        [
            f"{change.title}: {change.contestant}",
            *(duration(median(seconds) * 1e9) for seconds in (change.old, change.new)),
            factor(median(change.ratios)),
            f"{factor(min(change.ratios))} to {factor(max(change.ratios))}",
        ]
        for change in changes
    ]
    return terminal.table(["time for one operation", "old", "new", "new / old", "range"], rows)


def percentage(text: str) -> float:
    value = float(text.removesuffix("%"))
    if not 0 <= value < math.inf:
        raise ValueError(text)
    return value


def count(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench compare", description=__doc__)
    add = parser.add_argument
    add("old", metavar="OLD", help="a commit, or the path of a compiled checkout")
    add("new", metavar="NEW", nargs="?", help="the same; by default the working tree as it is")
    several = {"nargs": "+", "action": "extend", "metavar": "NAME"}
    add("--case", **several, help="the cases; by default the headlines")
    add("--peer", **several, help="more contestants, such as 'ringleader, six shards'")
    add("--rounds", type=count, default=5, help="turns of each version (default: 5)")
    add(
        "--fail-above",
        type=percentage,
        metavar="PERCENT",
        help="exit with status 1 if NEW takes this much more time, in the median of the rounds",
    )
    chosen = parser.parse_args(arguments)

    variables = runner.peers_variable(chosen.peer or [])
    try:
        old = builds.locate(chosen.old)
        here = Build("the working tree", Path(ringleader.__file__).parent.parent)
        new = builds.locate(chosen.new) if chosen.new else here
        if chosen.case:
            cases = runner.choose(runner.catalog(runner.suites_for(chosen.case), {}), chosen.case)
        else:
            cases = [case for case in runner.catalog(SUITES, {}) if "headline" in case.marks]
        for build in (old, new):
            builds.ensure(build)
    except BuildError as error:
        raise runner.UsageError(str(error)) from None

    changes: list[Change] = []
    failed = []
    for number, case in enumerate(cases, 1):
        print(terminal.wrapped(f"[{number}/{len(cases)}] {case.name}", ""))
        print(terminal.wrapped(f"New is {new.name}, and old is {old.name}."), flush=True)
        try:
            found = alternate(partial(take_turn, case, variables), old, new, chosen.rounds)
        except TurnError as error:
            print(f"{error}\n", flush=True)
            failed.append(case.name)
            continue
        print(f"{as_text(found)}\n", flush=True)
        changes += found
    if len(cases) > 1 and changes:
        print(as_text(changes))
    for name in failed:
        print(f"NOT COMPARED: {name}")
    if not failed:
        runner.check_peers_took_part(chosen.peer, (each.contestant for each in changes))
    limit = chosen.fail_above
    slower = [each for each in changes if limit is not None and each.is_slower_than(limit)]
    for each in slower:
        print(terminal.wrapped(f"SLOWER by more than {limit:g} %: {each.title}", ""))
    return 2 if failed else 1 if slower else 0
