"""`exclude` and `allow_fewer`, on every locator."""

import gc
import pickle
import random
import sys
import sysconfig
import threading
from collections import Counter, OrderedDict
from functools import partial
from typing import Any

import numpy as np
import pytest
from placement.test_locators import KINDS, NAMES, NODES, Kind, of_kinds

from ringleader import Exclusion, HashRing, Node, Replicas, errors, kernels, limits, placement
from ringleader.placement import NO_NODE

pytestmark = pytest.mark.usefixtures("numbers_ignore_zones")

KEYS = [f"user:{number}" for number in range(30 if kernels.PURE else 600)]
DOWN = [NAMES[1], NAMES[4], NAMES[8]]
POLICY = Replicas(3, spread="zone")
#: These have no locator without a node that depends on the nodes alone, so they skip it.
SKIPPING = ("HashRing balanced", "RedisSlots", "JumpHash", "Partitions")
forms = pytest.mark.parametrize("form", [set, Exclusion])


def keys_of(names: Any) -> Any:
    return dict.fromkeys(names).keys()


#: The collections that the kernels recognize.
FORMS = [set, frozenset, list, tuple, Exclusion, dict.fromkeys, keys_of]


def answers(locator: Any, **options: Any) -> list[Any]:
    """The names that each kind of lookup gives."""
    names = np.array(locator.names)
    return [
        [locator.get_node(key, **options) for key in [*KEYS, 7]],
        [locator.get_nodes(key, 3, **options) for key in [*KEYS, 7]],
        [locator.get_nodes(key, POLICY, **options) for key in KEYS],
        names[locator.lookup(KEYS, **options)].tolist(),
        names[locator.lookup(np.arange(len(KEYS)), **options)].tolist(),
        names[locator.lookup_replicas(KEYS, 3, **options)].tolist(),
        names[locator.lookup_replicas(KEYS, POLICY, **options)].tolist(),
        locator.lookup_names([*KEYS, None], nulls="keep", **options).tolist(),
        locator.lookup_names(KEYS, **options).tolist(),
        locator.group_keys(KEYS, **options),
        locator.snapshot(**options).get_nodes(KEYS[0], 2),
    ]


@pytest.mark.ci
@pytest.mark.daily(every=7)
@forms
@of_kinds([kind for kind in KINDS if kind.name not in SKIPPING])
def test_the_answers_are_those_without_the_nodes(kind: Kind, form: Any) -> None:
    locator = kind.make(NODES)
    before, smaller = answers(locator), locator.copy()
    smaller.remove_nodes(DOWN)
    assert answers(locator, exclude=form(DOWN)) == answers(smaller)
    assert answers(locator) == before


class Ketama(placement.KetamaRing):
    def __init__(self, nodes: Any) -> None:
        super().__init__(nodes, flavor="libketama")


@forms
@pytest.mark.parametrize(
    "name", ["HashRing", "KetamaRing", "EnvoyRing", "Maglev", "Rendezvous", "MultiProbe"]
)
def test_with_weights_and_after_changes(name: str, form: Any) -> None:
    make = Ketama if name == "KetamaRing" else getattr(placement, name)
    locator = make([node.with_weight(at % 4) for at, node in enumerate(NODES)])
    if name in ("KetamaRing", "EnvoyRing"):
        locator.int_keys = "bytes"
    down = form([*DOWN, "late:1"])
    locator.get_node("k", exclude=down)
    locator.add_nodes(["late:1", "0.first:1"])
    locator.remove_node(NAMES[2])
    smaller = locator.copy()
    smaller.remove_nodes(list(down))
    assert answers(locator, exclude=down) == answers(smaller)


