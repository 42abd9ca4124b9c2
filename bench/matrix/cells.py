"""What a cell of the sweep is, how it is timed, and when it is a cliff.

A cell has our lap, and yardsticks: other ways to its answer, or the same call on a smaller size.
All times are CPU times, and the best of a few rounds.
"""

import signal
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache, partial
from itertools import count
from pathlib import Path
from typing import NamedTuple

from bench.matrix.containers import listed, plain
from ringleader.errors import RingleaderError


class Scaled(NamedTuple):
    """A lap on a smaller size, and the factor by which the larger size may take longer."""

    lap: Lap
    factor: float


#: A pair prepares, which is not timed, and then works on the result.
type Lap = Callable[[], object] | tuple[Callable[[], object], Callable[..., object]] | Scaled
type Laps = Sequence[Lap]
#: The laps, of which ours is the first, and for each yardstick whether it must give our answer.
type Cell = tuple[Laps, Sequence[bool]]
#: A function from keys to an answer.
type Way = Callable[..., object]
type Ways = Sequence[Way]

#: A cliff takes over twice its best yardstick, and over 20 µs more.
CLIFF_RATIO, CLIFF_S = 2, 20e-6
#: A steep cliff takes over ten times its best yardstick, or over 200 µs more.
STEEP_RATIO, STEEP_S = 10, 200e-6
#: A cell is given up after this much CPU time.
PATIENCE_S = 8
_SERIAL = count()


class TooSlow(BaseException):
    """A cell has used up `PATIENCE_S`. No handler of the product may catch it."""


def unlike(way: Way) -> Way:
    """Mark a way whose answer is as good as ours, but not the same."""
    way.is_unlike = True
    return way


def each(function: Way) -> Way:
    """Make a way that works key by key. Only short columns have it."""
    way = unlike(lambda keys: [function(key) for key in listed(keys)])
    way.is_each = True
    return way


@cache
def _folder() -> tempfile.TemporaryDirectory[str]:
    return tempfile.TemporaryDirectory()


def new_path() -> Path:
    """Return a path that does not exist yet, and is deleted when the process ends."""
    return Path(_folder().name, str(next(_SERIAL)))


def scaled(make: Callable[[int], Laps], power: int, size: int, smaller: int) -> Cell:
    """Add the smaller job as a yardstick. The factor 1.5 allows for sorting and for caches."""
    laps = list(make(size))
    if smaller:
        laps.append(Scaled(make(smaller)[0], 1.5 * (size / smaller) ** power))
    return laps, []


def is_cliff(ours: float, *others: float) -> bool:
    return bool(others) and ours > max(CLIFF_RATIO * min(others), min(others) + CLIFF_S)


def is_steep(ours: float, *others: float) -> bool:
    return is_cliff(ours, *others) and ours > min(STEEP_RATIO * min(others), min(others) + STEEP_S)


def _timed(lap: Lap) -> tuple[float, object]:
    if type(lap) is Scaled:
        return min(_timed(lap.lap)[0] for _ in range(2)) * lap.factor, None
    work = partial(lap[1], lap[0]()) if type(lap) is tuple else lap
    began = time.process_time()
    answer = work()
    return time.process_time() - began, answer


def measured(make: Callable[[], Cell]) -> tuple[list[float], bool]:
    """Return the best times of our lap and of the yardsticks, and whether the answers agree.

    Raises:
        TooSlow: the cell was given up.
    """
    with _patience():
        (ours, *others), checks = make()
        best, answer = _timed(ours)
        laps, times, agree = [ours], [best], True
        for at, lap in enumerate(others):
            try:
                seconds, theirs = _timed(lap)
            except RingleaderError, AttributeError, NotImplementedError:
                continue  # this way does not exist here
            laps.append(lap)
            times.append(seconds)
            agree &= not any(checks[at : at + 1]) or plain(theirs) == plain(answer)
        # Short laps get one warm round. Further rounds follow only while the cell is a cliff.
        for turn in range(12):
            is_settled = not is_cliff(*times) and (turn or sum(times) > 0.002)
            if is_settled or sum(times) * turn > (0.02 if turn > 1 else 0.5):
                break
            times = [min(best, _timed(lap)[0]) for best, lap in zip(times, laps, strict=True)]
    return times, agree


@contextmanager
def _patience() -> Iterator[None]:
    """A timer of CPU time would make `process_time` count in whole ticks, so this one polls."""
    until = time.process_time() + PATIENCE_S

    def check(*_: object) -> None:
        if time.process_time() > until:
            raise TooSlow

    signal.signal(signal.SIGALRM, check)
    signal.setitimer(signal.ITIMER_REAL, 2, 2)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
