"""Writes released.json: the public names of a release, and pickles that it made.

    git archive 7056923 python/ringleader | tar x -C OLD
    RINGLEADER_PURE=1 PYTHONPATH=OLD/python python tests/vectors/make_released.py

Run it for a new release only, with the source of that release: what stands in the file is promised.
"""

from __future__ import annotations

import base64
import importlib
import json
import pickle
from pathlib import Path
from typing import Any, TypeVar

from ringleader import placement
from ringleader.placement import Node, Replicas

MODULES = {
    "ringleader": ". placement availability consensus consensus.raft consensus.paxos errors keys "
    "hashing",
    "ringleader.placement": "ring node topology jump maglev multiprobe rendezvous anchor memento "
    "ketama nginx envoy tokens slots partitions bounded bounded_keys plan located",
    "ringleader.consensus": "log ready quorum driver wire membership raft.messages raft.wire "
    "raft.groups paxos.ballot paxos.messages paxos.wire paxos.decree",
    "ringleader.storage": "wal directory files memory record",
    "ringleader.sim": "user runner linearizability transcript",
}
LOCATORS = (
    "HashRing Maglev MultiProbe Rendezvous AnchorHash MementoHash JumpHash KetamaRing NginxRing "
    "EnvoyRing TokenRing RedisSlots"
)
KEYS = [f"key-{number}" for number in range(16)]


def public(name: str) -> list[str]:
    """The names that a module gives to others."""
    module = importlib.import_module(name)
    if hasattr(module, "__all__"):
        return sorted(module.__all__)
    own = [key for key, value in vars(module).items() if getattr(value, "__module__", "") == name]
    types = {key for key in own if isinstance(getattr(module, key), TypeVar)}
    return sorted(key for key in own if not key.startswith("_") and key not in types)


def made() -> dict[str, Any]:
    nodes = [
        Node("a", dc="eu", zone="1"),
        Node("b", dc="eu", zone="2", weight=2),
        Node("c", dc="us", zone="1"),
    ]
    things: dict[str, Any] = {"Node": nodes[1], "Replicas": Replicas(2)}
    for name in LOCATORS.split():
        try:
            things[name] = getattr(placement, name)(nodes)
        except ValueError:  # this one knows no weights
            things[name] = getattr(placement, name)(["a", "b", "c"])
    things["Partitions"] = partitions = placement.Partitions(6, replicas=2)
    partitions.add_nodes(nodes)
    partitions.rebalance()
    return things


def main() -> None:
    names = {}
    for package, modules in MODULES.items():
        for module in modules.split():
            name = f"{package}.{module}" if module != "." else package
            names[name] = public(name)
    pickles = {}
    for name, thing in made().items():
        is_locator = hasattr(thing, "get_node")
        pickles[name] = {
            "pickle": base64.b64encode(pickle.dumps(thing, 4)).decode(),
            "owners": [thing.get_node(key) for key in KEYS] if is_locator else None,
            "text": None if is_locator else repr(thing),
        }
    text = json.dumps({"names": names, "pickles": pickles}, indent=1)
    Path(__file__).with_name("released.json").write_text(text + "\n", encoding="utf-8")


if __name__ == "__main__":
    main()