@forms
@pytest.mark.parametrize("count", [1, 3, 8])
@of_kinds([kind for kind in KINDS if kind.name in SKIPPING])
def test_other_locators_skip_the_nodes(kind: Kind, count: int, form: Any) -> None:
    locator, down = kind.make(NODES), form(NAMES[:count])
    left = [[name for name in locator.get_nodes(key, 9) if name not in down] for key in KEYS]
    names = np.array(locator.names)
    assert [locator.get_node(key, exclude=down) for key in KEYS] == [row[0] for row in left]
    assert names[locator.lookup(KEYS, exclude=down)].tolist() == [row[0] for row in left]
    assert names[locator.lookup_replicas(KEYS, 9 - count, exclude=down)].tolist() == left
    for key, row in zip(KEYS[:20], left, strict=False):
        chosen = [node.name for node in POLICY.choose(map(locator.node, row))]
        assert locator.get_nodes(key, POLICY, exclude=down, allow_fewer=True) == chosen


def test_when_no_rehash_finds_a_node_that_is_left() -> None:
    jump, left = placement.JumpHash(3000), {"5", "1700", "2999"}
    down = Exclusion(set(jump.names) - left)
    for key in KEYS[:4]:
        order = [name for name in jump.get_nodes(key, 3000) if name in left]
        assert jump.get_nodes(key, 3, exclude=down) == order
        assert jump.get_node(key, exclude=down) == order[0]


@forms
def test_a_table_of_partitions_with_a_draining_node(form: Any) -> None:
    table, down = placement.Partitions(6, 3, NODES), form(DOWN)
    table.set_weight(NAMES[0], 0)
    table.rebalance()
    for key in KEYS[:100]:
        order = [name for name in table.get_nodes(key, 8) if name not in DOWN]
        for count in (1, 2, 3, 5):
            assert table.get_nodes(key, count, exclude=down) == order[:count]
        assert not set(table.get_nodes(key, POLICY, exclude=down)) & down


@of_kinds(KINDS)
def test_any_collection_will_do_and_unknown_names_are_ignored(kind: Kind) -> None:
    locator = kind.make(NODES)
    owner = locator["k"]
    expected = locator.get_node("k", exclude={owner})
    node = locator.node(owner)
    for down in ([owner, "gone"], (node,), {owner: 1}, iter([owner]), np.array([owner])):
        assert locator.get_node("k", exclude=down) == expected != owner
    for nothing in ((), Exclusion(), Exclusion(["gone"])):
        for _ in range(2):
            assert locator.get_node("k", exclude=nothing) == owner
            assert locator.lookup_names(["k"], exclude=nothing)[0] == owner


@of_kinds(KINDS)
def test_errors(kind: Kind) -> None:
    locator = kind.make(NODES)
    for bad in (NAMES[0], b"a", 5, [5], {None}, NODES[0]):
        with pytest.raises(errors.NodeTypeError, match="exclude"):
            locator.get_node("k", exclude=bad)
    for form in (list, Exclusion):
        with pytest.raises(errors.EmptyRingError, match=r"all 9 nodes .* are excluded"):
            locator.lookup(["k"], exclude=form(NAMES))
        down = form(NAMES[:7])
        for _ in range(2):
            with pytest.raises(errors.TooFewNodes, match=r"only [12] can .* are not excluded"):
                locator.get_nodes("k", 3, exclude=down)
            with pytest.raises(errors.PolicyError, match="excluded"):
                locator.lookup_replicas(["k"], POLICY, exclude=down)
            with pytest.raises(errors.SettingTypeError, match="n must be"):
                locator.get_nodes("k", ([1],), exclude=down)
    with pytest.raises(errors.SettingTypeError, match="allow_fewer"):
        locator.get_nodes("k", 3, allow_fewer="no")
    with pytest.raises(errors.TooFewNodes, match="at least 1"):
        locator.get_nodes("k", 0, allow_fewer=True)


