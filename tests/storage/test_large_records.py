"""A large record has the usual bytes, and its payload is not copied."""

import pytest

from ringleader.kernels import records
from ringleader.limits import WAL_JOIN_BYTES_MAX
from ringleader.storage import record
from ringleader.storage.files import Bytes


@pytest.mark.parametrize("more", [1, 8])
def test_a_large_record(more: int) -> None:
    parts: list[Bytes] = []
    payload = b"x" * (WAL_JOIN_BYTES_MAX + more)
    size = record.encode(parts, record.BLOCK, payload, 7, 5, 4, 3)
    sealed = records.seal(record.BLOCK | 3 << 8, payload, 7, 5, 4)
    assert (b"".join(parts), size) == (sealed, len(sealed))
    assert parts[1] is payload
