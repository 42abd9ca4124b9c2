"""Made cell.json: a log of the lock service with every command, its snapshot, and messages.

Later releases must open these bytes, so the file is never made again.

    PYTHONPATH=tests python tests/vectors/make_cell.py
"""

import json
from pathlib import Path

from services.locks import frames as f
from services.locks.lone import Lone

from ringleader.locks.jute import Op
from ringleader.services.locks import commands as c


def main() -> None:
    lone = Lone(bounds=c.Bounds(1001, 100_002, 103, 104, 105))
    ann, dead = lone.connect(), lone.connect(timeout_ms=2000)
    lone.connect().do(f.pack(Op.CLOSE))
    ann.do(f.auth("ann:secret"), f.create("/a", None), f.create("/lock", mode=f.CONTAINER))
    ann.do(f.set_acl("/a", f.acl((31, "auth:"), (15, "ip:127.0.0.0/8")), 0))
    ann.do(f.create("/a/brief", b"", f.TTL, ttl_ms=10), f.create("/a/b", b"", f.TTL, ttl_ms=9000))
    ann.do(f.create("/ringleader/delay/lock", b"5000"), f.create("/zookeeper/quota/a"))
    ann.do(f.create("/zookeeper/quota/a/zookeeper_limits", b"countHardLimit=2"))
    dead.claim(), ann.claim()
    lone.expire(dead)
    ann.do(f.multi(f.create("/c"), f.check("/c", 0), f.delete("/c", 0), f.put("/a", b"one")))
    ann.do(f.multi(f.put("/a", b"never"), f.create("bad")), f.put("/a", b"two", 1))
    lone.connect().do(f.pack(Op.CACHE, "/c"), f.pack(Op.CACHE, "/d"), f.pack(Op.CACHE, "/e"))
    lone.clients[-1].do(f.pack(Op.UNCACHE, "/e"))
    lone.connect(ann.session, ann.password)
    write = c.Write(lone.machine.tree.zxid, 1, (), c.SetData(b"/", b"sent", -1))
    messages = [
        c.Forward([write]),
        c.SessionHeartbeat(1, [2]),
        c.HeartbeatAck(1, 2, [3]),
        c.InvalidationAck({1: 2}),
    ]
    vectors = {
        "session": ann.session,
        "password": ann.password.hex(),
        "batches": [batch.hex() for batch in lone.log],
        "snapshot": lone.machine.snapshot().hex(),
        "messages": [c.encode(message).hex() for message in messages],
    }
    with Path(__file__).with_name("cell.json").open("x", encoding="utf-8") as file:
        print(json.dumps(vectors, indent=1), file=file)


if __name__ == "__main__":
    main()
