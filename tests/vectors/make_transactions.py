"""Made transactions.json: the commands of transactions across shards, with replies and a snapshot.

Later releases must read these bytes, so the file is never made again.

    PYTHONPATH=tests python tests/vectors/make_transactions.py
"""

from __future__ import annotations

import json
from pathlib import Path

from services.store.machine.transaction_samples import TEXTS, TIME_MS, commands, long_prepare_digest

from ringleader.runtime.base.replies import pack
from ringleader.runtime.base.scheduler import finish
from ringleader.services.store.machine.store import Store


def main() -> None:
    store, steps = Store(), {}
    for index, (name, args) in enumerate(commands().items(), 1):
        entry = store.encode(TIME_MS, [args])
        (reply,) = finish(store.applying(index, entry))
        steps[name] = {
            "command": [it.hex() for it in args],
            "entry": entry.hex(),
            "reply": pack(reply).hex(),
        }
    vectors = {
        "steps": steps,
        "snapshot": store.snapshot().hex(),
        "errors": TEXTS,
        "long prepare": long_prepare_digest(),
    }
    with Path(__file__).with_name("transactions.json").open("x", encoding="utf-8") as file:
        print(json.dumps(vectors, indent=1), file=file)


if __name__ == "__main__":
    main()
