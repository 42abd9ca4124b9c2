"""The one run that a page is written from: all that it shows, of one commit on one machine."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from bench.page.contents import NEEDED, covers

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


def joined(
    files: Sequence[dict[str, Any]], *, is_partial: bool = False, needed: Sequence[str] = NEEDED
) -> Run:
    """Join the parts of a run. A case that was measured again has its newest result.

    Args:
        is_partial: whether cases may be lacking.
        needed: the cases, tests and suites to keep.

    Raises:
        Refused: the files are not of one clean commit and one machine, or a case is lacking.
    """
    files = sorted(files, key=lambda each: each["began"])
    commit = _one_commit(files)
    machine = _one_machine([each["machine"] for each in files])
    found = {each["case"]: each for file in files for each in file["benchmarks"]}
    every = dict.fromkeys(case for file in files for case in file["planned"])
    planned = [case for case in every if any(covers(name, case) for name in needed)]
    lacking = [case for case in planned if case not in found]
    lacking += [name for name in needed if not any(covers(name, case) for case in planned)]
    if lacking and not is_partial:
        raise Refused(
            f"The run of commit {commit} lacks {', '.join(lacking)}. Run `make page` again at that "
            "commit, or `python -m bench.page --partial` to write the pages without those rows."
        )
    benchmarks = [found[case] for case in planned if case in found]
    return Run(commit, files[0]["began"][:10], machine, benchmarks, lacking)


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
            "`make page` again."
        )
    return commits[0]


def _one_machine(machines: Sequence[dict[str, Any]]) -> dict[str, Any]:
    first = machines[0]
    for other in machines[1:]:
        keys = sorted({*first, *other} - PASSING)
        if differing := [key for key in keys if first.get(key) != other.get(key)]:
            raise Refused(
                f"The files differ in their machine or its software ({', '.join(differing)}). "
                "Name the files of one machine, or delete the others and run `make page` again."
            )
    return first
