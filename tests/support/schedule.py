"""Reads and writes tests/schedule.txt, which alone decides where each test runs."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
DAILY, CI, SOAK = TIERS = ("daily", "ci", "soak")
NEVER = "-"

HEAD = """\
# Where each test runs. CONTRIBUTING.md explains this file.
#
#   daily   in `make test`, as does every test that has no line here
#   ci      in every run of CI
#   soak    in `make soak`, of which each run of CI does a piece
#
# A line names one case, or all cases of a function that have no line of their own.
# The columns are the tier, the seconds of CPU, the last pass in the soak, and the test.
"""


@dataclass
class Line:
    """Where some cases run, what they cost together, and when they last passed in the soak."""

    tier: str
    cpu_s: float = 0.0
    #: The time in UTC and the package's version, such as "2026-01-31T12:00/1.2.3".
    passed: str = NEVER

    @property
    def version(self) -> str:
        return self.passed.partition("/")[2]


def function_of(name: str) -> str:
    """Return the name of a case without its parameters."""
    return name.partition("[")[0]


def file_of(name: str) -> str:
    """Return the path of a case's file, below tests/."""
    return name.partition("::")[0]


class Schedule(dict[str, Line]):
    """The lines of the file, by the name of their test."""

    def __init__(self, path: Path = TESTS / "schedule.txt") -> None:
        self.path = path
        for number, text in enumerate(path.read_text("utf-8").splitlines(), 1):
            if not text.strip() or text.startswith("#"):
                continue
            try:
                tier, cpu_s, passed, name = text.split(maxsplit=3)
                line = Line(tier, float(cpu_s), passed)
            except ValueError:
                raise ValueError(f"{path}:{number}: write TIER SECONDS PASSED TEST") from None
            if tier not in TIERS:
                raise ValueError(f"{path}:{number}: {tier!r} is not one of {', '.join(TIERS)}")
            if self.setdefault(name, line) is not line:
                raise ValueError(f"{path}:{number}: {name} has two lines")

    def line_name(self, case: str) -> str:
        """Return the name in the line that decides a case, or its own name if none does."""
        return function_of(case) if case not in self and function_of(case) in self else case

    def tier(self, case: str) -> str:
        line = self.get(self.line_name(case))
        return line.tier if line else DAILY

    def due(self, version: str) -> list[str]:
        """Return the tests of the soak that have not passed with this version."""
        return [name for name, it in self.items() if it.tier == SOAK and it.version != version]

    def save(self) -> None:
        """Replace the file at once, so that an interrupted run leaves it whole."""
        rows = [
            f"{it.tier:5} {it.cpu_s:6.1f} {it.passed} {name}\n" for name, it in sorted(self.items())
        ]
        draft = self.path.with_suffix(".new")
        draft.write_text(HEAD + "".join(rows), encoding="utf-8")
        draft.replace(self.path)
