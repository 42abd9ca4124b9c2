"""Writes durable-log.json. Run it with release 0.9.0 (commit 87cab568) on the path."""

import base64
import json
import pickle
import tempfile
from pathlib import Path
from typing import Any

from ringleader import reference
from ringleader.consensus import Log
from ringleader.storage import DurableLog

CHANGES = [
    ("append", 1, [b"one", b"two", b"three"]),
    ("append", 2, [b"", b"five", b"dropped"]),
    ("truncate", 6),
    ("compact", 2),
    ("append", 3, [b"six", b"dropped too"]),
    ("truncate", 7),
]


def text(data: bytes) -> str:
    return base64.b64encode(data).decode()


def stored(path: Path) -> dict[str, Any]:
    """A file as its size, and its bytes without the zeros at its end."""
    data = path.read_bytes()
    return {"bytes": len(data), "start": text(data.rstrip(b"\0"))}


logs: dict[str, Any] = {"compiled": Log(), "reference": reference.Log()}
with tempfile.TemporaryDirectory() as folder:
    for kind, *arguments in CHANGES:
        with DurableLog(folder) as log:  # each opening begins a segment
            for each in log, *logs.values():
                getattr(each, kind)(*arguments)
    DurableLog(folder).close()
    files = {path.name: stored(path) for path in sorted(Path(folder).iterdir())}
del files["LOCK"]

found = {
    "entries": [[at, logs["compiled"].term(at), data.decode()] for at, data in logs["compiled"]],
    "folder": files,
    "pickles": {name: text(pickle.dumps(log)) for name, log in logs.items()},
}
path = Path(__file__).with_name("durable-log.json")
path.write_text(json.dumps(found, indent=1) + "\n", encoding="utf-8")
