"""Runs of blocks are replayed alike by the kernel, by its reference, and record by record."""

from random import Random

import numpy as np
import pytest
from support.scale import seeds

from ringleader._native import log as native
from ringleader._native import records
from ringleader._reference import log as reference
from ringleader.consensus import Block, HardState, Ready
from ringleader.consensus.log import replica_log
from ringleader.errors import RingleaderError
from ringleader.storage import layout, record, recovery
from ringleader.storage.memory import MemoryDisk
from ringleader.storage.wal import Wal

WORD, TAG, NO_LIMIT = record.BLOCK | 5 << 8, 77, 2**64 - 1
STATE = layout.pack_hard_state(HardState(2, "n1", 1))
IDENTITY = record.LogIdentity("c", 1)
KERNELS = pytest.mark.parametrize("kernel", [native, reference], ids=["native", "reference"])


def sealed(first=2, term=2, word=WORD, tag=TAG, sequence=11, durable=10, block=None):
    block = bytes(Block.pack(first, term, [b"abc", b""])) if block is None else block
    return records.seal(word, block, tag, sequence, durable)


def committed(state, word=record.HARD_STATE | 5 << 8, **fields):
    return sealed(word=word, block=layout.pack_hard_state(state), **fields)


def begun(kernel):
    log = kernel.Log()
    log.append(2, [b"first"])
    return log


def content(log):
    columns = log.terms.tobytes(), log.ends.tobytes(), log.payload.tobytes()
    return log.base, log.last, log.last_term, log.written_from, *columns


