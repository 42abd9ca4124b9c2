"""Peers in numba that use no more vector instructions than every CPU of their kind has.

numba chooses its instructions once for a process, so these peers run in a second one.
"""

import os
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from functools import cache
from multiprocessing import get_context

from bench.support.harness import Absent, Contestant

SUFFIX = ", without SIMD"

#: In the second process, the peers of the present case.
_peers: dict[str, Contestant] = {}


def peer(make: Callable[..., Contestant | Absent], *arguments: object) -> Contestant | Absent:
    """The peer that `make` returns in the second process. The arguments are pickled."""
    name, ops, reason = _process().submit(_make, make, arguments).result()
    if reason:
        return Absent(name + SUFFIX, reason)
    return Contestant(
        name + SUFFIX,
        lambda: _process().submit(_lap, name).result(),
        ops,
        answers=lambda: _process().submit(_answers, name).result(),
        own_clock=True,
    )


@cache
def _process() -> ProcessPoolExecutor:
    return ProcessPoolExecutor(1, get_context("spawn"), _turn_vectors_off)


def _turn_vectors_off() -> None:
    os.environ |= {"NUMBA_CPU_NAME": "generic", "NUMBA_CPU_FEATURES": ""}


def _make(
    make: Callable[..., Contestant | Absent], arguments: tuple[object, ...]
) -> tuple[str, int, str]:
    made = make(*arguments)
    if isinstance(made, Absent):
        return made.name, 0, made.reason
    _peers[made.name] = made
    return made.name, made.ops, ""


def _lap(name: str) -> float:
    began = time.perf_counter()
    _peers[name].run()
    return time.perf_counter() - began


def _answers(name: str) -> object:
    return _peers[name].run()
