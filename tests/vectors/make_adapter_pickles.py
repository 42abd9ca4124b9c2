"""Writes adapter-pickles.json. Run it with release 0.3.0 (commit 0535a34e) on the path."""

import base64
import json
import pickle
from pathlib import Path
from typing import Any

from ringleader.compat import hashring, pymemcache, tooz, uhashring

NODES = ["a", "b", "c", "d"]
KEYS = [f"key:{number}" for number in range(200)]
RINGS: dict[str, Any] = {
    "uhashring": uhashring.HashRing(list(NODES), hash_fn="ketama", vnodes=2, replicas=3),
    "hashring": hashring.HashRing(list(NODES)),
    "tooz": tooz.HashRing(NODES, 4),
    "pymemcache": pymemcache.Hasher(list(NODES), seed=7),
}

found = {
    name: {
        "pickle": base64.b64encode(pickle.dumps(ring)).decode(),
        "owners": "".join(
            min(ring[key.encode()]) if name == "tooz" else ring.get_node(key) for key in KEYS
        ),
    }
    for name, ring in RINGS.items()
}
path = Path(__file__).with_name("adapter-pickles.json")
path.write_text(json.dumps(found, indent=1) + "\n", encoding="utf-8")
