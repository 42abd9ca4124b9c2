"""What would take long goes in steps of bounded work, and shows the state at its start."""

import gc
import subprocess
import sys
from random import Random
from typing import Any

import pytest
from msgspec import msgpack
from support.store_parts import Shard

from ringleader import hashing, kernels, limits
from ringleader.consensus.ready import BytesSource
from ringleader.errors import FormatError
from ringleader.services.store.machine import snapshot_reader, snapshots
from ringleader.services.store.machine.keys import sweeping
from ringleader.services.store.machine.store import Store

KEYS = [b"{tag}%d" % number for number in range(5000)]
PAIRS = [part for key in KEYS for part in (key, key[::-1])]


@pytest.fixture
def shard() -> Shard:
    made = Shard()
    made("MSET", *PAIRS, "large", bytes(600_000))
    made("HSET", "h", *PAIRS, bytes(20_000), bytes(20_000))
    made.batch([("PEXPIRE", key, 50) for key in KEYS[::3]])
    made("WATCH", *KEYS[:300])
    return made


def change(shard: Shard) -> None:
    shard("HDEL", "h", *KEYS[::2])
    shard("MSET", *(part for key in KEYS[::5] for part in (key, key)), "new", "")
    shard("DEL", *KEYS[::7])
    shard("WATCH", "new")


@pytest.mark.parametrize("ahead_ms", [0, 50])
@pytest.mark.parametrize(
    "line", ["HGETALL h", "hkeys h", "HVALS h", "KEYS *", "KEYS *1?", "SLOT.KEYS % 4000"]
)
def test_a_long_read_is_the_read_at_its_start(shard: Shard, line: str, ahead_ms: int) -> None:
    args = line.replace("%", str(hashing.redis_slot(b"tag"))).encode().split()
    wanted: Any = shard.store.read(args, hide_due_ms=shard.now + ahead_ms)
    read = shard.store.long_read(args, shard.now + ahead_ms)
    assert read is not None
    change(shard)
    if read.is_map:
        wanted = [part for pair in wanted.items() for part in pair]
    steps = list(read)
    assert [part for step in steps for part in step] == wanted != []
    assert max(map(len, steps)) <= 2 * limits.STORE_STEP_ITEMS
    assert read.count in (None, len(wanted))
    assert read.size in (None, sum(map(len, wanted)))


def test_errors_and_due_hashes_are_no_long_reads(shard: Shard) -> None:
    shard("PEXPIRE", "h", 5)
    for line in (b"HVALS h", b"HVALS large", b"HVALS", b"SLOT.KEYS x 1", b"KEYS " + b"?" * 5000):
        assert shard.store.long_read(line.split(), shard.now + 5) is None


def test_a_scan_is_bounded_by_count_and_by_the_cost_of_its_pattern(shard: Shard) -> None:
    assert len(shard("SCAN", 0, "COUNT", 10**9)[1]) == limits.SCAN_COUNT_MAX
    shard = Shard()
    shard.batch([("SET", key + bytes(5000), "") for key in KEYS[:9]])
    assert len(shard("SCAN", 0, "MATCH", "?" * 4000 + "*")[1]) == 1


def test_a_cut_outlives_writes_and_a_restore(shard: Shard, monkeypatch: pytest.MonkeyPatch) -> None:
    store = shard.store
    wanted = store.snapshot()
    monkeypatch.setattr(snapshots, "STORE_PIECE_BYTES", 10_000)
    cut = store.cut()
    change(shard)
    pieces = [cut.read() for _ in range(9)]
    changed = store.snapshot()
    counts = [store.count for _ in store.restoring(BytesSource(changed))]
    assert len(counts) > (len(changed) - 600_000) // limits.STORE_RESTORE_BYTES
    assert not any(counts)
    assert store.snapshot() == changed
    pieces += iter(cut.read, b"")
    assert b"".join(pieces) == wanted
    assert max(map(len, pieces)) == 10_000
    assert cut.read() == b""
    cut.close()
    with pytest.raises(ValueError, match="closed"):
        cut.read()


def test_a_restore_in_steps_that_fails_leaves_nothing(shard: Shard) -> None:
    damaged = shard.store.snapshot().replace(b"large", b"barge")
    with pytest.raises(FormatError, match="checksum"):
        list(shard.store.restoring(BytesSource(damaged)))
    assert shard.store.snapshot() == Store().snapshot()


@pytest.mark.skipif(kernels.PURE, reason="needs the pool")
def test_the_error_of_a_restore_holds_no_keys(shard: Shard) -> None:
    damaged = shard.store.snapshot().replace(b"large", b"barge")
    gc.collect()
    list(sweeping())
    before = kernels.keyspace.held_bytes()
    with pytest.raises(FormatError) as kept:  # as `Driver.failed` keeps it
        list(Store().restoring(BytesSource(damaged)))
    list(sweeping())
    assert kernels.keyspace.held_bytes() == before, kept


@pytest.mark.ci("1")
@pytest.mark.parametrize("step_bytes", [1, 7, 40, 2**14])
def test_damage_behind_a_right_checksum_at_any_border_of_steps(
    step_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What version 2 accepts is what an independent decoder reads."""
    monkeypatch.setattr(snapshot_reader, "STORE_RESTORE_BYTES", step_bytes)
    monkeypatch.setattr(snapshot_reader, "_READ_BYTES", step_bytes + 2)
    data = {b"": b"", b"h": {b"f": b"1", b"": bytes(30)}, b"i": {b"f": b""}, b"k": b"v"}
    good = msgpack.encode([2**40, 300, 2, data, {b"h": 2**41, b"k": 9}, {b"k": 1}, {b"k": 70_000}])
    random, accepted = Random(step_bytes), 0
    for _ in range(1500):
        at, store = random.randrange(len(good)), Store()
        other = random.choices(good + random.randbytes(40), k=random.randrange(3))
        body = good[:at] + bytes(other) + good[at + random.randrange(3) :]
        checksum = snapshots._trailer(kernels.hashing.crc32c(body))
        try:
            list(store.restoring(BytesSource(b"RLSTORE\x02" + body + checksum)))
        except FormatError:
            assert body != good
        else:
            accepted += body != good
            assert msgpack.decode(store.snapshot()[8:-7]) == msgpack.decode(body)
    assert accepted > 50


@pytest.mark.ci
@pytest.mark.skipif(sys.platform != "linux" or kernels.PURE, reason="needs /proc and the pool")
def test_memory_goes_back_to_the_system() -> None:
    program = """
from ringleader.services.store.machine.keys import sweeping
from ringleader.services.store.machine.store import Store, encode_batch

def tell():
    print(open("/proc/self/statm").read().split()[1])

store = Store()
tell()
for number in range(100_000):
    key = b"%d" % number
    store.keys.put(key, bytes(200))
    store.keys.expire_at(key, 5)
    store.keys.put_fields(b"h", [key, bytes(200)])
store.keys.put(b"stays", bytes(200))
tell()
store.apply([(1, encode_batch(5, [[b"DEL", b"h"]]))] * 20)
list(sweeping())
tell()
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True)
    empty, full, after = map(int, done.stdout.split())
    assert after - empty < (full - empty) / 5


def test_a_transfer_can_tell_snapshots_of_one_length_apart() -> None:
    shard, checksums = Shard(), set()
    for value in "abcd":
        shard("SET", "k", value)
        checksums.add(kernels.hashing.crc32c(shard.store.snapshot()))
    assert len(checksums) == 4
