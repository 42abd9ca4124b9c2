"""Made transactions.json: the commands of transactions across shards, with replies and a snapshot.

With the argument 6, it made transactions_6.json, for feature level 6. Later releases must read
these bytes, so the files are never made again.

    PYTHONPATH=tests python tests/vectors/make_transactions.py
"""

import json
import sys
from pathlib import Path

from services.store.machine.transaction_samples import (
    TEXTS,
    TIME_MS,
    commands,
    long_prepare_digest,
    timed_commands,
)

from ringleader.runtime.base.replies import pack
from ringleader.runtime.base.scheduler import finish
from ringleader.services.store.machine.store import Store


def main() -> None:
    store, steps, is_timed = Store(), {}, sys.argv[1:] == ["6"]
    for index, (name, args) in enumerate((timed_commands() if is_timed else commands()).items(), 1):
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
    name = "transactions_6.json" if is_timed else "transactions.json"
    with Path(__file__).with_name(name).open("x", encoding="utf-8") as file:
        print(json.dumps(vectors, indent=1), file=file)


if __name__ == "__main__":
    main()
