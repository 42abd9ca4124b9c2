"""The one run that a page is written from: all that it shows, of one commit on one machine."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from bench.page.contents import NEEDED, covers, is_needed, suite_of

#: What may differ between the parts of a run without changing the machine.
PASSING = {"load"}


class Refused(Exception):
    """The page cannot be written. The message says why, and what to do."""


@dataclass(frozen=True)
class Run:
    """The results of a run. `lacking` names the cases and suites that it has not measured."""

    commit: str
    date: str
    machine: dict[str, Any]
    benchmarks: list[dict[str, Any]]
    lacking: list[str]

    def cases(self, name: str) -> list[dict[str, Any]]:
        """Return the results of a case, of a test or of a suite."""
        return [each for each in self.benchmarks if covers(name, each["case"])]


def of_newest_commit(files: Sequence[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the newest file that is no small run, with the others of its commit."""
    measured = [each for each in files if not each["small"]] or list(files)
    commit = max(measured, key=lambda each: each["began"])["commit"]
    return [each for each in measured if each["commit"] == commit]


def joined(files: Sequence[dict[str, Any]], *, is_partial: bool = False) -> Run:
    """Join a run and the reruns of its suites. A suite comes from the newest file that has it all.

    Args:
        is_partial: if no file has all of a suite, take it from the one that lacks least.

    Raises:
        Refused: the files are not of one clean commit and one machine, or a suite is incomplete.
    """
    files = sorted(files, key=lambda each: each["began"])
    commit = _one_commit(files)
    machine = _one_machine([each["machine"] for each in files])
    benchmarks, lacking = [], {}
    for suite in dict.fromkeys(map(suite_of, NEEDED)):
        having = [it for it in files if any(each["suite"] == suite for each in it["benchmarks"])]
        best = min(reversed(having or files), key=lambda each: len(_lacking(each, suite)))
        benchmarks += [each for each in best["benchmarks"] if each["suite"] == suite]
        if some := _lacking(best, suite):
            lacking[suite] = some
    names = [name for some in lacking.values() for name in some]
    if lacking and not is_partial:
        raise Refused(
            f"The run of commit {commit} lacks {', '.join(names)}. Complete it at that commit with "
            f"`python -m bench --page --only {' '.join(lacking)}`, or pass --partial to write the "
            "pages without those rows."
        )
    return Run(commit, files[0]["began"][:10], machine, benchmarks, names)


def _lacking(file: dict[str, Any], suite: str) -> list[str]:
    """Return what the page needs of a suite, and this file does not have."""
    measured = [each["case"] for each in file["benchmarks"] if each["suite"] == suite]
    if not measured:
        return [suite]
    unfinished = [*file["failed"], *file["skipped"], *file["pending"]]
    names = [case for case in unfinished if is_needed(case)]
    names += [name for name in NEEDED if not any(covers(name, case) for case in measured)]
    return [name for name in dict.fromkeys(names) if suite_of(name) == suite]


def _one_commit(files: Sequence[dict[str, Any]]) -> str:
    commits = sorted({str(each["commit"]) for each in files})
    if "" in commits:
        raise Refused("The run was not made in a Git repository, so its commit is unknown.")
    if len(commits) > 1:
        raise Refused(
            f"The files are from several commits: {', '.join(commits)}. Name the files of one."
        )
    if commits[0].endswith("-dirty"):
        raise Refused(
            f"The run measured uncommitted changes ({commits[0]}). Commit them, and run "
            "`python -m bench --page` again."
        )
    return commits[0]


def _one_machine(machines: Sequence[dict[str, Any]]) -> dict[str, Any]:
    first = machines[0]
    for other in machines[1:]:
        keys = sorted({*first, *other} - PASSING)
        if differing := [key for key in keys if first.get(key) != other.get(key)]:
            raise Refused(
                f"The files differ in their machine or its software ({', '.join(differing)}). "
                "Name the files of one machine, or run `python -m bench --page` again."
            )
    return first
