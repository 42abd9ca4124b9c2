"""Made level_9.json with release 0.7.0: log entries with unions of sorted sets and confirmed
deliveries, their replies, and a snapshot.

Later releases must read these bytes, so the file is never made again.

    python tests/vectors/make_level_9.py
"""

import json
from pathlib import Path

from ringleader.runtime.base.replies import pack
from ringleader.runtime.base.scheduler import finish
from ringleader.services.store.machine.store import Store, encode_batch

A = "a" * 15
STEPS = {
    "a flush that forgets a delivery": ("RPUSH old 1", f"POP.DELIVER {A}0 LPOP old", "SHARD.CLEAR"),
    "sets": ("ZADD x 1 a 2 b 3 c", "ZADD y 10 b 20 c inf d", "SADD s c e"),
    "a union": ("ZUNIONSTORE union 3 x y s WEIGHTS 2 0.5 1",),
    "an intersection": ("ZINTERSTORE both 2 x y AGGREGATE MAX",),
    "a difference": ("ZDIFFSTORE only 2 x y",),
    "a range": ("ZRANGESTORE top union +inf 7 BYSCORE REV LIMIT 0 2",),
    "reads": ("ZUNION 2 x s WITHSCORES", "ZINTER 2 x y", "ZDIFF 2 y x", "ZINTERCARD 2 x y"),
    "pops": ("RPUSH q 1 2 3", *(f"POP.DELIVER {A}{number} LPOP q" for number in (1, 2, 3))),
    "one is confirmed, and one returns": (f"POP.CONFIRM {A}1 {A}2",),
}


def main() -> None:
    store, steps = Store(lambda: 9), {}
    for index, (name, lines) in enumerate(STEPS.items(), 1):
        body = encode_batch(1000, [line.encode().split(b" ") for line in lines])
        entry = b"\xc1C\0" + (index - 1).to_bytes(16) + index.to_bytes(16) + body
        replies = finish(store.applying(index, entry))
        steps[name] = {"entry": entry.hex(), "replies": pack(replies).hex()}
    with Path(__file__).with_name("level_9.json").open("x", encoding="utf-8") as file:
        print(json.dumps({"steps": steps, "snapshot": store.snapshot().hex()}, indent=1), file=file)


if __name__ == "__main__":
    main()
