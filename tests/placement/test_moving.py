"""A service follows docs/howto/move-data.md, on random changes of nodes and policies.

support/moving_service.py has the model and its faults.
"""

import random
from dataclasses import dataclass
from functools import partial
from typing import Any

import pytest
from support.moving_service import KEYS, QuorumService, Service, WrongReadError
from support.scale import seeds

from ringleader import HashRing, Node, Replicas, errors, placement
from ringleader.placement import plan_phases
from ringleader.placement.owners import NO_NODE

pytestmark = pytest.mark.usefixtures("numbers_ignore_zones")

KINDS = {
    "HashRing": partial(HashRing, vnodes=8),
    "HashRing balanced": partial(HashRing, vnodes=8, placement="balanced"),
    "KetamaRing": partial(placement.KetamaRing, flavor="libketama"),
    "KetamaRing libmemcached": partial(placement.KetamaRing, flavor="libmemcached"),
    "NginxRing": placement.NginxRing,
    "EnvoyRing": placement.EnvoyRing,
    "TokenRing": placement.TokenRing,
    "RedisSlots": placement.RedisSlots,
    "Maglev": partial(placement.Maglev, table_size=251),
    "JumpHash": placement.JumpHash,
    "Rendezvous": placement.Rendezvous,
    "Rendezvous pymemcache": partial(placement.Rendezvous, flavor="pymemcache", other_keys="bytes"),
    "AnchorHash": placement.AnchorHash,
    "MementoHash": placement.MementoHash,
    "MultiProbe": placement.MultiProbe,
    "Partitions": lambda nodes: placement.Partitions(6, 3, nodes),
}
POLICIES = [2, 3, Replicas(3, "even-zone"), Replicas({"eu": 2, "us": 1})]


def node(number: int) -> Node:
    return Node(f"10.0.0.{number}:11211", dc=("eu", "us")[number % 2], zone="abc"[number % 3])


def random_change(chance: random.Random, make: Any) -> tuple[Any, Any, list[str]]:
    """Two locators, and the names of the nodes that leave."""
    count = chance.choice([6, 7, 9])
    leaving = chance.sample(range(count), chance.choice([0, 1, 2]))
    staying = [number for number in range(count + chance.choice([2, 3])) if number not in leaving]
    old, new = (make([node(number) for number in part]) for part in (range(count), staying))
    return old, new, [node(number).name for number in leaving]


def random_settings(chance: random.Random) -> dict[str, Any]:
    if chance.random() < 0.3:
        return {"one_step": True}
    settings = {"max_concurrent_per_node": chance.choice([1, 2, 4])}
    if chance.random() < 0.3:
        settings |= {"bytes_per_share": 1000, "max_bytes_per_transfer": 60}
    return settings


def assert_placed(service: Service, locator: Any, policy: Any) -> None:
    """Each live node has exactly its keys, and no acknowledged write is missing."""
    for name, held in service.nodes.items():
        assert set(held) == {key for key in KEYS if name in locator.get_nodes(key, policy or 1)}
        assert all(entry[0] >= service.acknowledged[key][0] for key, entry in held.items())


def move(
    chance: random.Random, old: Any, new: Any, policy: Any, down: list[str], new_policy: Any = None
) -> None:
    settings = random_settings(chance)
    phases = plan_phases(old, new, policy, new_policy=new_policy, down=down, **settings)
    service = Service(chance, {*old.names, *new.names}, down)
    service.fill(phases)
    service.follow(phases)
    assert_placed(service, new, new_policy or policy)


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
        move(chance, old, new, 1 if kind == "Partitions" else None, [])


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


# --- refills --------------------------------------------------------------------------------------


def refill(seed: int, kind: str, deaths: int, *, is_named: bool = True) -> None:
    """A node loses its data, and maybe the nodes and the policy change too."""
    chance = random.Random(seed)
    old, new, _ = random_change(chance, KINDS[kind])
    new = chance.choice([old, new])
    policy, new_policy = chance.choices(POLICIES[1:], k=2)
    if deaths > 1:
        policy = new_policy = 2
    empty = chance.choice(sorted({*old.names} & {*new.names}))
    settings = random_settings(chance) | {"refill": [empty] if is_named else []}
    phases = plan_phases(old, new, policy, new_policy=new_policy, **settings)
    names = sorted({*old.names, *new.names})
    service = Service(chance, {*names}, [])
    service.fill(plan_phases(old, old, policy))
    service.nodes[empty].clear()
    service.announced.clear()  # the node refuses the earlier tokens
    dying = {name: chance.randrange(len(phases)) for name in chance.sample(names, deaths)}
    service.follow(phases, deaths=dying)
    if deaths < 2:
        assert_placed(service, new, new_policy)
    for phase in (each.phase for each in service.announced):
        for one, many in [
            (phase.readers, phase.lookup_readers),
            (phase.writers, phase.lookup_writers),
        ]:
            rows = [[phase.names[at] for at in row if at != NO_NODE] for row in many(KEYS).tolist()]
            assert rows == [*map(one, KEYS)]


