"""The spreads "even-zone" and "even-dc"."""

import pickle
import random
from collections import Counter
from itertools import combinations
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from ringleader import HashRing, Node, Replicas, errors, placement

pytestmark = pytest.mark.usefixtures("numbers_ignore_zones")

NODES = [Node(f"n{at:02}", dc=f"d{at % 3}", zone=f"z{at % 3}") for at in range(12)]


@pytest.mark.parametrize("make", [HashRing, placement.Rendezvous, placement.JumpHash])
@pytest.mark.parametrize("across", ["zone", "dc"])
def test_five_in_three_places(make: Any, across: str) -> None:
    def shapes(spread: str) -> set[tuple[int, ...]]:
        rows = make(NODES).lookup_replicas(np.arange(200), Replicas(5, spread))
        return {tuple(sorted(np.bincount(row % 3))) for row in rows}

    assert shapes(across) == {(1, 2, 2), (1, 1, 3)}
    assert shapes(f"even-{across}") == {(1, 2, 2)}


@pytest.mark.ci
@pytest.mark.parametrize("spread", ["even-zone", "even-dc"])
def test_it_is_the_first_of_the_most_even_sets(spread: str) -> None:
    def cost(some: tuple[Node, ...]) -> list[int]:
        dcs = Counter(node.dc for node in some if spread == "even-dc")
        zones = Counter((node.dc, node.zone) for node in some)
        return [sum(n * n for n in counts.values()) for counts in (dcs, zones)]

    rng = random.Random(1)
    for key in range(300):
        nodes = [Node(str(at), dc=rng.choice("aabc"), zone=rng.choice("xxyz")) for at in range(9)]
        ring, policy = HashRing(nodes, vnodes=3), Replicas(rng.randint(1, 9), spread)
        order = [ring.node(name) for name in ring.get_nodes(key, 9)]
        best = list(min(combinations(order, policy.total), key=cost))
        assert policy.choose(order) == best
        assert ring.get_nodes(key, policy) == [node.name for node in best]
        assert [nodes[at] for at in ring.lookup_replicas([key] * 30, policy)[-1]] == best


def test_by_datacenter() -> None:
    ring = HashRing(Node(str(at), dc="abc"[at % 3], zone="xy"[at % 2]) for at in range(24))
    policy = Replicas({"a": 4, "b": 3}, "even-zone")
    for key in range(30):
        chosen = policy.choose(map(ring.node, ring.get_nodes(key, 24)))
        assert [node.name for node in chosen] == ring.get_nodes(key, policy)
        assert sorted(Counter((node.dc, node.zone) for node in chosen).values()) == [1, 2, 2, 2]
    with pytest.raises(errors.PolicyError, match="requires a total"):
        Replicas({"a": 1}, "even-dc")


@pytest.mark.ci
def test_a_balanced_ring_from_a_file(tmp_path: Path) -> None:
    text = '[ring]\nplacement="balanced"\nvnodes=16\nreplicas="5"\nspread="even-zone"\n'
    text += "".join(f'[[node]]\nname="{node.name}"\nzone="{node.zone}"\n' for node in NODES)
    (tmp_path / "ring.toml").write_text(text, encoding="utf-8")
    ring = pickle.loads(pickle.dumps(placement.load_ring(tmp_path / "ring.toml")))
    assert ring.replicas == Replicas(5, "even-zone")
    assert ring.stats(ring.replicas).peak_to_mean < 1.05
