"""Writes a log of replicated objects, and the snapshot at its end.

objects.json records format 1, objects_changes.json format 2, and objects_indexed.json the rows of
feature level 7. objects_schemes.json has the schemes of indexes. A file that exists stays as it is,
so give a new format a new name.

    PYTHONPATH=tests python tests/vectors/make_objects.py
"""

import json
from pathlib import Path

from services.objects.test_changed_classes import schemes
from services.objects.test_rows import indexed, recorded
from support.object_shard import every_verb


def main() -> None:
    shard = every_verb()
    replayed = {
        "entries": [entry.hex() for entry in shard.log],
        "snapshot": shard.leader.snapshot().hex(),
    }
    for name, vectors in (
        ("objects.json", replayed),
        ("objects_changes.json", recorded()),
        ("objects_indexed.json", indexed()),
        ("objects_schemes.json", schemes()),
    ):
        if not (path := Path(__file__).with_name(name)).exists():
            path.write_text(json.dumps(vectors, indent=1) + "\n", "utf-8")


if __name__ == "__main__":
    main()
