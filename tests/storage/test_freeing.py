"""The blocks of a large file are freed off the caller's thread, once nobody reads it."""

import os
import sys
from pathlib import Path

import pytest

from ringleader.limits import FILE_LARGE_BYTES
from ringleader.storage.directory import Directory


@pytest.mark.skipif(os.name != "posix", reason="deletes an open file")
def test_another_thread_closes_a_deleted_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    handed, sizes, truncate = [], [], os.ftruncate
    monkeypatch.setattr(os, "ftruncate", lambda fd, size: (sizes.append(size), truncate(fd, size)))
    with Directory(tmp_path, segment_bytes=0) as disk:
        (tmp_path / "large").write_bytes(b"x" * 3 * FILE_LARGE_BYTES)
        monkeypatch.setattr(
            "_thread.start_new_thread", lambda call, args: handed.append(call(*args))
        )
        reader = disk.open("large")
        disk.delete("large")
        assert (disk.names(), reader.read(5, 1), len(handed)) == ([], b"x", 1)
        del reader
        assert len(handed) == 2
        assert sizes == ([2 * FILE_LARGE_BYTES, 0] if sys.platform == "linux" else [])
