"""Writes dropins.json: the nodes that uhashring, hashring and tooz choose for 200 keys.

    pip install uhashring hashring tooz
    python tests/vectors/make_dropins.py

Each answer is one digit, the index of the node. Nothing of ringleader is imported.
"""

import json
from importlib import metadata
from pathlib import Path

import hashring
import tooz.hashring
import uhashring

WEIGHTS = {"cache-a": 1, "cache-b": 1, "cache-c": 2, "cache-d": 3}
KEYS = [f"user:{number}" for number in range(200)]

weighted = tooz.hashring.HashRing([])
for name, weight in WEIGHTS.items():
    weighted.add_node(name, weight)
lookups = {
    "uhashring": uhashring.HashRing(WEIGHTS).get_node,
    "uhashring-ketama": uhashring.HashRing(WEIGHTS, hash_fn="ketama").get_node,
    "hashring": hashring.HashRing(list(WEIGHTS), WEIGHTS).get_node,
    "tooz": lambda key: weighted[key.encode()].pop(),
}
vectors = {
    "versions": {name: metadata.version(name) for name in ("uhashring", "hashring", "tooz")},
    "weights": WEIGHTS,
    "keys": "user:0 to user:199",
    "owners": {
        name: "".join(str(list(WEIGHTS).index(lookup(key))) for key in KEYS)
        for name, lookup in lookups.items()
    },
}
Path(__file__).with_name("dropins.json").write_text(json.dumps(vectors, indent=1) + "\n", "utf-8")
