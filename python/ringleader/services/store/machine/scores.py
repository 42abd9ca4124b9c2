"""Parses the scores of sorted sets, and ranges of scores, ranks and members, as Redis does."""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from typing import Final, TypeAlias

from ringleader.kernels import keyspace, requests
from ringleader.runtime.base.replies import CommandError
from ringleader.services.store.machine.arguments import index_range
from ringleader.services.store.machine.numbers import FLOAT_TEXT_BYTES_MAX
from ringleader.services.store.machine.strings import NOT_FLOAT, integer

#: Returns the ranks that a parsed range covers in a sorted set.
Ranks: TypeAlias = Callable[[keyspace.SortedSet], range]

#: What C's `strtod` reads, without NaN. The groups are the digits before the exponent.
_DOUBLE: Final = re.compile(
    rb"[+-]?(?:0x([\da-f]+(?:\.[\da-f]*)?|\.[\da-f]+)(?:p[+-]?\d+)?"
    rb"|(\d+(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?|inf|infinity)",
    re.IGNORECASE,
)


def _double(text: bytes) -> tuple[float, bool] | None:
    """Return the double that `text` spells and whether it is out of range, or None."""
    found = _DOUBLE.fullmatch(text) if len(text) <= FLOAT_TEXT_BYTES_MAX else None
    if found is None:
        return None
    try:
        value = float.fromhex(text.decode()) if found[1] else float(text)
    except OverflowError:
        value = -math.inf if text[:1] == b"-" else math.inf
    is_finite_and_not_zero = bool((found[1] or found[2] or b"").strip(b"0."))
    return value, is_finite_and_not_zero and (value == 0 or math.isinf(value))


def parse_score(text: bytes) -> float:
    """Parse a score, or raise `CommandError`. It may be infinite, and is never NaN or -0.0."""
    if (plain := requests.plain_score(text)) is not None:
        return plain
    found = _double(text)
    if found is None or found[1]:
        raise CommandError(NOT_FLOAT)
    return found[0] + 0.0


def _score_bound(text: bytes) -> tuple[float, bool]:
    """Parse one end of a range of scores, and return it and whether it is excluded.

    Redis is more lenient here than for a score. For example, an empty text is 0.
    """
    number = text[: FLOAT_TEXT_BYTES_MAX + 2].removeprefix(b"(").partition(b"\0")[0]
    found = _double(number.lstrip() if number else b"0")
    if found is None:
        raise CommandError("ERR min or max is not a float")
    return found[0], text[:1] == b"("


def by_score(low: bytes, high: bytes) -> Ranks:
    """Parse a range of scores, such as `(1 +inf`."""
    (first, skips_first), (last, skips_last) = _score_bound(low), _score_bound(high)
    return lambda scores: range(
        scores.below(first, skips_first), scores.below(last, not skips_last)
    )


def by_member(low: bytes, high: bytes) -> Ranks:
    """Parse a range of members, such as `[a +`, for a sorted set whose scores are all equal."""
    if not all(text in (b"-", b"+") or text[:1] in (b"(", b"[") for text in (low, high)):
        raise CommandError("ERR min or max not valid string range item")

    def rank(scores: keyspace.SortedSet, text: bytes, after: bytes) -> int:
        """Return the rank at one end. It lies after an equal member if `text` starts so."""
        if text in (b"-", b"+"):
            return 0 if text == b"-" else len(scores)
        return scores.below_member(text[1:], text[:1] == after)

    return lambda scores: range(rank(scores, low, b"("), rank(scores, high, b"["))


def by_rank(low: bytes, high: bytes) -> Ranks:
    """Parse a range of ranks. Both ends are included, and -1 is the last member."""
    first, last = integer(low), integer(high)
    return lambda scores: index_range(first, last, len(scores))
