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
        say: gets a sentence that the user must see at once.
        sequence_gap_max: the most children that are created to advance one sequence number.
        has_begun: the checks have passed, so an error is no longer a refusal.
        verified: the keys or znodes that were found to be the same on both sides.
    """

    resumes: bool
    deletes: bool
    only_checks: bool
    show: Callable[[float, float, str], None]
    say: Callable[[str], None]
    sequence_gap_max: int
    has_begun: bool = False
    copied: int = 0
    deleted: int = 0
    verified: int = 0
    problems: list[Problem] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def check_target(self, is_source_empty: bool, content: str, elsewhere: str) -> None:
        """Refuse a transfer that would destroy data by mistake.

        Args:
            content: describes what the target has, and is "" if that is nothing.
            elsewhere: tells how to copy to another place in the target.
        """
        if content and not (self.resumes or self.only_checks):
            raise RefusedError(
                f"the target is not empty: {content}. If an earlier run has copied that, give "
                "--resume, which overwrites whatever differs from the source. If it belongs to "
                f"another application, {elsewhere}"
            )
        if content and self.deletes and is_source_empty:
            raise RefusedError(
                "the source is empty, so --delete would empty the target. If the source has "
                "lost no data, empty the target yourself"
            )


def check_is_copy(place: str, others: int, total: int, naming: str) -> None:
    """Refuse to resume in a part of the target that the user has not named, unless it looks like an
    earlier copy. A transfer stores no state, so the evidence is that the source has most names.

    Args:
        others: how many of the `total` keys or znodes there the source lacks.
        naming: tells how to name that part.
    """
    if others and 2 * others >= total:
        raise RefusedError(
            f"{place} of the target may belong to another application, because the source lacks "
            f"{others:,} of the {total:,} names in it. If it is an earlier copy, first transfer it "
            f"alone: {naming}"
        )


def shown(name: bytes) -> str:
    """Return a key or a path as one line of text, with escapes for all that is not printable."""
    text = name.replace(b"\\", b"\\\\").decode(errors="backslashreplace")
    return "".join(it if it.isprintable() else it.encode("unicode_escape").decode() for it in text)