@of_kinds(KINDS)
def test_fewer_replicas_than_asked(kind: Kind) -> None:
    locator = kind.make(NODES)
    assert locator.get_nodes("k", 3, allow_fewer=True) == locator.get_nodes("k", 3)
    assert locator.get_nodes("k", 12, allow_fewer=True) == locator.get_nodes("k", 9)
    assert len(locator.get_nodes("k", 9, exclude=DOWN, allow_fewer=True)) == 6
    out = np.zeros((len(KEYS), 12), np.uint32)
    assert locator.lookup_replicas(KEYS, 12, out, allow_fewer=True) is out
    assert (out[:, :9] == locator.lookup_replicas(KEYS, 9)).all()
    assert (out[:, 9:] == NO_NODE).all()
    asked, possible = Replicas({"eu": 5, "us": 1, "mars": 1}), Replicas({"eu": 3, "us": 1})
    assert locator.get_nodes("k", asked, allow_fewer=True) == locator.get_nodes("k", possible)
    rows = locator.lookup_replicas(["k", None], asked, nulls="keep", allow_fewer=True).tolist()
    first = locator.lookup_replicas(["k"], possible)[0].tolist()
    assert rows == [[*first, *[NO_NODE] * 3], [NO_NODE] * 7]
    with pytest.raises(errors.PolicyError, match="mars"):
        locator.get_nodes("k", Replicas({"mars": 1}), allow_fewer=True)


def test_fewer_replicas_are_still_one() -> None:
    with pytest.raises(errors.EmptyRingError):
        HashRing().get_nodes("k", 3, allow_fewer=True)


def test_an_exclusion_is_a_set_that_can_be_sent() -> None:
    down = Exclusion(["a", Node("b")])
    assert down == {"a", "b"}
    assert type(down | {"c"}) is frozenset
    assert type(pickle.loads(pickle.dumps(down))) is Exclusion


@pytest.mark.ci
@of_kinds([KINDS[0], KINDS[9]])
def test_tables_are_freed_without_the_garbage_collector(kind: Kind) -> None:
    gc.collect()
    gc.disable()
    try:
        locator = kind.make(NODES)
        for down in (DOWN, Exclusion(), Exclusion(DOWN)):
            locator.get_nodes("k", 2, exclude=down)
        kind_of_table = type(locator.table)
        tables = sum(type(each) is kind_of_table for each in gc.get_objects())
        del locator
        left = sum(type(each) is kind_of_table for each in gc.get_objects())
        gc.collect()
        assert sum(type(each) is kind_of_table for each in gc.get_objects()) == left < tables
    finally:
        gc.enable()


@pytest.mark.parametrize("make", [HashRing, placement.Rendezvous])
def test_while_another_thread_changes_the_nodes(make: Any) -> None:
    locator, down, done = make(NAMES), Exclusion(DOWN), threading.Event()

    def change() -> None:
        while not done.is_set():
            locator.add_node("0.first")
            locator.remove_node("0.first")

    smaller = make(sorted(set(NAMES) - down))
    thread = threading.Thread(target=change)
    thread.start()
    try:
        for key in KEYS[:100]:
            for each in (down, DOWN):
                assert locator.get_node(key, exclude=each) in (smaller[key], "0.first")
    finally:
        done.set()
        thread.join()


@forms
@pytest.mark.parametrize("base", [HashRing, placement.Maglev, Ketama])
@pytest.mark.parametrize("copy", [lambda self: self, lambda self: type(self)(self.nodes)])
def test_a_subclass_may_have_its_own_copy(base: Any, copy: Any, form: Any) -> None:
    locator = type("Own", (base,), {"copy": copy, "_drain": lambda self, name: 1 / 0})(NAMES)
    assert answers_of_one(locator, exclude=form(DOWN)) == answers_of_one(base(NAMES), exclude=DOWN)
    assert answers_of_one(locator) == answers_of_one(base(NAMES))


@pytest.mark.parametrize("base", [HashRing, placement.JumpHash, placement.Maglev])
def test_a_subclass_may_have_an_attribute_named_node(base: Any) -> None:
    locator = type("Own", (base,), {"node": "me"})(NODES)
    assert locator.local_first(NAMES, "us") == base(NODES).local_first(NAMES, "us") != NAMES
    assert pickle.loads(pickle.dumps(base.handoffs)) is base.handoffs


def answers_of_one(locator: Any, **options: Any) -> list[str]:
    return [locator.get_node(key, **options) for key in KEYS]


def test_local_first_puts_empty_places_last() -> None:
    ring = HashRing([Node("a", dc="eu"), Node("b", dc="us"), Node("c", dc="us")])
    rows = ring.lookup_replicas(KEYS, 4, allow_fewer=True)
    ordered = ring.local_first(rows, "eu")
    assert ordered[:, :3].tolist() == ring.local_first(rows[:, :3], "eu").tolist()
    assert set(ordered[:, 3].tolist()) == {NO_NODE}


