"""A worker of fleet.py, which notes what it owns until SIGTERM. Null stands for no change."""

import json
import os
import signal
import ssl
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

from ringleader import errors, live
from ringleader.locks.protocol import session

hosts, name, folder, partitions, timeout, sickness = sys.argv[1:]


def load(partition, token):
    if sickness == "cannot-load":
        raise OSError("the database refuses the password")
    if sickness == "hangs":
        threading.Event().wait()


if sickness == "ignores-the-clock":
    session.SAFE = session.LOST = 99
stops, owner, before = [], None, None
signal.signal(signal.SIGTERM, lambda *_: stops.append(True))
settings = {"partitions": int(partitions), "timeout": float(timeout), "on_gain": load}
if Path(folder, "password").exists():
    settings["password"] = Path(folder, "password").read_text("utf-8")
    settings["tls"] = ssl.create_default_context(cafile=f"{folder}/ca.pem")
with open(f"{folder}/{name}-{os.getpid()}.seen", "w", 1, encoding="utf-8") as seen:
    while not (stops or owner):
        with suppress(errors.CellUnavailable):
            owner = live.own(hosts, "/fleet", name, **settings)
    while not stops:
        asked_s, owned, answered_s = time.monotonic(), owner.owned, time.monotonic()
        print(json.dumps([asked_s, answered_s, None if owned == before else owned]), file=seen)
        before = owned
        time.sleep(0.01)
