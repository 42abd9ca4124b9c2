"""Made level_8.json: log entries with deliveries and drafts, their replies, and a snapshot.

Later releases must read these bytes, so the file is never made again.

    python tests/vectors/make_level_8.py
"""

import json
from pathlib import Path

import msgspec

from ringleader.runtime.base.replies import pack
from ringleader.runtime.base.scheduler import finish
from ringleader.services.store.machine.scripts import done_args
from ringleader.services.store.machine.store import Store, encode_batch

A, B = (it * 15 for it in "ab")


def batch(*lines: str) -> bytes:
    return encode_batch(1000, [line.encode().split(b" ") for line in lines])


SCRIPT = encode_batch(1000, [done_args([[b"SCRIPT.PIECES", b"1"]], 7)])
PIECE = msgspec.msgpack.encode([[b"INCR", b"n"]])
STEPS = {
    "queues": (b"C", batch("RPUSH q 1 2 3 4 5 6", "ZADD z 1.5 low 2 high")),
    "a pop": (b"C", batch(f"POP.DELIVER {A}1 BRPOP none q 0")),
    "a second pop": (b"C", batch(f"POP.DELIVER {A}2 RPOP q")),
    "one is confirmed, and one returns": (b"C", batch(f"POP.SETTLE {A}1 {A}2")),
    "a pop with a count": (b"C", batch(f"POP.DELIVER {A}3 LPOP q 2")),
    "a move": (b"C", batch(f"POP.DELIVER {A}4 LMOVE q taken LEFT RIGHT")),
    "a pop of another sender": (b"C", batch(f"POP.DELIVER {B}1 ZPOPMIN z")),
    "a draft": (b"D", SCRIPT),
    "its piece": (b"P", PIECE),
    "its end": (b"E", b""),
    "an unfinished draft": (b"D", SCRIPT),
    "the piece of that": (b"P", PIECE),
}


def main() -> None:
    store, steps = Store(lambda: 8), {}
    for index, (name, (kind, body)) in enumerate(STEPS.items(), 1):
        entry = b"\xc1" + kind + b"\0" + (index - 1).to_bytes(16) + index.to_bytes(16) + body
        replies = finish(store.applying(index, entry))
        steps[name] = {"entry": entry.hex(), "replies": pack(replies).hex()}
    with Path(__file__).with_name("level_8.json").open("x", encoding="utf-8") as file:
        print(json.dumps({"steps": steps, "snapshot": store.snapshot().hex()}, indent=1), file=file)


if __name__ == "__main__":
    main()
