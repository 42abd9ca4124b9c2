"""Made level_10.json with release 0.8.0: log entries whose request ids name the request that must
precede them, their replies, and a snapshot.

Later releases must read these bytes, so the file is never made again. A user's `has_reserve`, which
is the other part of level 10, is recorded in wire.json and frames.json.

    python tests/vectors/make_level_10.py
"""

import json
from pathlib import Path

from ringleader.runtime.base.replies import pack
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.groups.request_ids import ID_SUFFIX, NONCE, ONCE, OPEN, REQUEST_ID
from ringleader.services.store.machine.store import Store, encode_batch

SESSION, SESSION_NONCE = 1, 77


def push(number: int, after: int, watermark: int = 1, is_repeat: bool = False) -> list[bytes]:
    """A request that appends its own number to a list."""
    id = REQUEST_ID.pack(SESSION, SESSION_NONCE, number, watermark, 0, is_repeat)
    return [ONCE, id + ID_SUFFIX.pack(after, number == 4), b"RPUSH", b"q", b"%d" % number]


STEPS = {
    "a session": [[OPEN, NONCE.pack(SESSION_NONCE)]],
    "a request without a predecessor": [push(1, 0)],
    "a request whose predecessor is missing": [push(3, 2)],
    "both in their order": [push(2, 1), push(3, 2, is_repeat=True)],
    "a repeat": [push(2, 1, is_repeat=True)],
    "a predecessor below the watermark, and no wait for locks": [push(4, 1, watermark=3)],
}


def main() -> None:
    store, steps = Store(lambda: 10), {}
    for index, (name, commands) in enumerate(STEPS.items(), 1):
        link = (index - 1).to_bytes(16) + index.to_bytes(16)
        entry = b"\xc1C\0" + link + encode_batch(1000, commands)
        replies = finish(store.applying(index, entry))
        steps[name] = {"entry": entry.hex(), "replies": pack(replies).hex()}
    with Path(__file__).with_name("level_10.json").open("x", encoding="utf-8") as file:
        print(json.dumps({"steps": steps, "snapshot": store.snapshot().hex()}, indent=1), file=file)


if __name__ == "__main__":
    main()
