"""Writes released.json: pickles that a release has made.

    git archive 7056923 python/ringleader | tar x -C OLD
    RINGLEADER_PURE=1 PYTHONPATH=OLD/python python tests/vectors/make_released.py

Run it for a new release only, with the source of that release: what stands in the file is promised.
"""

import base64
import json
import pickle
from pathlib import Path
from typing import Any

from ringleader import placement
from ringleader.placement import Node, Replicas

LOCATORS = (
    "HashRing Maglev MultiProbe Rendezvous AnchorHash MementoHash JumpHash KetamaRing NginxRing "
    "EnvoyRing TokenRing RedisSlots"
)
KEYS = [f"key-{number}" for number in range(16)]


def made() -> dict[str, Any]:
    nodes = [
        Node("a", dc="eu", zone="1"),
        Node("b", dc="eu", zone="2", weight=2),
        Node("c", dc="us", zone="1"),
    ]
    things: dict[str, Any] = {"Node": nodes[1], "Replicas": Replicas(2)}
    for name in LOCATORS.split():
        settings = {"flavor": "libketama"} if name == "KetamaRing" else {}
        try:
            things[name] = getattr(placement, name)(nodes, **settings)
        except ValueError:  # this one knows no weights
            things[name] = getattr(placement, name)(["a", "b", "c"])
    things["Partitions"] = partitions = placement.Partitions(6, replicas=2)
    partitions.add_nodes(nodes)
    partitions.rebalance()
    return things


def main() -> None:
    pickles = {}
    for name, thing in made().items():
        is_locator = hasattr(thing, "get_node")
        pickles[name] = {
            "pickle": base64.b64encode(pickle.dumps(thing, 4)).decode(),
            "owners": [thing.get_node(key) for key in KEYS] if is_locator else None,
            "text": None if is_locator else repr(thing),
        }
    text = json.dumps({"pickles": pickles}, indent=1)
    Path(__file__).with_name("released.json").write_text(text + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
