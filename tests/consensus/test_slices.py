"""Slices grow for cheap entries, and stay at one step for costly ones."""

import asyncio

import numpy as np
import pytest
from consensus.test_async_driver import Register, alone, leading

from ringleader.consensus import aio
from ringleader.consensus._slices import Slicer
from ringleader.consensus.log import Log
from ringleader.limits import APPLY_SLICE_BYTES, APPLY_SLICE_ENTRIES, APPLY_SLICE_S
from ringleader.storage.memory import MemoryStorage


class Timed:
    """A machine whose calls take a given time on a clock of its own."""

    def __init__(self, call_s: float = 5e-6) -> None:
        self.now_s, self.call_s = 0.0, call_s
        self.log, self.slicer = Log(), Slicer(lambda: self.now_s)

    def slices(self, payloads: list[bytes], entry_s: float) -> list[int]:
        """Commit these entries, and return how many of them each call gets."""
        first, counts = self.log.append(1, payloads), []

        def apply(entries) -> None:
            counts.append(entries.last + 1 - entries.first)
            self.now_s += self.call_s + counts[-1] * entry_s

        while first <= self.log.last:
            self.slicer.apply(self.log, first, self.log.last + 1, apply)
            first += counts[-1]
        self.now_s += 1e-4
        return counts


@pytest.mark.parametrize("call_s", [5e-6, 3e-4, 0.01])
@pytest.mark.parametrize(("size", "count"), [(16, 20_000), (20_000, 200)])
def test_cheap_entries_need_few_calls(call_s: float, size: int, count: int) -> None:
    machine = Timed(call_s)
    assert len(machine.slices([bytes(size)] * count, 1e-8)) <= 8
    assert len(machine.slices([bytes(size)] * count, 1e-8)) <= 2


def test_probes_add_little_to_costly_calls() -> None:
    machine = Timed(call_s=0.002)
    assert sum(len(machine.slices([b"row"] * 100, 1e-8)) for _ in range(200)) <= 220


@pytest.mark.parametrize("entry_s", [1e-4, 1e-3, 0.1])
@pytest.mark.parametrize("size", [3, 10_000, 30_000, 40_000])
@pytest.mark.parametrize("follows_cheap", [False, True])
def test_costly_entries_get_no_more_time_than_one_step_or_the_target(
    entry_s: float, size: int, follows_cheap: bool
) -> None:
    machine, step = Timed(), min(APPLY_SLICE_ENTRIES, APPLY_SLICE_BYTES // size)
    if follows_cheap:
        machine.slices([b"row"] * 10_000, 1e-8)
    longest = max(machine.slices([bytes(size)] * 60, entry_s))
    assert longest <= max(step, 1.1 * APPLY_SLICE_S / entry_s)


def test_a_slice_ends_before_a_large_entry() -> None:
    machine = Timed()
    machine.slices([b"row"] * 20_000, 1e-8)
    payloads = [b"row"] * 100 + [bytes(APPLY_SLICE_BYTES + 1)] + [b"row"] * 100
    assert machine.slices(payloads, 1e-8)[:2] == [16, 84]


@pytest.mark.parametrize("has_costly_entries", [False, True])
def test_async_driver_lets_slices_grow_unless_entries_are_declared_costly(
    has_costly_entries: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(aio, "perf_counter", lambda: 0.0)
    machine = Register()
    machine.restoring = lambda source: None  # so that it gets a pacer
    machine.has_costly_entries = has_costly_entries

    async def main() -> None:
        running = await leading(driver := alone(MemoryStorage(), machine))
        assert len((await aio.propose(driver, np.arange(2000))).results) == 2000
        driver.close()
        await running

    asyncio.run(main())
    assert (max(machine.batches) == APPLY_SLICE_ENTRIES) == has_costly_entries
