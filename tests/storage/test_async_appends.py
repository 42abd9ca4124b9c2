"""The example that appends to a `DurableLog` from coroutines."""

import asyncio
import runpy
from pathlib import Path

from ringleader.errors import MisuseError
from ringleader.storage import DurableLog

EXAMPLE = Path(__file__).parents[2] / "examples" / "async_appends.py"
Appender = runpy.run_path(str(EXAMPLE))["Appender"]


def test_appends_share_a_sync_and_a_bad_or_cancelled_one_harms_no_other(tmp_path):
    async def main(log):
        appender, batches = Appender(log), log._wal.batch_count
        calls = [asyncio.create_task(appender.append(it)) for it in (b"a", 5, b"b", b"c")]
        await asyncio.sleep(0)
        calls[2].cancel()
        a, bad, cancelled, c = await asyncio.gather(*calls, return_exceptions=True)
        assert (a, type(bad), type(cancelled), c) == (1, TypeError, asyncio.CancelledError, 3)
        assert log._wal.batch_count == batches + 1
        last = asyncio.create_task(appender.append(b"d"))
        await asyncio.sleep(0)
        last.cancel()
        await appender.drain()
        log.close()
        late = await asyncio.gather(*map(appender.append, [b"e", b"f"]), return_exceptions=True)
        assert [type(it) for it in late] == [MisuseError] * 2

    asyncio.run(main(DurableLog(tmp_path)))
    with DurableLog(tmp_path) as log:
        assert [payload for _, payload in log] == [b"a", b"b", b"c", b"d"]
