"""Recovery reads segments in pieces. Their size changes neither its result nor its errors."""

import pytest

from ringleader.consensus.log import Block
from ringleader.consensus.ready import Ready
from ringleader.errors import LogDamagedError
from ringleader.storage import record, recovery
from ringleader.storage.files import Bytes
from ringleader.storage.memory import MemoryDisk
from ringleader.storage.record import LogIdentity
from ringleader.storage.wal import Wal

IDENTITY = LogIdentity("orchard", "eu-1", layout="raft, 1 shard")
PAYLOADS = [bytes([size % 251]) * size for size in (1, 0, 30, 700, 8, 9, 100, 3, 1500, 5, 60)]


@pytest.fixture
def files() -> dict[str, bytes]:
    disk = MemoryDisk()
    wal = Wal(disk, IDENTITY, segment_bytes=1200)
    wal.load()
    for index, payload in enumerate(PAYLOADS, 1):
        ready = Ready(1)
        ready.block = Block.pack(index, 1, [payload])
        wal.group(0).write(ready, lambda _: None)
    assert len(disk.contents) >= 3
    return {name: bytes(data) for name, data in disk.contents.items()}


def recovered(files: dict[str, bytes], piece_bytes: int = 2**20) -> object:
    """Return the entries, the notices and the files afterwards, or else the error's message."""
    disk = MemoryDisk(files)
    found = recovery.Recovery(disk, IDENTITY, shared=True)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(recovery, "_PIECE_BYTES", piece_bytes)
        try:
            found.run()
        except LogDamagedError as error:
            return str(error)
    log = found.group(0).log
    return [bytes(log[it + 1]) for it in range(log.last)], found.notices, disk.contents


def test_a_piece_may_end_anywhere(files: dict[str, bytes]) -> None:
    for piece_bytes in (*range(1, 400, 3), *map(len, files.values())):
        assert recovered(files, piece_bytes) == (PAYLOADS, [], files)


@pytest.mark.parametrize("piece_bytes", [8, 300])
def test_damage_is_judged_as_in_a_whole_segment(files: dict[str, bytes], piece_bytes: int) -> None:
    for name, data in files.items():
        for at in range(4, len(data), 88):
            for damaged in (data[:at], data[:at] + bytes([data[at] ^ 64]) + data[at + 1 :]):
                found = recovered(files | {name: damaged}, piece_bytes)
                assert found == recovered(files | {name: damaged})
                assert isinstance(found, str) or name == max(files)


def test_a_contradiction_is_named_by_its_byte_in_the_file(files: dict[str, bytes]) -> None:
    name, at = min(files), 0
    while (found := record.parse(memoryview(files[name]), at)) and at < 400:
        at = found.end
    assert found is not None
    parts: list[Bytes] = [files[name][:at]]
    block = bytes(Block.pack(99, 1, [b""]))
    record.encode(parts, record.BLOCK, block, found.tag, found.sequence, found.durable)
    assert f"at byte {at} is intact" in str(recovered(files | {name: b"".join(parts)}, 64))


@pytest.mark.parametrize("zeros", [0, 1, 4095, 4096, 4097, 20_000])
@pytest.mark.parametrize("torn", [b"", b"x", bytes(9000) + b"x"], ids=len)
def test_zeros_at_the_end_are_no_torn_write(
    files: dict[str, bytes], torn: bytes, zeros: int
) -> None:
    name = max(files)
    found = recovered(files | {name: files[name] + torn + bytes(zeros)})
    assert isinstance(found, tuple)
    entries, notices, left = found
    assert (entries, left) == (PAYLOADS, files)
    assert [f"cut off {len(torn)} bytes" in it for it in notices] == [True] * bool(torn)
