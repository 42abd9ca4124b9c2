"""A service follows docs/howto/move-data.md, on random changes of several nodes.

Routers lag by one phase, copies arrive late and twice, and the move sometimes goes back.
"""

from __future__ import annotations

import random
from dataclasses import dataclass
from functools import partial
from typing import Any

import pytest
from support.scale import seeds

from ringleader import HashRing, Node, Replicas, errors, placement
from ringleader.placement import plan_phases

KEYS = [f"user:{number}" for number in range(120)]
KINDS = {
    "HashRing": partial(HashRing, vnodes=8),
    "HashRing balanced": partial(HashRing, vnodes=8, placement="balanced"),
    "KetamaRing": placement.KetamaRing,
    "KetamaRing libmemcached": partial(placement.KetamaRing, flavor="libmemcached"),
    "NginxRing": placement.NginxRing,
    "EnvoyRing": placement.EnvoyRing,
    "TokenRing": placement.TokenRing,
    "RedisSlots": placement.RedisSlots,
    "Maglev": partial(placement.Maglev, table_size=251),
    "JumpHash": placement.JumpHash,
    "Rendezvous": placement.Rendezvous,
    "Rendezvous pymemcache": partial(placement.Rendezvous, flavor="pymemcache"),
    "AnchorHash": placement.AnchorHash,
    "MementoHash": placement.MementoHash,
    "MultiProbe": placement.MultiProbe,
    "Partitions": lambda nodes: placement.Partitions(6, 3, nodes),
}
POLICIES = [2, 3, Replicas(3, "even-zone"), Replicas({"eu": 2, "us": 1})]


class WrongReadError(AssertionError):
    """A replica that is read has an old value, no value, or a deleted one."""


class Service:
    """Nodes that keep the higher version of each key. A deletion is the value None."""

    def __init__(self, chance: random.Random, names: set[str], down: list[str]) -> None:
        self.chance = chance
        self.nodes: dict[str, dict] = {name: {} for name in sorted(names) if name not in down}
        self.latest: dict[str, tuple] = {}
        self.version = 0
        self.copies: list[tuple[str, dict]] = []

    def merge(self, name: str, entries: dict) -> None:
        node = self.nodes[name]  # a node that is down is not there
        for key, entry in entries.items():
            if entry[0] > node.get(key, (0,))[0]:
                node[key] = entry

    def write(self, phase: Any, key: str, value: str | None) -> None:
        self.version += 1
        self.latest[key] = self.version, value
        for name in phase.writers(key):
            self.merge(name, {key: self.latest[key]})

    def check(self, phases: list, keys: list[str]) -> None:
        for phase in phases:
            for key in keys:
                assert phase.readers(key)
                for name in phase.readers(key):
                    if self.nodes[name].get(key) != self.latest[key]:
                        raise WrongReadError(f"{key} on {name}")

    def serve(self, phases: list, count: int) -> None:
        """Routers in these phases write, delete and read. An earlier copy may arrive again."""
        keys = self.chance.sample(KEYS, count)
        for key in keys:
            self.write(self.chance.choice(phases), key, self.chance.choice(["value", None]))
        if self.copies:
            self.merge(*self.chance.choice(self.copies))
        self.check(phases, keys)

    def work(self, phase: Any) -> None:
        arriving = []
        for transfer in phase.transfers:
            source = self.nodes[transfer.source]
            if entries := {key: source[key] for key in transfer.select(list(source))}:
                arriving.append((transfer.target, entries))
        self.serve([phase], 20)  # the copies are on their way
        for copy in arriving:
            self.merge(*copy)
        self.copies += arriving
        for drop in phase.drops:
            for key in drop.select(list(self.nodes[drop.node])):
                del self.nodes[drop.node][key]

    def follow(self, phases: Any, *, lags: bool = True, goes_back: bool = True) -> None:
        for key in KEYS:
            self.write(phases[0], key, "first")
        now, returns_left = 0, 3 * goes_back
        while now < len(phases) - 1:
            before = phases[now]
            if returns_left and before.action in ("copy", "switch") and self.chance.random() < 0.3:
                now, returns_left = now - 1, returns_left - 1
            else:
                now += 1
            if lags:
                self.serve([before, phases[now]], 30)
            for _ in range(self.chance.choice([1, 1, 2])):
                self.work(phases[now])
            self.check([phases[now]], KEYS)


def node(number: int) -> Node:
    return Node(f"10.0.0.{number}:11211", dc=("eu", "us")[number % 2], zone="abc"[number % 3])


def random_change(chance: random.Random, make: Any) -> tuple[Any, Any, list[str]]:
    """Two locators, and the names of the nodes that leave."""
    count = chance.choice([6, 7, 9])
    leaving = chance.sample(range(count), chance.choice([0, 1, 2]))
    staying = [number for number in range(count + chance.choice([2, 3])) if number not in leaving]
    old, new = (make([node(number) for number in part]) for part in (range(count), staying))
    return old, new, [node(number).name for number in leaving]


def move(chance: random.Random, old: Any, new: Any, policy: Any, down: list[str]) -> None:
    settings = {"max_concurrent_per_node": chance.choice([1, 2, 4])}
    if chance.random() < 0.3:
        settings |= {"bytes_per_share": 1000, "max_bytes_per_transfer": 60}
    service = Service(chance, {*old.names, *new.names}, down)
    service.follow(plan_phases(old, new, policy, down=down, **settings))
    for name, held in service.nodes.items():
        due = [key for key in KEYS if name in new.get_nodes(key, policy or 1)]
        assert held == {key: service.latest[key] for key in due}


