"""A disk that fills up, and is emptied again."""

from typing import Any

from structlog.testing import CapturingLogger

from ringleader.runtime.monitor.space import DiskMonitor

MIB = 2**20


def test_each_bound_is_logged_once() -> None:
    logger: Any = CapturingLogger()
    space = DiskMonitor(logger)
    space.update([])  # nothing is measured yet
    for free, events in (
        (1001, []),
        (999, ["disk space is low"]),
        (1001, []),
        (186, []),
        (185, ["the disk is nearly full"]),
        (190, []),
        (300, ["disk space is low"]),
        (2000, ["the disk has room again"]),
    ):
        space.usage = free * MIB, 10_000 * MIB
        space.update([10 * MIB, 30 * MIB, 20 * MIB])
        assert [call.args[0] for call in logger.calls] == events, free
        logger.calls.clear()
