"""Reads and writes tests/soak.txt, and says what keeps the code from being released.

The commit of a result is for whoever studies it. The gate compares the contents of the native code
instead, so it gives the same answer after a rebase, in a shallow clone and in an sdist. It also
sees changes that are not committed.
"""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import NamedTuple

from ringleader import __version__
from support.history import git
from support.schedule import SOAK, Schedule, function_of, replace_text

PASSED, FAILED, MENDED = OUTCOMES = ("passed", "failed", "mended")
NATIVE_CODE = (
    "setup.py",
    "csrc/**/*.[ch]",
    "pyx/**/*.h",
    "pyx/**/*.pxd",
    "pyx/**/*.pyx",
    "python/**/*.h",
    "python/**/*.pxd",
)
#: A pass of these tests counts only until the native code changes.
NATIVE_TESTS = (
    "test_other_environments.py::test_the_long_cases_under_the_sanitizers",
    "test_other_environments.py::test_installing_on_other_pythons",
    "test_other_environments.py::test_other_platforms",
)

HEAD = """\
# The last pass and all failures of each test in the soak. CONTRIBUTING.md explains this file.
#
# `make soak` writes it. In the commit that mends a failure, change its `failed` to `mended`.
#
# The columns are the outcome, the time in UTC, the commit, the version, the native code's digest,
# and the test. A + marks a commit with uncommitted changes, and a - stands for what is not known.
"""


class Code(NamedTuple):
    """What a test has run on."""

    commit: str
    version: str
    native: str

    @classmethod
    def of(cls, root: Path) -> Code:
        """Describe the project in a folder as it is now."""
        commit = git(root, "rev-parse", "--short=8", "HEAD") or "-"
        if git(root, "status", "--porcelain", "--", ":!*soak.txt", ":!*schedule.txt"):
            commit += "+"
        paths = [path for pattern in NATIVE_CODE for path in root.glob(pattern)]
        texts = sorted((it.relative_to(root).as_posix(), it.read_text("utf-8")) for it in paths)
        return cls(commit, __version__, hashlib.sha256(ascii(texts).encode()).hexdigest()[:8])


class Result(NamedTuple):
    outcome: str
    time: str
    code: Code


class SoakRecord:
    """The results of each line of a schedule's soak, from the oldest to the newest."""

    def __init__(self, schedule: Schedule) -> None:
        self.path = schedule.path.with_name("soak.txt")
        self.names = [name for name, line in schedule.items() if line.tier == SOAK]
        self.results: dict[str, list[Result]] = {}
        for number, text in enumerate(self.path.read_text("utf-8").splitlines(), 1):
            if not text.strip() or text.startswith("#"):
                continue
            words = text.split(maxsplit=5)
            if len(words) != 6 or words[0] not in OUTCOMES:
                form = f"{'|'.join(OUTCOMES)} TIME COMMIT VERSION DIGEST TEST"
                raise ValueError(f"{self.path}:{number}: write {form}")
            outcome, time, *code, name = words
            self.results.setdefault(name, []).append(Result(outcome, time, Code(*code)))

    def last_pass(self, name: str) -> str:
        """Return the time of a line's last pass, or "" if it has none."""
        results = self.results.get(name, [])
        return max((it.time for it in results if it.outcome == PASSED), default="")

    def due(self, code: Code) -> list[str]:
        """Return the lines that must still pass before this code is released."""
        return [name for name in self.names if not self._has_passed(name, code)]

    def _has_passed(self, name: str, code: Code) -> bool:
        if name not in self.results:
            return False
        last = self.results[name][-1]
        if function_of(name) in NATIVE_TESTS and last.code.native != code.native:
            return False
        return last.outcome == PASSED and last.code.version == code.version

    def unmended(self) -> list[str]:
        """Return the tests with an unmended failure, even if they have passed since."""
        return [
            name
            for name, results in self.results.items()
            if any(it.outcome == FAILED for it in results)
        ]

    def add(self, name: str, result: Result) -> None:
        """Add a result. A pass replaces the former pass, but no failure."""
        results = self.results.get(name, [])
        if result.outcome == PASSED:
            results = [it for it in results if it.outcome != PASSED]
        self.results[name] = [*results, result]

    def save(self) -> None:
        """Write the file. Of a test that has left the soak, only unmended failures stay."""
        rows = [
            f"{it.outcome} {it.time} {' '.join(it.code)} {name}\n"
            for name, results in sorted(self.results.items())
            for it in results
            if name in self.names or it.outcome == FAILED
        ]
        replace_text(self.path, HEAD + "".join(rows))