def flipped(data, bit):
    changed = bytearray(data)
    changed[bit // 8] ^= 1 << bit % 8
    return bytes(changed)


@KERNELS
def test_a_run_is_appended_up_to_its_limit(kernel):
    parts = [sealed(), sealed(4, sequence=12, durable=11), sealed(6, 3, sequence=13, durable=11)]
    data, size = bytes(8) + b"".join(parts), len(parts[0])
    for count, batch_at in enumerate([None, 8, 8 + size, 8 + size]):
        log = begun(kernel)
        found = kernel.replay_blocks(log, data, 8, WORD, TAG, 10, 10 + count, STATE)
        assert found == (8 + count * size, 10 + count, batch_at, STATE)
        assert [payload for _, payload in log] == [b"first", *[b"abc", b""] * count]
    assert (log.last_term, log.written_from) == (3, 6)


@KERNELS
def test_a_run_steps_over_commit_indices(kernel):
    last = HardState(2, "n1", 2)
    data = sealed() + committed(HardState(2, "n1", 3), sequence=12) + sealed(4, sequence=13)
    log, batch_at = begun(kernel), len(data)
    data += committed(last, sequence=14, durable=13)
    found = kernel.replay_blocks(log, data, 0, WORD, TAG, 10, NO_LIMIT, STATE)
    assert (*found, log.last) == (len(data), 14, batch_at, layout.pack_hard_state(last), 5)
    empty = sealed(word=record.HARD_STATE | 5 << 8, block=b"")
    assert kernel.replay_blocks(log, empty, 0, WORD, TAG, 10, NO_LIMIT, b"") == (0, 10, None, b"")


STOPS = {
    "a new term": committed(HardState(3, "n1", 1)),
    "another vote": committed(HardState(2, "n2", 1)),
    "a longer vote": committed(HardState(2, "n11", 1)),
    "another group's commit": committed(HardState(2, "n1", 2), record.HARD_STATE),
    "a commit out of sequence": committed(HardState(2, "n1", 2), sequence=12),
    "another kind": sealed(word=WORD + 1),
    "another group": sealed(word=WORD + 256),
    "another tag": sealed(tag=TAG + 1),
    "a later sequence": sealed(sequence=12),
    "an earlier sequence": sealed(sequence=10, durable=9),
    "durable before it is written": sealed(durable=11),
    "a gap": sealed(first=3),
    "an overwrite": sealed(first=1),
    "a lower term": sealed(term=1),
    "no block": sealed(block=b""),
    "the record's checksum": flipped(sealed(), 0),
    "the block's checksum": sealed(block=flipped(bytes(Block.pack(2, 2, [b"abc"])), 8 * 48)),
    "a newer block": sealed(block=flipped(bytes(Block.pack(2, 2, [b"abc"])), 33)),
}


@KERNELS
@pytest.mark.parametrize("why", STOPS)
def test_a_run_stops_before_anything_unusual(kernel, why):
    log = begun(kernel)
    assert kernel.replay_blocks(log, STOPS[why], 0, WORD, TAG, 10, NO_LIMIT, STATE) == (
        0,
        10,
        None,
        STATE,
    )
    assert content(log) == content(begun(kernel))


@KERNELS
def test_nothing_is_read_beyond_the_end(kernel):
    log, data = begun(kernel), sealed()
    for size in range(len(data)):
        exact = np.frombuffer(data, np.uint8)[:size].copy()  # a sanitizer knows its end
        for at in 0, size, size + 1, 2**40:
            assert kernel.replay_blocks(log, exact, at, WORD, TAG, 10, NO_LIMIT, STATE) == (
                at,
                10,
                None,
                STATE,
            )


def test_a_view_does_not_change():
    log = begun(native)
    log.append(2, [b"seen", b"too"])
    seen = log.entries(1, 4)
    log.truncate(2)
    assert native.replay_blocks(log, sealed(), 0, WORD, TAG, 10, NO_LIMIT, STATE) == (
        0,
        10,
        None,
        STATE,
    )
    assert seen.commands() == [b"first", b"seen", b"too"]


@pytest.mark.ci
def test_a_log_becomes_large_in_a_run():
    rows = np.random.default_rng(1).integers(0, 256, (1000, 1000), np.uint8)
    log = replica_log()
    log.append(1, rows)
    for number in range(1, 40):
        data = sealed(block=bytes(Block.pack(log.last + 1, 1, rows)), sequence=number, durable=0)
        assert native.replay_blocks(log, data, 0, WORD, TAG, number - 1, NO_LIMIT, b"")[1] == number
    assert (log.rows().reshape(40, 1000, 1000) == rows).all()


# --- fuzzing ------------------------------------------------------------------------------------


def split(data):
    """The fields and payloads of the records, as arguments of `records.seal`."""
    found, at = [], 0
    while parsed := record.parse(memoryview(data), at):
        word = parsed.kind | parsed.group << 8
        found.append([word, bytes(parsed.payload), parsed.tag, parsed.sequence, parsed.durable])
        at = parsed.end
    return found


def damaged(data, random):
    """Change the bytes, or a record under a right checksum, or a block under two right ones."""
    found = split(data)
    fields, how = random.choice(found), random.randrange(8)
    if how == 0:
        return flipped(data, random.randrange(8 * len(data)))
    if how == 1:
        return data[: random.randrange(len(data))]
    if how == 2:
        found.insert(random.randrange(len(found)), found.pop(random.randrange(len(found))))
    elif how == 3:
        fields[random.choice([0, 2, 3, 4])] ^= 1 << random.choice([0, 1, 2, 8, 9])
    elif how < 7 and fields[0] & 0xFF == record.BLOCK:
        block = flipped(fields[1], 8 * random.randrange(len(fields[1])) + random.choice([0, 1, 7]))
        checksum = reference.crc32c(block[:20] + block[24:]).to_bytes(4, "little")
        fields[1] = block if how == 4 else block[:20] + checksum + block[24:]
    return b"".join(records.seal(*each) for each in found)


def payloads(random):
    return [random.randbytes(random.randrange(9)) for _ in range(random.choice([1, 1, 2, 9]))]


@pytest.mark.parametrize("seed", seeds(range(4), 100))
def test_the_kernel_and_its_reference_stop_at_the_same_record(seed):
    random, stops = Random(seed), set()
    for _ in range(40):
        parts, first, term = [], 2, 2
        for sequence in range(11, 16):
            term += random.randrange(2)
            block = Block.pack(first, term, payloads(random), control=random.random() < 0.2)
            durable = random.randrange(9, sequence)
            if random.random() < 0.3:
                state = HardState(2, "n1", first - 1)
                parts.append(committed(state, sequence=sequence, durable=durable))
                continue
            parts.append(sealed(block=bytes(block), sequence=sequence, durable=durable))
            first = block.last + 1
        data = np.frombuffer(damaged(b"".join(parts), random), np.uint8).copy()
        arguments = data, 0, WORD, TAG, 10, random.choice([13, NO_LIMIT, NO_LIMIT]), STATE
        ours, plain = begun(native), begun(reference)
        found = native.replay_blocks(ours, *arguments)
        assert found == reference.replay_blocks(plain, *arguments)
        assert content(ours) == content(plain)
        stops.add(found[1])
    assert len(stops) > 3


def written(random, shared):
    """The segments of a log with runs of blocks, overwrites and hard states, by name."""
    disk = MemoryDisk()
    wal = Wal(disk, IDENTITY, segment_bytes=1500, manual=True, shared=shared)
    wal.load()
    lasts, group, term = [0, 0, 0], 0, 1
    for _ in range(40):
        ready = Ready(1)
        if shared and random.random() < 0.3:
            group = random.randrange(3)
        if random.random() < 0.15:
            term += 1
            ready.hard_state = HardState(term)
            lasts[group] = max(0, lasts[group] - random.randrange(4))
        elif random.random() < 0.5:
            ready.hard_state = HardState(term, None, lasts[group])
        ready.block = Block.pack(lasts[group] + 1, term, payloads(random))
        lasts[group] = ready.block.last
        wal.group(group).write(ready, lambda _: None)
        if random.random() < 0.3:
            wal.flush()
    wal.flush()
    return {name: bytes(data) for name, data in disk.contents.items()}


def outcome(files, shared):
    found = recovery.Recovery(MemoryDisk(files), IDENTITY, shared=shared)
    try:
        found.run()
    except RingleaderError as error:
        return f"{type(error).__name__}: {error}"
    groups = {at: (it.live, it.hard_state, content(it.log)) for at, it in found.groups.items()}
    return found.sequence, found.notices, found._last_batch, found._cut, groups


@pytest.mark.parametrize("shared", [False, True], ids=["one group", "shared"])
@pytest.mark.parametrize("seed", seeds(range(4), 100))
def test_recovery_ends_as_it_does_record_by_record(seed, shared, monkeypatch):
    random, kinds = Random(seed), set()
    whole = written(random, shared)
    monkeypatch.setattr(recovery, "_PIECE_BYTES", 512)
    for _ in range(30):
        name = random.choice([*whole, max(whole)])
        files = whole | {name: damaged(whole[name], random)}
        in_runs = outcome(files, shared)
        with monkeypatch.context() as patch:
            patch.setattr(record, "block_header", lambda data, at: None)
            assert outcome(files, shared) == in_runs
        kinds.add(type(in_runs))
    assert kinds == {str, tuple}, "some logs must be refused, and some recovered"
