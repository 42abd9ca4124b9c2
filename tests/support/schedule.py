"""Reads and writes tests/schedule.txt, which alone decides where each test runs."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
DAILY, CI, SOAK = TIERS = ("daily", "ci", "soak")

HEAD = """\
# Where each test runs. CONTRIBUTING.md explains this file.
#
#   daily   in `make test`, as does every test that has no line here
#   ci      in every run of CI
#   soak    in `make soak`, of which each run of CI does a piece
#
# A line names one case, or all cases of a function that have no line of their own.
# The columns are the tier, the seconds of CPU, and the test.
"""


@dataclass
class Line:
    """Where some cases run, and what they cost together."""

    tier: str
    cpu_s: float = 0.0


def function_of(name: str) -> str:
    """Return the name of a case without its parameters."""
    return name.partition("[")[0]


def file_of(name: str) -> str:
    """Return the path of a case's file, below tests/."""
    return name.partition("::")[0]


def replace_text(path: Path, text: str) -> None:
    """Replace a file at once, so that an interrupted run leaves it whole."""
    draft = path.with_suffix(".new")
    draft.write_text(text, encoding="utf-8")
    draft.replace(path)


class Schedule(dict[str, Line]):
    """The lines of the file, by the name of their test."""

    def __init__(self, path: Path = TESTS / "schedule.txt") -> None:
        self.path = path
        for number, text in enumerate(path.read_text("utf-8").splitlines(), 1):
            if not text.strip() or text.startswith("#"):
                continue
            if not (match := re.fullmatch(r"(\w+) +(\d+\.?\d*) +(\S+::.+)", text)):
                raise ValueError(f"{path}:{number}: write TIER SECONDS TEST")
            tier, cpu_s, name = match.groups()
            line = Line(tier, float(cpu_s))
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

    def save(self) -> None:
        rows = [f"{it.tier:5} {it.cpu_s:6.1f} {name}\n" for name, it in sorted(self.items())]
        replace_text(self.path, HEAD + "".join(rows))