@pytest.mark.parametrize("seed", seeds(range(len(KINDS)), 400))
def test_a_node_is_refilled(seed: int) -> None:
    refill(seed, list(KINDS)[seed % len(KINDS)], seed % 3)


def test_an_empty_node_that_is_not_refilled_gives_wrong_reads() -> None:
    with pytest.raises(WrongReadError):
        refill(0, "HashRing", 0, is_named=False)


@pytest.mark.parametrize("kind", ["HashRing", "Rendezvous"])
def test_a_refill_without_a_source_is_refused(kind: str) -> None:
    old, fewer = (KINDS[kind]([*map(node, range(first, 6))]) for first in (0, 1))
    first, second, third = (node(number).name for number in range(3))
    for new, policy, down, empty in [
        (old, None, [], [first]),
        (old, 2, [], old.names),
        (old, 2, old.names[1:], [first]),
        (old, 3, [second], [second]),
        (fewer, 3, [], [first, third]),
    ]:
        with pytest.raises(errors.SettingError, match="refill"):
            plan_phases(old, new, policy, down=down, refill=empty)
    with pytest.raises(errors.NodeTypeError, match="refill is one name"):
        plan_phases(old, old, 3, refill=first)


def test_a_whole_datacenter_is_refilled() -> None:
    ring, policy = KINDS["HashRing"](map(node, range(8))), Replicas({"eu": 1, "us": 1})
    empty = [each.name for each in ring.nodes if each.dc == "us"]
    service = Service(random.Random(0), {*ring.names}, [])
    phases = plan_phases(ring, ring, policy, refill=empty)
    service.fill(phases)
    assert not any(service.nodes[name] for name in empty)
    service.follow(phases)
    assert_placed(service, ring, policy)


# --- other policies -------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", seeds(range(len(KINDS)), 400))
def test_the_policy_changes(seed: int) -> None:
    chance = random.Random(seed)
    old, new, _ = random_change(chance, list(KINDS.values())[seed % len(KINDS)])
    before, after = chance.sample([1, Replicas({"eu": 2}), *POLICIES], 2)
    move(chance, old, chance.choice([old, new, new]), before, [], after)


@pytest.mark.parametrize(("before", "after"), [(2, 3), (3, 2)])
def test_partitions_get_another_number_of_replicas(before: int, after: int) -> None:
    old = placement.Partitions(6, before, map(node, range(7)))
    new = old.copy()
    new.set_replicas(after)
    new.rebalance()
    move(random.Random(0), old, new, before, [], after)
    for policy in (before, after):
        with pytest.raises(errors.PolicyError, match=f"policy={before} and new_policy={after}"):
            plan_phases(old, new, policy)
        with pytest.raises(errors.PolicyError, match="new_policy"):
            _ = old.diff(new, policy).plan().phases


def move_with_quorums(seed: int, counts: tuple[int, int], kind: Any = QuorumService) -> None:
    chance = random.Random(seed)
    old, new, _ = random_change(chance, KINDS[("HashRing", "Rendezvous")[seed % 2]])
    phases = plan_phases(old, new, counts[0], new_policy=counts[1], one_step=True)
    names = sorted({*old.names, *new.names})
    service = kind(chance, set(names), counts)
    service.fill(phases)
    deaths = {chance.choice(names): chance.randrange(4)} if min(counts) > 2 else {}
    service.follow(phases, deaths=deaths)


@pytest.mark.parametrize("counts", [(3, 3), (1, 3), (3, 5), (3, 2), (3, 1), (5, 3)], ids=str)
@pytest.mark.parametrize("seed", seeds([0], 40))
def test_quorums(counts: tuple[int, int], seed: int) -> None:
    move_with_quorums(seed, counts)


# --- deaths ---------------------------------------------------------------------------------------


