"""How much log a node keeps in memory for lagging replicas."""

from types import SimpleNamespace

from ringleader.limits import CATCH_UP_BYTES
from ringleader.runtime.log_retention import share_memory

GB = 10**9


def shares(log_sizes, data_bytes, limit):
    given = []
    replicas = [SimpleNamespace(log_bytes=it, limit_retention=given.append) for it in log_sizes]
    share_memory(replicas, data_bytes, limit)
    return given


def test_logs_get_the_memory_that_data_and_other_logs_leave():
    assert shares([0], GB, 4 * GB) == [6 * GB]
    assert shares([2 * GB, GB // 2, 0], 4 * GB, 4 * GB) == [2.5 * GB, GB, GB]
    assert shares([0], 9 * GB, 4 * GB) == [CATCH_UP_BYTES]
