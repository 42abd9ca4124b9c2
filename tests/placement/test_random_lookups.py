"""On random fleets of every locator, columns of any length get the answers of single keys.

Nodes without keys are often the first or the last ones, because a kernel's tables may end there.
The sanitizers run this file, also on free-threaded Python.
"""

import random
from typing import Any

import numpy as np
import pytest
from placement.test_exclusion import FORMS
from placement.test_locators import KINDS, Kind, of_kinds
from support.scale import seeds

from ringleader import Node, Replicas, kernels

pytestmark = pytest.mark.usefixtures("numbers_ignore_zones")

#: These have no nodes of weight 0.
UNWEIGHTED = ("JumpHash", "Rendezvous pymemcache", "TokenRing")
#: A long column has more keys than a block of the kernels, and than there are nodes.
LENGTHS = (0, 1, 30) if kernels.PURE else (0, 1, 30, 300, 3000)


def some_of(chance: random.Random, names: list[str], where: str) -> list[str]:
    count = chance.randint(1, len(names) // 3)
    if where == "any":
        return chance.sample(names, count)
    return names[:count] if where == "first" else names[-count:]


def check(locator: Any, keys: list[str], **options: Any) -> None:
    names, policy = np.array(locator.names), Replicas(3, "zone")
    owners = [locator.get_node(key, **options) for key in keys]
    assert not set(owners) & set(options.get("exclude", ()))
    assert locator.lookup_names(keys, **options).tolist() == owners
    assert locator.lookup_names(np.array(keys, "S"), **options).tolist() == owners
    assert locator.snapshot(**options).lookup_names(keys).tolist() == owners
    assert names[locator.lookup(keys, **options)].tolist() == owners
    groups = locator.group_keys(keys, **options)
    assert {key: name for name in groups for key in groups[name]} == dict(
        zip(keys, owners, strict=True)
    )
    for n in (3, policy):
        rows = names[locator.lookup_replicas(keys, n, **options)].tolist()
        assert rows[:300] == [locator.get_nodes(key, n, **options) for key in keys[:300]]


@pytest.mark.ci
@pytest.mark.daily(every=13)
@of_kinds(KINDS)
@pytest.mark.parametrize("where", ["last", "first", "any"])
@pytest.mark.parametrize("seed", seeds([0], 20))
def test_columns_answer_as_single_keys(kind: Kind, where: str, seed: int) -> None:
    chance = random.Random(f"{kind.name} {where} {seed}")
    names = [f"10.0.0.{number}:11211" for number in range(100, 100 + chance.randint(14, 70))]
    idle = [] if kind.name in UNWEIGHTED else some_of(chance, names, where)
    for weightless in ([], idle):
        nodes = [Node(it, int(it not in weightless), zone=chance.choice("abcd")) for it in names]
        locator = kind.make(nodes)
        exclude = chance.choice(FORMS)(some_of(chance, names, where))
        for length in LENGTHS:
            keys = [f"user:{chance.getrandbits(40)}" for _ in range(length)]
            check(locator, keys)
            check(locator, keys, exclude=exclude)
