"""Writes objects.json: a log of replicated objects, and the snapshot at its end.

The file records format 1. Run this only to record a new format under a new name.

    PYTHONPATH=tests python tests/vectors/make_objects.py
"""

from __future__ import annotations

import json
from pathlib import Path

from support.object_shard import every_verb


def main() -> None:
    shard = every_verb()
    vectors = {
        "entries": [entry.hex() for entry in shard.log],
        "snapshot": shard.leader.snapshot().hex(),
    }
    with Path(__file__).with_name("objects.json").open("x", encoding="utf-8") as file:
        file.write(json.dumps(vectors, indent=1) + "\n")


if __name__ == "__main__":
    main()
