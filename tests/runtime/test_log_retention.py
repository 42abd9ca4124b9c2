"""How much log a node keeps on its disk for quiet groups, and in memory for lagging replicas."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from ringleader.limits import CATCH_UP_BYTES
from ringleader.runtime.log_retention import pinned_bytes_max, share_memory
from ringleader.runtime.monitor import space

GB = 10**9
EMPTY_DISK = (900 * GB, 1000 * GB)


@pytest.mark.parametrize("sizes", [[4 * GB], [GB] * 16, [4 * GB, GB, GB // 2]])
def test_forced_snapshots_write_no_more_than_the_log(sizes):
    groups = dict(enumerate(sizes))
    written = sum(size / pinned_bytes_max(it, groups, EMPTY_DISK) for it, size in groups.items())
    assert written == pytest.approx(1)


def test_a_small_group_does_not_keep_the_log_of_a_large_one():
    sizes = {0: 4 * GB, 1: 1000}
    assert [pinned_bytes_max(it, sizes, EMPTY_DISK) for it in (1, 2)] == [16_000, 0]


def test_a_long_log_leaves_room_for_a_snapshot_without_a_warning():
    total, sizes = 20 * GB, {0: 4 * GB}
    least = min(it for it in range(0, total, 10**7) if pinned_bytes_max(0, sizes, (it, total)))
    assert least - sizes[0] > space.low_bytes(total, space.reserve_bytes(total, sizes.values()))
    assert pinned_bytes_max(0, sizes, None) == 0


def shares(log_sizes, data_bytes, limit):
    given = []
    replicas = [SimpleNamespace(log_bytes=it, limit_retention=given.append) for it in log_sizes]
    share_memory(replicas, data_bytes, limit)
    return given


def test_logs_get_the_memory_that_data_and_other_logs_leave():
    assert shares([0], GB, 4 * GB) == [6 * GB]
    assert shares([2 * GB, GB // 2, 0], 4 * GB, 4 * GB) == [2.5 * GB, GB, GB]
    assert shares([0], 9 * GB, 4 * GB) == [CATCH_UP_BYTES]
