"""Made cell_5.json: a log of the lock service with the commands of level 5, and its snapshot.

Later releases must open these bytes, so the file is never made again.

    PYTHONPATH=tests python tests/vectors/make_cell_5.py
"""

import json
from pathlib import Path

from services.locks import frames as f
from services.locks.lone import Lone

from ringleader.services.locks import commands as c


def main() -> None:
    lone = Lone(bounds=c.Bounds(znodes_max=10))
    holder, dead = lone.connect(timeout_ms=2000), lone.connect(timeout_ms=10_000)
    holder.do(f.create("/lock"), f.create("/ringleader/delay/lock", b"20000"))
    holder.do(f.create("/empty", mode=f.CONTAINER))
    holder.claim()
    dead.close()
    lone.expire(holder)
    lone.wait(2)
    vectors = {
        "batches": [batch.hex() for batch in lone.log],
        "snapshot": lone.machine.snapshot().hex(),
        "news": c.encode(c.SessionHeartbeat(1, [2], True, [3])).hex(),
    }
    with Path(__file__).with_name("cell_5.json").open("x", encoding="utf-8") as file:
        print(json.dumps(vectors, indent=1), file=file)


if __name__ == "__main__":
    main()
