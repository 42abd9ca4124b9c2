"""What a transfer is asked to do, and what it has found."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from ringleader.errors import RefusedError

MISSING: Final = "it is missing in the target"
DIFFERENT: Final = "its value differs"
ONLY_IN_TARGET: Final = "it is only in the target: --resume --delete removes it"


class Problem(NamedTuple):
    """A key or a znode that is not the same on both sides. A znode has no database."""

    database: int | None
    name: str
    reason: str


@dataclass
class Job:
    """The options of a transfer, and its results so far.

    Attributes:
        resumes: the target may have data, and only what differs is copied.
        deletes: what the source lacks is deleted from the target.
        only_checks: nothing is written.
        show: gets the progress of a step: how much is done, of how much, and the step's name.
        has_begun: the checks have passed, so an error is no longer a refusal.
        verified: the keys or znodes that were found to be the same on both sides.
    """

    resumes: bool
    deletes: bool
    only_checks: bool
    show: Callable[[float, float, str], None]
    has_begun: bool = False
    copied: int = 0
    deleted: int = 0
    verified: int = 0
    problems: list[Problem] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def begin(self, is_source_empty: bool, target_content: str) -> None:
        """Refuse a transfer that would destroy data by mistake. `target_content` describes what the
        target has, and is "" if that is nothing."""
        if target_content and not (self.resumes or self.only_checks):
            raise RefusedError(
                f"the target is not empty: {target_content}. Give --resume to go on with an "
                "earlier run, which overwrites whatever differs from the source"
            )
        if target_content and self.deletes and is_source_empty:
            raise RefusedError("the source is empty, so --delete would empty the target")
        self.has_begun = True


def shown(name: bytes) -> str:
    """Return a key or a path as one line of text, with escapes for all that is not printable."""
    text = name.replace(b"\\", b"\\\\").decode(errors="backslashreplace")
    return "".join(it if it.isprintable() else it.encode("unicode_escape").decode() for it in text)
