"""Writes plan-pickles.json. Run it with release 0.11.0 (commit 7fe9a7bb) on the path."""

import base64
import hashlib
import json
import pickle
import zlib
from pathlib import Path

from ringleader import HashRing, Node, Replicas

KEYS = [f"user:{number}" for number in range(100)]
NODES = [Node(f"{dc}-{number}", dc=dc) for number in (1, 2, 3) for dc in ("eu", "us")]
OLD, NEW, REST = (HashRing(nodes, vnodes=4) for nodes in (NODES[:4], NODES, NODES[2:]))
PLANS = {
    "owners": lambda: OLD.diff(NEW).plan(),
    "policy": lambda: OLD.diff(NEW, Replicas({"eu": 2, "us": 1}, "node")).plan(
        max_concurrent_per_node=2
    ),
    "down": lambda: OLD.diff(REST, Replicas(2, "node"), down=["eu-1", "us-1"]).plan(),
}


def digest(plan) -> str:
    """A digest of all that the plan and its phases answer."""
    answers = [plan.to_json(), repr(plan.movement), plan.movement.of(KEYS).count, plan.settings]
    for phase in plan.phases:
        answers += [repr(phase), [(phase.readers(key), phase.writers(key)) for key in KEYS]]
        answers += [phase.lookup_readers(KEYS).tolist(), phase.lookup_writers(KEYS).tolist()]
        answers += [work.select(KEYS) for work in (*phase.transfers, *phase.drops)]
    return hashlib.sha256(repr(answers).encode()).hexdigest()


if __name__ == "__main__":
    found = {}
    for name, make in PLANS.items():
        plan = make()
        found[name] = {"digest": digest(plan)}
        found[name]["pickle"] = base64.b64encode(zlib.compress(pickle.dumps(plan))).decode()
    path = Path(__file__).with_name("plan-pickles.json")
    path.write_text(json.dumps(found, indent=1) + "\n", encoding="utf-8")
