"""The bytes in flight follow a disk's bandwidth, and not its latency."""

import pytest

from ringleader.limits import OVERLOAD_TARGET_S, SHARD_LIGHT_BYTES
from ringleader.runtime.groups.commit_window import CommitWindow


def settled(latency_s: float, bytes_per_s: float) -> tuple[int, float]:
    """Return the limit and the time of a commit, when a leader always fills its window."""
    window = CommitWindow()
    window.note_commit(100, latency_s)
    for _ in range(30):
        took_s = latency_s + window.limit_bytes / bytes_per_s
        window.note_commit(window.limit_bytes, took_s)
    return window.limit_bytes, took_s


@pytest.mark.parametrize("latency_s", [0.001, 0.6, 2.0])
@pytest.mark.parametrize("bytes_per_s", [2e6, 1e8])
def test_most_of_the_bandwidth_is_used_and_the_log_stays_short(
    latency_s: float, bytes_per_s: float
) -> None:
    limit_bytes, took_s = settled(latency_s, bytes_per_s)
    assert limit_bytes / took_s > bytes_per_s / 2
    assert took_s < 2 * (latency_s + OVERLOAD_TARGET_S)


def test_small_writes_fit_however_slow_a_commit_is() -> None:
    window = CommitWindow()
    window.note_commit(2 * SHARD_LIGHT_BYTES, 1000.0)
    assert window.limit_bytes >= SHARD_LIGHT_BYTES
    assert window.batch_count([[b"INCR", b"n"]] * 1000) == 1000
    assert window.batch_count([[b"SET", b"k", bytes(10**6)]] * 3) == 1
