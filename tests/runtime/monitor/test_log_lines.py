"""How a line of the log is written."""

import io
import json

from ringleader.runtime.monitor import logs


def test_a_line_begins_with_when_and_what() -> None:
    out = io.StringIO()
    logs.configure(stream=out, node="a").info("election", why="long")
    assert list(json.loads(out.getvalue()))[:3] == ["time", "level", "event"]


def test_a_log_on_a_full_disk_raises_nothing() -> None:
    class Full(io.StringIO):
        def flush(self) -> None:
            raise OSError("No space left on device")

    out = Full()
    logs.configure(stream=out).error("the disk failed")
    assert "the disk failed" in out.getvalue()
