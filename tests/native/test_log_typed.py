"""The log's methods with C integers answer as the public ones do, and check their bounds."""

from collections.abc import Callable
from itertools import product
from typing import Any

import pytest

from ringleader._native import log as native
from ringleader._reference import log as reference
from ringleader.errors import LogError, LogIndexError
from ringleader.hashing import crc32c
from ringleader.limits import INDEX_MAX, TERM_MAX

#: Indices before, within and after the entries 4 ... 8 of `filled`.
INDICES = (*range(11), INDEX_MAX)


def filled(module: Any) -> Any:
    log = module.Log(3, 1)
    log.append(2, [b"a", b"", b"ccc"])
    log.append(3, [b"\0"], True)
    log.append(5, [b"e" * 100])
    return log


def answer(method: Callable[..., Any], *args: Any) -> Any:
    """Return what a call gives, in a form that is equal for both implementations."""
    try:
        found = method(*args)
    except (LogError, LogIndexError) as error:
        return type(error), str(error)
    if isinstance(found, (int, tuple)):
        return found
    return found.first, found.last, found.terms.tolist(), found.payload.tobytes()


@pytest.mark.parametrize("module", [native, reference])
def test_reading(module: Any) -> None:
    log, model = filled(module), filled(reference)
    assert (log._c_base(), log._c_last(), log._c_last_term()) == (3, 8, 5)
    parts = [(it, it.block(5, 8), it.entries(5, 8)) for it in (log, model)]
    for (own, wanted), index in product(zip(*parts, strict=True), INDICES):
        assert answer(own._c_term, index) == answer(wanted.term, index)
    for lo, hi, most in product(INDICES, INDICES, (0, 70, 2**30)):
        assert log._c_payload_size(lo, hi) == model.payload_size(lo, hi)
        assert answer(log._c_entries, lo, hi, most) == answer(model.entries, lo, hi, most)
        for args in ((lo, hi, most, False), (lo, hi, most, True)):
            assert answer(log._c_block, *args) == answer(model.block, *args)


@pytest.mark.parametrize("module", [native, reference])
def test_the_checksum_of_entries(module: Any) -> None:
    log = filled(module)
    for lo, hi in ((4, 4), (5, 6), (4, 9)):
        entries = log.entries(lo, hi)
        assert entries._crc32c(7) == crc32c(bytes(entries.data), 7)


@pytest.mark.parametrize("module", [native, reference])
def test_writing(module: Any) -> None:
    for index, term in product(range(10), range(7)):
        block = bytes(reference.Block.pack(index + 1, 6, [b"x", b"y"]))
        for name, args in (
            ("append", (term, [b"x"], index % 2 == 0)),
            ("append_block", (block,)),
            ("try_append", (index, term, block)),
            ("try_append", (index, term, None)),
        ):
            log, model = filled(module), filled(reference)
            assert answer(getattr(log, f"_c_{name}"), *args) == answer(getattr(model, name), *args)
            assert bytes(log.block(4, log.last + 1)) == bytes(model.block(4, model.last + 1))


@pytest.mark.parametrize("module", [native, reference])
def test_impossible_numbers_are_refused(module: Any) -> None:
    log = filled(module)
    for index in (-1, -(2**63), 2**63 - 1):
        for call, args in (
            (log._c_term, (index,)),
            (log.block(4, 9)._c_term, (index,)),
            (log.entries(4, 9)._c_term, (index,)),
            (log._c_block, (index, 9, 100, False)),
            (log._c_block, (4, index, 100, False)),
            (log._c_entries, (index, 9, 100)),
            (log._c_entries, (4, index, 100)),
        ):
            with pytest.raises(LogIndexError):
                call(*args)
    with pytest.raises(LogError):
        log._c_append(TERM_MAX + 1, [b"x"], False)
    assert log.last == 8