def move_with_deaths(seed: int, kind: str, policies: Any, count: int, model: Any = Service) -> None:
    """Nodes die in any phase. If every key has survived, a second move then replaces them."""
    chance = random.Random(seed)
    old, new, _ = random_change(chance, KINDS[kind])
    phases = plan_phases(old, new, policies[0], new_policy=policies[1], **random_settings(chance))
    names = sorted({*old.names, *new.names})
    spare = [node(number) for number in range(20, 24)]
    service = model(chance, {*names, *(it.name for it in spare)}, [])
    service.fill(phases)
    deaths = {name: chance.randrange(len(phases)) for name in chance.sample(names, count)}
    service.follow(phases, deaths=deaths)
    last = service.announced[-1].phase
    behind = last.left_behind(KEYS)
    if count < min(it if isinstance(it, int) else it.total for it in policies):
        assert not behind.any()
    if not behind.any():
        assert_placed(service, new, policies[1])
        rest = KINDS[kind]([it for it in (*new.nodes, *spare) if it.name not in deaths])
        down = [name for name in new.names if name in deaths]
        service.follow(plan_phases(new, rest, policies[1], down=down, one_step=True))
        assert_placed(service, rest, policies[1])


@pytest.mark.parametrize("seed", seeds(range(len(KINDS)), 400))
def test_a_node_dies(seed: int) -> None:
    policies = random.Random(seed).choices(POLICIES, k=2)
    move_with_deaths(seed, list(KINDS)[seed % len(KINDS)], policies, 1)


@pytest.mark.parametrize("kind", ["HashRing", "Maglev", "Rendezvous"])
@pytest.mark.parametrize("seed", seeds(range(4), 100))
def test_keys_that_lose_their_replicas_fail_visibly(kind: str, seed: int) -> None:
    policies = [(1, 1), (2, 2), (2, 1), (1, 2)][seed % 4]
    move_with_deaths(seed, kind, policies, max(policies) + seed // 4 % 2)


# --- planted bugs, which the model must find ------------------------------------------------------


class ReadsAreNotFenced(Service):
    def get(self, name: str, token: int, key: str) -> tuple:
        return super().get(name, len(self.announced), key)


class WritesAreNotFenced(Service):
    def merge(self, name: str, token: int, entries: dict) -> None:
        super().merge(name, len(self.announced), entries)


class TheDeadNodeStillAnswers(Service):
    """It is only cut off from the coordinator, so a paused router can still use it."""

    def kill(self, name: str) -> None:
        self.cut_off = name, self.nodes.pop(name)

    def node(self, name: str, token: int) -> dict:
        if self.dead and name == self.cut_off[0]:
            return self.cut_off[1]
        return super().node(name, token)


class CopiesFromTheDeadNodeAreSkipped(Service):
    def left_out(self, phase: Any) -> Any:
        left = super().left_out(phase)
        left.transfers = [it for it in phase.transfers if not {it.source, it.target} & {*self.dead}]
        return left


class DeathsAreDatedTooLate(Service):
    def left_out(self, phase: Any) -> Any:
        return phase.without(dict.fromkeys(self.dead, phase.number))


class FewerReplicasAreNotRepaired(QuorumService):
    def repair(self, known: Any) -> None:
        pass


@pytest.mark.ci
@pytest.mark.parametrize(
    ("bug", "replicas"),
    [
        (ReadsAreNotFenced, 2),
        (WritesAreNotFenced, 2),
        (TheDeadNodeStillAnswers, 2),
        (CopiesFromTheDeadNodeAreSkipped, 2),
        (DeathsAreDatedTooLate, 1),
    ],
)
def test_a_broken_rule_gives_wrong_reads(bug: Any, replicas: int) -> None:
    def moves(model: Any) -> None:
        for seed in range(6):
            move_with_deaths(seed, "HashRing", (replicas, replicas), 1, model)

    moves(Service)
    with pytest.raises(WrongReadError):
        moves(bug)


@pytest.mark.parametrize("counts", [(3, 1), (5, 3)], ids=str)
def test_fewer_replicas_need_a_repair_with_quorums(counts: tuple[int, int]) -> None:
    with pytest.raises(WrongReadError):
        move_with_quorums(0, counts, FewerReplicasAreNotRepaired)


def test_a_new_policy_needs_its_own_copies() -> None:
    """The bug is to plan with the new policy on both sides, while the data follows the old one."""
    ring = KINDS["HashRing"](map(node, range(6)))
    service = Service(random.Random(0), set(ring.names), [])
    service.fill(plan_phases(ring, ring, 2))
    with pytest.raises(WrongReadError):
        service.follow(plan_phases(ring, ring, 3))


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
    service, phases = Service(random.Random(0), set(new.names), []), recipe(plan)
    service.has_paused_routers = False
    service.fill(phases)
    service.follow(phases, lags=lags, goes_back=False)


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
