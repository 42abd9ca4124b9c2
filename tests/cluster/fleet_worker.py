"""A worker of fleet.py, which notes what it owns until SIGTERM. Null stands for no change."""

import json
import os
import signal
import ssl
import sys
import time
from contextlib import suppress
from pathlib import Path

from ringleader import errors, live
from ringleader.locks.protocol import session

hosts, name, folder, partitions, timeout, bug = sys.argv[1:]
if bug == "ignores-the-clock":
    session.SAFE = session.LOST = 99
stops, owner, before = [], None, None
signal.signal(signal.SIGTERM, lambda *_: stops.append(True))
settings = {
    "partitions": int(partitions),
    "timeout": float(timeout),
    "password": Path(folder, "password").read_text("utf-8"),
    "tls": ssl.create_default_context(cafile=f"{folder}/ca.pem"),
}
with open(f"{folder}/{name}-{os.getpid()}.seen", "w", 1, encoding="utf-8") as seen:
    while not (stops or owner):
        with suppress(errors.CellUnavailable):
            owner = live.own(hosts, "/fleet", name, **settings)
    while not stops:
        asked_s, owned, answered_s = time.monotonic(), owner.owned, time.monotonic()
        print(json.dumps([asked_s, answered_s, None if owned == before else owned]), file=seen)
        before = owned
        time.sleep(0.01)