# --- the cost of a retry ------------------------------------------------------------------------


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("make", [HashRing, placement.Rendezvous])
def test_a_shared_rule_chooses_as_the_policy_does(make: Any, seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(3 if kernels.PURE else 40):
        dcs, zones = "uvwxyz"[: rng.choice([1, 2, 6])], "abcdefg"[: rng.choice([1, 2, 3, 7])]
        places = [(rng.choice(dcs), rng.choice(zones)) for _ in range(rng.randint(4, 24))]
        locator = make(Node(f"n{at}", int(at != 2), *it) for at, it in enumerate(places))
        for _ in range(30):
            spread = rng.choice(["node", "zone", "dc", "even-zone", "even-dc"])
            count: Any = rng.randint(1, 5)
            if "dc" not in spread and rng.random() < 0.4:
                count = {dc: rng.randint(1, 3) for dc in dcs[:2]}
            key, policy = rng.random().hex(), Replicas(count, spread)
            down = set(rng.sample(locator.names, rng.randint(1, len(locator) // 2)))
            order = [it for it in locator.get_nodes(key, len(locator) - 1) if it not in down]
            chosen = [node.name for node in policy.choose(map(locator.node, order))]
            if chosen:
                assert locator.get_nodes(key, policy, exclude=down, allow_fewer=True) == chosen
            if len(chosen) == policy.total:
                assert locator.get_nodes(key, policy, exclude=down) == chosen
            else:
                with pytest.raises(errors.PolicyError):
                    locator.get_nodes(key, policy, exclude=down)


@of_kinds(KINDS)
def test_a_limit_only_shortens_the_handoffs(kind: Kind) -> None:
    locator = kind.make(NODES)
    for policy in (POLICY, Replicas(2, "even-dc"), Replicas({NODES[0].dc: 1}, "zone")):
        for key in ("a", "b", "c"):
            whole = locator.handoffs(key, policy)
            for limit in (0, 1, 4, 100):
                assert locator.handoffs(key, policy, limit) == whole[:limit]


def test_a_policy_hands_off_to_all_nodes_but_the_draining_ones() -> None:
    table = placement.Partitions(6, 3, NODES, min_move_seconds=0)
    table.rebalance()
    for name in NAMES[:4]:
        table.set_weight(name, 0)
    table.rebalance()  # it moves one replica of a partition, so these nodes keep some
    for key in range(20):
        names = table.get_nodes(key, POLICY) + table.handoffs(key, POLICY)
        assert sorted(names) == sorted(NAMES[4:])


def lines_run(work: Any) -> int:
    """How many lines of Python a call executes. Unlike a time, that is the same in every run."""
    count, before = 0, sys.gettrace()

    def trace(*_: Any) -> Any:
        nonlocal count
        count += 1
        return trace

    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(before)
    return count


@pytest.mark.skipif(kernels.PURE, reason="the references visit all nodes")
@pytest.mark.parametrize("zones", [3, 1000])
@pytest.mark.parametrize("make", [HashRing, placement.JumpHash])
def test_a_retry_does_not_visit_all_nodes(make: Any, zones: int) -> None:
    def cost(count: int) -> int:
        fleet = make([Node(f"n{at}", dc="eu", zone=str(at % zones)) for at in range(count)])
        loads = placement.BoundedLoads(fleet)

        def retry(key: str) -> None:
            tried = {fleet[key]}
            fleet.get_nodes(key, Replicas(3, "even-zone"), exclude=tried)
            fleet.get_nodes(key, Replicas({"eu": 2}, "zone"), exclude=tried, allow_fewer=True)
            fleet.get_nodes(key, POLICY, exclude=Exclusion(tried))
            fleet.handoffs(key, 2, limit=1)
            fleet.handoffs(key, Replicas(3, "even-zone"), limit=4)
            loads.release(loads.acquire(key, exclude=tried))

        retry("first")
        return lines_run(lambda: retry("second"))

    assert cost(1000) < 1.5 * cost(50)


# --- prepared tables ----------------------------------------------------------------------------


def prepared(locator: Any) -> list[set[str]]:
    return [set(names) for names, _ in locator.table.prepared[0]]


def serve(locator: Any, down: Any, **options: Any) -> None:
    """Look up enough keys for a prepared table."""
    keys = 2 if kernels.PURE else 2000
    for _ in range(2000 // keys // 20 + 2):
        locator.lookup_replicas(np.arange(keys), POLICY, exclude=down, **options)


def test_equal_sets_earn_one_prepared_table_together() -> None:
    ring = HashRing(NODES, vnodes=20)
    forms = [set, frozenset, list, tuple, Exclusion] * 2
    for form in forms[: len(NODES) + 1]:
        assert prepared(ring) == []
        ring.lookup(np.arange(1), exclude=form(DOWN))
    ((_, table),) = ring.table.prepared[0]
    assert table.state.point_count == 20 * (len(NODES) - len(DOWN))
    for form in forms:
        ring.get_nodes("key", POLICY, exclude=form(DOWN))
        assert [each for _, each in ring.table.prepared[0]] == [table]


@of_kinds(KINDS)
@pytest.mark.parametrize("form", [set, list])
def test_a_set_may_change_between_calls(kind: Kind, form: Any) -> None:
    locator, down = kind.make(NODES), form(DOWN)
    serve(locator, down)
    assert prepared(locator) == [set(DOWN)]
    for names in ([NAMES[0], *DOWN[1:]], [DOWN[0], *DOWN[:2]], DOWN[:1], DOWN, []):
        down.clear()
        (down.update if form is set else down.extend)(names)
        fresh = kind.make(NODES)
        for key in KEYS[:10]:
            wanted = fresh.get_nodes(key, POLICY, exclude=iter(names))
            assert locator.get_nodes(key, POLICY, exclude=down) == wanted
    for bad in ([[], [], []], {1, 2, 3}):
        with pytest.raises(errors.NodeTypeError):
            locator.get_nodes("key", POLICY, exclude=bad)


@pytest.mark.parametrize("base", [placement.Rendezvous, placement.TokenRing])
def test_preparing_does_not_wait_for_a_writer(base: Any) -> None:
    locator = base(NODES)
    reader = threading.Thread(target=serve, args=(locator, set(DOWN)))
    with locator._changing:
        reader.start()
        reader.join(30)
        assert prepared(locator) == [set(DOWN)]


@pytest.mark.parametrize("base", [HashRing, placement.Rendezvous, placement.MultiProbe])
def test_preparing_needs_no_second_instance_of_a_subclass(base: Any) -> None:
    class Counting(base):
        def __init__(self) -> None:
            self.reads = 0
            super().__init__(NODES)

        @property
        def table(self) -> Any:
            self.reads += 1
            return super().table

    locator = Counting()
    serve(locator, set(DOWN))
    assert prepared(locator) == [set(DOWN)]
    assert answers_of_one(locator, exclude=DOWN) == answers_of_one(base(NODES), exclude=DOWN)


def test_retries_build_no_table_and_displace_none() -> None:
    ring = HashRing(map(str, range(100)), vnodes=4)
    serve(ring, {"7"}), serve(ring, {"7"})
    for name in ring.names * 3:
        ring.lookup(KEYS[:20], exclude={name, "0"})
        ring.lookup(iter(KEYS[:2]), exclude={name, "1"})
        ring.snapshot(exclude={name, "2"})
    assert prepared(ring) == [{"7"}]


def test_a_column_that_only_just_repays_a_table_builds_none_for_a_new_set() -> None:
    ring, keys = HashRing(NODES, vnodes=4), np.arange(400)
    ring.lookup_replicas(keys, 2, exclude=set(DOWN))
    assert prepared(ring) == []
    ring.lookup_replicas(keys, 2, exclude=set(DOWN))
    assert prepared(ring) == [set(DOWN)]


def test_a_few_lookups_do_not_pay_for_listing_all_partitions() -> None:
    table = placement.Partitions(10, 1, NAMES)
    for count, tables in (20, []), (20, [set(DOWN)]):
        for key in range(count):
            table.get_nodes(key, 2, exclude=set(DOWN))
        assert prepared(table) == tables


@pytest.mark.skipif(kernels.PURE, reason="the column is too long for plain Python")
def test_one_long_column_repays_its_own_table() -> None:
    ring = HashRing(NODES)
    ring.lookup_replicas(np.arange(10_000), POLICY, exclude=set(DOWN))
    assert prepared(ring) == [set(DOWN)]


def test_the_memory_of_prepared_tables_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    for tables, kept in (0, 0), (2, 2), (100, limits.EXCLUSIONS_CACHED_MAX):
        ring = HashRing(NODES, vnodes=4)
        monkeypatch.setattr(limits, "EXCLUSIONS_BYTES_MAX", tables * ring.table.nbytes)
        for name in NAMES:
            serve(ring, {name})
        assert prepared(ring) == [{name} for name in reversed(NAMES)][:kept]
        serve(ring, Exclusion(DOWN))
        assert prepared(ring)[0] == set(DOWN)


def test_an_exclusion_keeps_its_table_while_others_come_and_go() -> None:
    ring, down = HashRing(NODES, vnodes=4), Exclusion(DOWN)
    serve(ring, down)
    (first,) = ring.table.prepared[0]
    for name in NAMES:
        serve(ring, {name})
    assert set(DOWN) not in prepared(ring)
    ring.get_nodes("key", 2, exclude=down)
    assert ring.table.prepared[0][0] == first


@pytest.mark.skipif(kernels.PURE, reason="the references are Python")
@pytest.mark.parametrize("form", FORMS)
def test_lookups_stay_in_the_kernels_while_a_datacenter_is_down(form: Any) -> None:
    ring, policy = HashRing(NODES), Replicas({"eu": 2, "us": 1}, "even-zone")
    down = form([node.name for node in NODES if node.dc == "us"])

    def work() -> None:
        ring.get_nodes("key", policy, exclude=down, allow_fewer=True)
        ring.get_nodes("key", POLICY, exclude=down)
        ring.group_keys(KEYS[:10], exclude=down)
        ring.handoffs("key", policy, limit=3)
        assert ring.node(NAMES[0]).name in ring
        assert "unknown" not in ring

    for _ in range(20):
        work()
    assert lines_run(work) == 8  # the call, its six lines, and the return
    assert prepared(ring) == []
    with pytest.raises(errors.PolicyError, match="excluded"):
        ring.get_nodes("key", policy, exclude=down)


@pytest.mark.skipif(kernels.PURE, reason="the references visit all nodes in each round")
@pytest.mark.parametrize("spread", ["node", "zone", "dc", "even-zone", "even-dc"])
def test_all_handoffs_of_a_lopsided_fleet(spread: str) -> None:
    rng = random.Random(spread)
    places = [(dc, zone) for dc in ("eu", "eu", "us") for zone in "aaaaaaabbc"]
    ring = HashRing(Node(f"n{at}", 1, *rng.choice(places)) for at in range(400))
    order, policy = [*map(ring.node, ring.get_nodes("key", 400))], Replicas(4, spread)
    wanted = [node.name for node in policy.handoffs(order)]
    assert ring.handoffs("key", policy) == wanted
    assert len(wanted) == 396


@pytest.mark.skipif(kernels.PURE, reason="the reference keeps no spare table")
def test_a_large_ring_gives_its_old_table_back() -> None:
    ring = HashRing(map(str, range(2**16 + 1)), vnodes=1)
    ring.get_nodes("key", 2, exclude=["7"])
    old, alone = ring.table.state, HashRing(NODES).table.state
    ring.add_node("new")
    assert sys.getrefcount(old) == sys.getrefcount(alone)


# --- single keys on the same ring ---------------------------------------------------------------


@pytest.mark.ci
@pytest.mark.daily("0")
@pytest.mark.parametrize("seed", range(6))
def test_single_keys_get_the_answers_of_a_smaller_ring_without_building_it(seed: int) -> None:
    rng = random.Random(seed)
    nodes = [Node(f"n{at}", int(at != 2), "uvw"[at % 3], rng.choice("abc")) for at in range(70)]
    ring = HashRing(nodes[5:], vnodes=4)
    for node in nodes[:5]:  # then the points hold ids that are not positions
        ring.add_node(node)
    counts = [1, 3, 20, Replicas({"u": 2, "v": 2, "w": 1}, "even-zone"), Replicas(4, "dc")]
    for policy in counts[3:] if seed % 2 == 0 else ():  # these get successors
        ring.lookup_replicas(np.arange(ring.point_count), policy)
    names, of_w = ring.names, [node.name for node in nodes if node.dc == "w"]
    for down in (rng.sample(names, 1), rng.sample(names, 8), of_w, of_w[1:], rng.sample(names, 55)):
        smaller = HashRing([node for node in nodes if node.name not in down], vnodes=4)
        for key in KEYS[:80]:
            exclude = rng.choice(FORMS)(down)
            assert ring.get_node(key, exclude=exclude) == smaller[key]
            assert ring.group_keys([key, 7], exclude=exclude) == smaller.group_keys([key, 7])
            for n in counts:
                wanted = smaller.get_nodes(key, n, allow_fewer=True)
                assert ring.get_nodes(key, n, exclude=exclude, allow_fewer=True) == wanted
    assert prepared(ring) == []


@pytest.mark.skipif(kernels.PURE, reason="the references are Python")
@pytest.mark.parametrize("form", [set, frozenset, list, tuple, dict.fromkeys, keys_of])
def test_a_retry_stays_in_the_kernels(form: Any) -> None:
    ring = HashRing(NODES)
    loads, tried = placement.BoundedLoads(ring), form([ring["key"]])
    loads.release(loads.acquire("other"))
    ring.get_node(0, exclude=[])
    ring.get_nodes("key", 3)  # a table finds out once whether it needs a spread

    def work() -> None:
        ring.get_node("key", exclude=tried)
        ring.get_nodes("key", 3, exclude=tried)
        loads.acquire("key", exclude=tried)

    assert lines_run(work) == 5  # the call, its three lines, and the return


@pytest.mark.skipif(kernels.PURE, reason="the references are Python")
@pytest.mark.parametrize("n", [None, 3])
def test_a_few_names_that_stay_excluded_get_a_skipping_table(n: int | None) -> None:
    ring, smaller = HashRing(NODES), HashRing(set(NAMES) - set(DOWN))

    def ask(locator: Any, key: str, **options: Any) -> Any:
        return locator.get_nodes(key, n, **options) if n else locator.get_node(key, **options)

    for down in (frozenset(DOWN), frozenset(DOWN)):  # a health check makes an equal set anew
        assert [ask(ring, it, exclude=down) for it in KEYS] == [ask(smaller, it) for it in KEYS]
        assert [names is down for names, _ in ring.table.skipping[0]] == [True]
        assert lines_run(partial(ask, ring, "key", exclude=down)) == 3
    assert prepared(ring) == []


@pytest.mark.skipif(kernels.PURE, reason="the references are Python")
def test_retries_with_frozen_sets_get_no_table() -> None:
    ring = HashRing(NODES)
    ring.get_node(0, exclude=[])
    for key in KEYS:
        order = ring.get_nodes(key, 5)
        assert ring.get_nodes(key, 3, exclude=frozenset(order[:2])) == order[2:]
    assert list(ring.table.exclusions.unprepared) == [frozenset()]


@pytest.mark.skipif(kernels.PURE, reason="the references are Python")
@pytest.mark.parametrize("form", FORMS)
def test_acquire_reads_the_names_of_a_datacenter_once(form: Any) -> None:
    loads = placement.BoundedLoads(HashRing(map(str, range(60)), vnodes=4))
    down = form([*map(str, range(20))])
    assert loads.acquire("first", exclude=down) not in down
    assert lines_run(lambda: loads.acquire("second", exclude=down)) == 3


@pytest.mark.skipif(kernels.PURE, reason="the references are Python")
@of_kinds(KINDS)
def test_every_locator_finds_a_name_in_the_kernels(kind: Kind) -> None:
    locator = kind.make(NODES)
    for _ in range(3):
        assert locator.node(NAMES[1]).name == NAMES[1]
    assert lines_run(lambda: (NAMES[0] in locator, "no" in locator, locator.node(NAMES[0]))) == 3


# --- memory -------------------------------------------------------------------------------------


@pytest.mark.skipif(kernels.PURE, reason="the references keep neither successors nor a spare")
def test_past_failures_leave_no_tables_behind() -> None:
    ring = HashRing(NODES, vnodes=40)
    ring.lookup_replicas(np.arange(ring.point_count), POLICY)
    at_start = ring.nbytes
    for name in NAMES:
        for key in KEYS:
            ring.get_nodes(key, POLICY, exclude={name})
    assert at_start < ring.nbytes < at_start + 200


@pytest.mark.skipif(kernels.PURE, reason="the references keep neither successors nor a spare")
def test_nbytes_counts_prepared_tables_and_the_spare_until_they_go() -> None:
    ring, down = HashRing(NODES), Exclusion(NAMES[:1])
    alone = ring.nbytes
    ring.snapshot(exclude=down)
    assert 1.5 * alone < ring.nbytes <= 2 * alone
    ring.table.prepared[0] = ()  # the exclusion still keeps its table
    assert ring.nbytes > 1.5 * alone
    (table,) = placement.exclusion.derived_tables(ring.table)
    held = sys.getrefcount(table)
    ring.update_node(NAMES[0], zone="other")
    assert sys.getrefcount(table) == held - 1
    assert ring.nbytes == ring.table.nbytes + ring.table.state.spare_bytes
    ring.add_node("new")
    assert ring.nbytes >= 2 * alone or sysconfig.get_config_var("Py_GIL_DISABLED")


@pytest.mark.skipif(kernels.PURE, reason="the reference has no buffers")
def test_nbytes_counts_what_a_balanced_ring_keeps_for_its_next_change() -> None:
    ring = HashRing(map(str, range(50)), placement="balanced")
    ring.add_node("new")
    tables = ring.table.nbytes + ring.table.state.spare_bytes
    assert 52 <= (ring.nbytes - tables) / ring.point_count < 400


# --- a collection that changes meanwhile --------------------------------------------------------


class Names(set[str]):
    pass


@pytest.mark.ci
@pytest.mark.daily("set", "dict")
@pytest.mark.parametrize("form", [set, Names, dict, "keys", Counter, OrderedDict])
def test_a_health_check_may_change_the_collection_meanwhile(form: Any) -> None:
    names = [f"gpu-{number}" for number in range(60)]
    ring, jump, done = HashRing(names, vnodes=4), placement.JumpHash(names), threading.Event()
    shards = placement.ShuffleShards(ring, size=40)
    loads = [placement.BoundedLoads(it) for it in (ring, jump, shards)]
    down = (dict if form == "keys" else form)(dict.fromkeys(names[:30], 1))
    exclude = down.keys() if form == "keys" else down

    def check_health() -> None:
        while not done.is_set():
            down.update({names[50]: 1})
            (down.remove if isinstance(down, set) else down.pop)(names[50])

    interval, thread = sys.getswitchinterval(), threading.Thread(target=check_health)
    sys.setswitchinterval(1e-5)
    thread.start()
    try:
        for key in KEYS[:60]:
            found = {
                *ring.get_nodes(key, POLICY, exclude=exclude),
                *ring.group_keys([key], exclude=exclude),
                jump.get_node(key, exclude=exclude),
                shards.get_node("acme", key, exclude=exclude),
                shards.names[shards.lookup(["acme"], [key], exclude=exclude)[0]],
                loads[0].acquire(key, exclude=exclude),
                loads[1].acquire(key, exclude=exclude),
                loads[2].acquire(key, exclude=exclude, tenant="acme"),
            }
            assert found.isdisjoint(names[:30])
            assert Exclusion(exclude) >= set(names[:30])
    finally:
        done.set()
        thread.join()
        sys.setswitchinterval(interval)