@pytest.mark.parametrize("seed", seeds(range(12), 200))
def test_a_ring_changes(seed: int) -> None:
    chance = random.Random(seed)
    old, new, leaving = random_change(chance, KINDS["HashRing"])
    move(chance, old, new, POLICIES[seed % len(POLICIES)], leaving[: chance.randrange(2)])


@pytest.mark.parametrize("has_replicas", [False, True])
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("seed", seeds([0], 10))
def test_every_locator_changes(kind: str, has_replicas: bool, seed: int) -> None:
    chance = random.Random(f"{kind} {has_replicas} {seed}")
    old, new, leaving = random_change(chance, KINDS[kind])
    if has_replicas:
        move(chance, old, new, chance.choice(POLICIES), leaving[:1])
    else:
        move(chance, old, new, None, [])


def test_a_ring_becomes_another_algorithm() -> None:
    nodes = [node(number) for number in range(6)]
    for new in (placement.Rendezvous(nodes[1:]), HashRing(nodes[1:], seed=7)):
        move(random.Random(0), HashRing(nodes), new, 2, [nodes[0].name])


def test_a_locator_of_the_users_own() -> None:
    class Own:
        def __init__(self, count: int) -> None:
            ring = HashRing(map(node, range(count)))
            for name in dir(placement.BasicLocator):
                if not name.startswith("_"):
                    setattr(self, name, getattr(ring, name))
            self.ranges = ring.ranges

        def __len__(self) -> int:
            return len(self.names)

        def __getitem__(self, key: str) -> str:
            return self.get_node(key)

    move(random.Random(0), Own(4), Own(6), 2, [])


def test_a_node_that_is_down_stays_while_others_join() -> None:
    old, new = (HashRing(map(node, range(count)), vnodes=8) for count in (6, 9))
    move(random.Random(0), old, new, 3, [node(1).name])
    with pytest.raises(errors.SettingError, match="is down, but the new locator gives it data"):
        plan_phases(new, old, 3, down=[node(1).name])


# --- simpler recipes, which the test must reject --------------------------------------------------


@dataclass
class Routing:
    """A phase in which the keys `both` are written to both sides, and `moved` use only the new."""

    plan: Any
    both: set[str]
    moved: set[str]
    transfers: tuple = ()
    drops: tuple = ()

    def _replicas(self, key: str) -> tuple[list[str], list[str]]:
        keys = self.plan.movement.of([key])
        old, new = ([keys.names[at] for at in rows[0]] for rows in (keys.before, keys.after))
        return old, new

    def readers(self, key: str) -> list[str]:
        return self._replicas(key)[key in self.moved]

    def writers(self, key: str) -> list[str]:
        old, new = self._replicas(key)
        return old + new if key in self.both else self.readers(key)


def copied_in(steps: Any) -> set[str]:
    return {key for step in steps for transfer in step.transfers for key in transfer.select(KEYS)}


def switch_after_each_copy(plan: Any) -> list[Routing]:
    """The ranges of a step switch once its transfers have run, even if they need another copy."""
    phases = [Routing(plan, set(), set())]
    for at, step in enumerate(plan.steps):
        before, after = copied_in(plan.steps[:at]), copied_in(plan.steps[: at + 1])
        phases.append(Routing(plan, copied_in([step]), before, transfers=step.transfers))
        phases.append(Routing(plan, set(), after, drops=step.drops))
    return phases


def switch_reads_and_writes_at_once(plan: Any) -> list[Routing]:
    """A range waits for its last copy. Then it is neither read from nor written to the old side."""
    phases = [Routing(plan, set(), set())]
    for at in range(len(plan.steps) + 1):
        moved = copied_in(plan.steps[:at]) - copied_in(plan.steps[at:])
        both = copied_in(plan.steps[: at + 1]) - moved
        transfers = plan.steps[at].transfers if at < len(plan.steps) else ()
        phases.append(Routing(plan, both, moved, transfers, plan.steps[at - 1].drops if at else ()))
    return phases


def follow_recipe(recipe: Any, joining: list[str], *, lags: bool) -> None:
    names = ["eu-1", "eu-2", "us-1", "us-2"]
    old, new = (HashRing(Node(it, dc=it[:2]) for it in part) for part in (names, names + joining))
    plan = old.diff(new, Replicas({"eu": 2, "us": 1})).plan()
    Service(random.Random(0), set(new.names), []).follow(recipe(plan), lags=lags, goes_back=False)


@pytest.mark.ci
def test_a_range_must_wait_for_its_last_copy() -> None:
    follow_recipe(switch_after_each_copy, ["eu-3"], lags=False)
    with pytest.raises(WrongReadError):
        follow_recipe(switch_after_each_copy, ["eu-3", "us-3"], lags=False)
    follow_recipe(lambda plan: plan.phases, ["eu-3", "us-3"], lags=True)


@pytest.mark.ci
def test_reads_must_switch_before_writes() -> None:
    follow_recipe(switch_reads_and_writes_at_once, ["eu-3", "us-3"], lags=False)
    with pytest.raises(WrongReadError):
        follow_recipe(switch_reads_and_writes_at_once, ["eu-3", "us-3"], lags=True)
