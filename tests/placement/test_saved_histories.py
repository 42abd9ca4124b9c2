"""Every locator that changes can reach loads what it saved, and gives the same owners."""

import pickle
from contextlib import suppress
from functools import partial

import numpy as np
import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)
from placement.test_locators import KINDS
from support.scale import scaled

from ringleader import HashRing, Node, Replicas
from ringleader.errors import RingleaderError
from ringleader.placement import Partitions

pytestmark = pytest.mark.usefixtures("numbers_ignore_zones")

KEYS = np.random.default_rng(3).integers(0, 2**64, 300, dtype=np.uint64)
POLICIES = [
    Replicas(3, "even-zone"),
    Replicas(3, "zone"),
    Replicas(2, "zone"),
    Replicas(2, "node"),
    Replicas({"eu": 2, "us": 1}, "even-zone"),
]
MAKERS = {kind.name: kind.make for kind in KINDS} | {
    "Partitions": lambda nodes: Partitions(4, 1, nodes),
    **{
        f"balanced for {policy}": partial(HashRing, vnodes=8, placement="balanced", replicas=policy)
        for policy in POLICIES
    },
}
# Zones get equal tokens if their nodes weigh the same, so most nodes do.
weights = st.sampled_from([1, 1, 1, 1, 0, 0.5, 3])
zones = st.sampled_from(["z0", "z1", "z2"])
dcs = st.sampled_from(["eu", "eu", "eu", "us"])


def answers(locator):
    """The owners and the replicas of the keys, or the type of error that each lookup raises."""
    found = []
    for wanted in (1, 2, getattr(locator, "replicas", None)):
        if isinstance(wanted, int | Replicas):
            try:
                found.append(locator.lookup_replicas(KEYS, wanted).tolist())
            except RingleaderError as error:
                found.append(type(error))
    return found


def check_loads(locator):
    saved = locator.to_bytes()
    for loaded in (type(locator).from_bytes(saved), pickle.loads(pickle.dumps(locator))):
        assert loaded.nodes == locator.nodes
        assert loaded.to_bytes() == saved
        assert answers(loaded) == answers(locator)


class History(RuleBasedStateMachine):
    """Changes a locator. A change that this kind of locator refuses leaves it as it was."""

    def __init__(self, make):
        super().__init__()
        self.make, self.added = make, 0

    def new_node(self, zone, weight=1, dc="eu"):
        self.added += 1
        return Node(f"10.0.0.{self.added}:11211", weight, dc, zone)

    def change(self, method, *args, **kwargs):
        if hasattr(self.locator, method):
            with suppress(RingleaderError):
                getattr(self.locator, method)(*args, **kwargs)

    def name(self, at):
        return self.locator.names[at % len(self.locator.names)]

    @initialize(count=st.integers(2, 6))
    def start(self, count):
        self.locator = self.make([self.new_node(f"z{at % 3}") for at in range(count)])

    @rule(zone=zones, weight=weights, dc=dcs)
    def add(self, zone, weight, dc):
        self.change("add_node", self.new_node(zone, weight, dc))

    @precondition(lambda self: self.locator.names)
    @rule(at=st.integers(0, 9))
    def remove(self, at):
        self.change("remove_node", self.name(at))

    @precondition(lambda self: self.locator.names)
    @rule(at=st.integers(0, 9), weight=weights)
    def reweigh(self, at, weight):
        self.change("set_weight", self.name(at), weight)

    @precondition(lambda self: self.locator.names)
    @rule(at=st.integers(0, 9), zone=zones, dc=dcs)
    def move(self, at, zone, dc):
        self.change("update_node", self.name(at), zone=zone, dc=dc)

    @rule(step=st.integers(1, 3), new=st.lists(zones, max_size=2))
    def replace(self, step, new):
        self.change("set_nodes", [*self.locator.nodes[1::step], *map(self.new_node, new)])

    @precondition(lambda self: isinstance(self.locator, Partitions))
    @rule()
    def rebalance(self):
        self.change("rebalance")

    @rule()
    def go_on_from_the_bytes(self):
        self.locator = type(self.locator).from_bytes(self.locator.to_bytes())

    @invariant()
    def loads(self):
        check_loads(self.locator)


@pytest.mark.ci(
    "EnvoyRing",
    "balanced for Replicas(3, spread='even-zone')",
    "balanced for Replicas(3, spread='zone')",
    "balanced for Replicas(2, spread='zone')",
    "balanced for Replicas(2, spread='node')",
    "balanced for Replicas({'eu': 2, 'us': 1}, spread='even-zone')",
)
@pytest.mark.parametrize("kind", MAKERS)
def test_whatever_changes_reach_loads(kind):
    examples = scaled(25 if kind.startswith("balanced") else 4, 100)
    run_state_machine_as_test(
        partial(History, MAKERS[kind]),
        settings=settings(max_examples=examples, stateful_step_count=8, deadline=None),
    )


def test_a_node_that_inherits_a_token_which_it_has_already():
    nodes = [Node(f"node-{number}", zone=f"zone-{number % 3}") for number in range(4)]
    ring = HashRing(nodes, placement="balanced", replicas=Replicas(3, "even-zone"))
    ring.remove_node("node-1")
    points = list(zip(ring.tokens.tolist(), ring.token_owners.tolist(), strict=True))
    assert len(set(points)) < len(points)
    check_loads(ring)
