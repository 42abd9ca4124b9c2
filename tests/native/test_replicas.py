"""Replica policies: the native kernel does what its reference does, on every instruction level."""

import random
from functools import cache, partial
from types import ModuleType
from typing import Any, NamedTuple

import numpy as np
import pytest
from support.inverse import COLLIDING, around, undo
from support.placers import Named
from support.rings import ring_table

from ringleader._native import jump as native_jump
from ringleader._native import keys as native_keys
from ringleader._native import placer as native_placer
from ringleader._native import replicas as native
from ringleader._native import ring as native_ring
from ringleader._native import skipping as native_skipping
from ringleader._reference import jump as reference_jump
from ringleader._reference import keys as reference_keys
from ringleader._reference import placer as reference_placer
from ringleader._reference import replicas as reference
from ringleader._reference import ring as reference_ring

NONE = native.NO_GROUP


class Implementation(NamedTuple):
    """The modules of one implementation."""

    replicas: ModuleType
    ring: ModuleType
    placer: ModuleType
    jump: ModuleType
    keys: ModuleType


IMPLEMENTATIONS = {
    "native": Implementation(native, native_ring, native_placer, native_jump, native_keys),
    "reference": Implementation(
        reference, reference_ring, reference_placer, reference_jump, reference_keys
    ),
}


@pytest.fixture(params=list(IMPLEMENTATIONS))
def implementation(request: pytest.FixtureRequest) -> Implementation:
    return IMPLEMENTATIONS[request.param]


class Layout(NamedTuple):
    """A rule's arguments, for so many nodes."""

    groups: list[int]
    dcs: list[int]
    zones: list[int]
    wanted: list[int]
    spread: int


def layout(rng: random.Random, node_count: int, by_dc: bool, spread: int) -> Layout:
    """Random places, and a policy that they can satisfy."""
    dc_count, zone_count = rng.randint(1, 4), rng.randint(1, 4)
    dcs = [rng.randrange(min(dc_count, node_count)) for _ in range(node_count)]
    known: dict[tuple[int, int], int] = {}
    zones = [known.setdefault((dc, rng.randrange(zone_count)), len(known)) for dc in dcs]
    dead = [rng.random() < 0.15 for _ in range(node_count)]
    if by_dc:
        named = sorted(rng.sample(range(dc_count), rng.randint(1, dc_count)))
        groups = [named.index(dc) if dc in named else NONE for dc in dcs]
    else:
        groups = [0] * node_count
    groups = [NONE if gone else group for group, gone in zip(groups, dead, strict=True)]
    present = sorted(set(groups) - {NONE})
    if not present:
        return layout(rng, node_count, by_dc, spread)
    groups = [NONE if group == NONE else present.index(group) for group in groups]
    wanted = [rng.randint(1, min(9, groups.count(group))) for group in range(len(present))]
    return Layout(groups, dcs, zones, wanted, spread)


def named(count: int) -> tuple[Named, ...]:
    return tuple(Named(f"n{i:06}") for i in range(count))


def lookup(implementation: Implementation, replicas: Any, keys: Any) -> list[list[int]]:
    out = np.empty((len(keys), replicas.rule.total), dtype=np.uint32)
    replicas.lookup(implementation.keys.Column(keys), out, 0, len(keys))
    return out.tolist()


def ring_of(implementation: Implementation, counts: list[int], seed: int = 0) -> Any:
    return ring_table(implementation.ring, 0, seed, 0, named(len(counts)), counts)


@pytest.mark.soak
@pytest.mark.daily(every=5)
@pytest.mark.parametrize("by_dc", [False, True])
@pytest.mark.parametrize("spread", range(5))
@pytest.mark.parametrize("seed", range(12))
def test_implementations_on_rings(simd: str, seed: int, spread: int, by_dc: bool) -> None:
    """Walked, in rows, and by keys that hit a token and its neighbours."""
    rng = random.Random(f"{seed} {spread} {by_dc}")
    node_count = rng.randint(1, 20)
    rule = layout(rng, node_count, by_dc, spread)
    counts = [0 if group == NONE and rng.random() < 0.5 else rng.randint(1, 12)
              for group in rule.groups]  # fmt: skip
    one, two = IMPLEMENTATIONS["native"], IMPLEMENTATIONS["reference"]
    table, plain = ring_of(one, counts, seed), ring_of(two, counts, seed)
    walked = native.Chooser(table, native.Rule(*rule), 0)
    made = native.Chooser(table, native.Rule(*rule), 2**30)
    want = reference.Chooser(plain, reference.Rule(*rule), 0)
    assert made.rows().tolist() == want.rows().tolist()
    keys = undo(around(table.state.tokens()), seed)
    rows = lookup(two, want, keys)
    assert lookup(one, walked, keys) == rows
    assert lookup(one, made, keys) == rows
    assert walked.nbytes == 0
    assert made.nbytes > 0
    texts = [f"key-{i}" for i in range(30)]
    rows = lookup(two, want, texts)
    assert lookup(one, walked, texts) == lookup(one, made, texts) == rows
    assert [made.walk(key) for key in texts] == rows
    assert [walked.walk(key) for key in texts] == rows
    assert [want.walk(key) for key in texts] == rows
    names = [[f"n{position:06}" for position in row] for row in rows]
    assert [made.names(key) for key in texts] == names
    assert [want.names(key) for key in texts] == names
    for key, limit in zip(texts, [0, 1, 3, 2**70] * 2, strict=False):
        handoffs = want.handoffs(key, limit)
        assert made.handoffs(key, limit) == walked.handoffs(key, limit) == handoffs


@pytest.mark.ci
@pytest.mark.parametrize("total", [1, 2, 3, 4, 5, 8, 9, 16, 17, 40, 255])
def test_rows_of_every_width(simd: str, total: int) -> None:
    one, two = IMPLEMENTATIONS["native"], IMPLEMENTATIONS["reference"]
    node_count = 300
    zones = [i % 7 for i in range(node_count)]
    rule = ([0] * node_count, [0] * node_count, zones, [total], 1)
    table, plain = ring_of(one, [3] * node_count), ring_of(two, [3] * node_count)
    made = native.Chooser(table, native.Rule(*rule), 2**30)
    want = reference.Chooser(plain, reference.Rule(*rule), 0)
    keys = np.random.default_rng(total).integers(0, 2**64, 3001, dtype=np.uint64)
    rows = lookup(one, made, keys)
    assert made.nbytes > 0
    some = slice(None, None, 100)
    assert rows[some] == lookup(two, want, keys[some])
    # Nothing is written beside the rows asked for.
    out = np.full((50, total), 77, dtype=np.uint32)
    made.lookup(native_keys.Column(keys[:50]), out, 7, 9)
    assert out[7:9].tolist() == rows[7:9]
    assert (out[:7] == 77).all()
    assert (out[9:] == 77).all()


@pytest.mark.ci
def test_positions_beyond_16_bits(simd: str) -> None:
    one = IMPLEMENTATIONS["native"]
    node_count = 70_000
    rule = ([0] * node_count, [0] * node_count, [i % 3 for i in range(node_count)], [3], 1)
    table = ring_of(one, [1] * node_count)
    made = native.Chooser(table, native.Rule(*rule), 2**30)
    walked = native.Chooser(table, native.Rule(*rule), 0)
    keys = np.random.default_rng(1).integers(0, 2**64, 80_000, dtype=np.uint64)
    assert lookup(one, made, keys) == lookup(one, walked, keys)
    assert made.nbytes > 0


def test_equal_tokens(simd: str) -> None:
    nodes = tuple(Named(name) for name in sorted(name for pair in COLLIDING for name in pair))
    count = len(nodes)
    rule = ([0] * count, [0] * count, [i % 3 for i in range(count)], [4], 1)
    table = ring_table(native_ring, 0, 0, 0, nodes, [40] * count)
    plain = ring_table(reference_ring, 0, 0, 0, nodes, [40] * count)
    made = native.Chooser(table, native.Rule(*rule), 2**30)
    want = reference.Chooser(plain, reference.Rule(*rule), 0)
    keys = undo(around(table.state.tokens()))
    rows = lookup(IMPLEMENTATIONS["native"], made, np.tile(keys, 3))
    assert rows[: len(keys)] == lookup(IMPLEMENTATIONS["reference"], want, keys)


def rows_on_a_placer(name: str, seed: int, spread: int, by_dc: bool) -> list[Any]:
    implementation, rng = IMPLEMENTATIONS[name], random.Random(f"{seed} {spread} {by_dc}")
    node_count = rng.randint(1, 40)
    rule = implementation.replicas.Rule(*layout(rng, node_count, by_dc, spread))
    placer = implementation.placer.Placer(
        implementation.jump.State(0, 0, 0, node_count), named(node_count)
    )
    made = implementation.replicas.Chooser(placer, rule, 0)
    keys = np.random.default_rng(seed).integers(0, 2**64, 300, dtype=np.uint64)
    texts = [f"{key}" for key in keys[:40].tolist()]
    rows = lookup(implementation, made, texts)
    assert [made.walk(key) for key in texts] == rows
    names = [[f"n{position:06}" for position in row] for row in rows]
    assert [made.names(key) for key in texts] == names
    handoffs = [made.handoffs(texts[limit], limit) for limit in (0, 1, 3, 39)]
    return [rows, handoffs, lookup(implementation, made, keys)]


#: Slow, and the same at every instruction level.
reference_rows = cache(partial(rows_on_a_placer, "reference"))


@pytest.mark.soak
@pytest.mark.daily(every=11)
@pytest.mark.ci(every=17)
@pytest.mark.parametrize("by_dc", [False, True])
@pytest.mark.parametrize("spread", range(5))
@pytest.mark.parametrize("seed", range(6))
def test_implementations_on_placers(simd: str, seed: int, spread: int, by_dc: bool) -> None:
    assert rows_on_a_placer("native", seed, spread, by_dc) == reference_rows(seed, spread, by_dc)


@pytest.mark.parametrize("spread", range(5))
@pytest.mark.parametrize(("node_count", "dc_count", "zone_count"), [(9, 3, 9), (90, 3, 45)])
def test_a_rule_without_some_nodes(
    node_count: int, dc_count: int, zone_count: int, spread: int
) -> None:
    """Groups may be left with too few nodes, or with none."""
    rng = random.Random(spread)
    table = ring_of(IMPLEMENTATIONS["native"], [4] * node_count)
    for _ in range(20):
        zones = [rng.randrange(zone_count) for _ in range(node_count)]
        dcs, by_dc = [zone % dc_count for zone in zones], spread % 2 or spread == 0
        wanted = [rng.randint(1, 6) for _ in range(dc_count if by_dc else 1)]
        rule = (dcs if by_dc else [0] * node_count, dcs, zones, wanted, spread)
        gone = frozenset(rng.sample(range(node_count), rng.randrange(node_count)))
        ours, plain = native.Rule(*rule).without(gone), reference.Rule(*rule).without(gone)
        assert (ours.total, ours.is_short) == (plain.total, plain.is_short)
        rest = native_placer.Placer(native_skipping.State(table, gone, False), table.nodes)
        order = rest.walk("key", rest.live_count)
        replicas = native.Chooser(rest, ours, 0)
        assert replicas.walk("key") == plain.choose(order)
        handoffs: list[int] = []
        chosen = plain.choose(order)
        while order := [at for at in order if at not in chosen]:
            handoffs += (chosen := plain.choose(order))
        assert replicas.handoffs("key", node_count) == [table.names[at] for at in handoffs]


def test_the_memory_of_a_large_fleet_is_not_on_the_stack() -> None:
    count = 3000
    rule = native.Rule([0] * count, [0] * count, list(range(count)), [3], 3)
    ring = ring_of(IMPLEMENTATIONS["native"], [1] * count)
    jump = native_placer.Placer(native_jump.State(0, 0, 0, count), named(count))
    for table, made in (
        (ring, native.Chooser(ring, rule, 0)),
        (jump, native.Chooser(jump, rule, 0)),
    ):
        found = made.names("key") + made.handoffs("key", count)
        assert found == table.walk_names("key", count)


def test_by_rank(implementation: Implementation) -> None:
    ranks = np.array([2, 0, 1, 0, 2], dtype=np.uint8)
    rows = np.array([[0, 1, 2, 3, 4], [4, 3, 2, 1, 0]], dtype=np.uint32)
    assert implementation.replicas.by_rank(rows, ranks).tolist() == [
        [1, 3, 2, 0, 4],
        [3, 1, 2, 4, 0],
    ]
    assert implementation.replicas.by_rank(rows[:0], ranks).shape == (0, 5)
    assert implementation.replicas.by_rank(rows[:, :0].copy(), ranks).shape == (2, 0)
    for wrong_rows, wrong_ranks in [(rows + 1, ranks), (rows, ranks + 1), (rows, ranks[:0])]:
        with pytest.raises(ValueError, match=r"position|rank"):
            implementation.replicas.by_rank(wrong_rows, wrong_ranks)


# --- what both refuse ---------------------------------------------------------------------------


@pytest.mark.parametrize(
    "rule",
    [
        ([0, 0], [0], [0, 0], [1], 0),
        ([0, 0], [0, 0], [0], [1], 0),
        ([0, 0], [0, 0], [0, 0], [1], 5),
        ([0, 0], [0, 0], [0, 0], [1], -1),
        ([0, 0], [0, 0], [0, 0], [0], 0),
        ([0, 0], [0, 0], [0, 0], [], 0),
        ([0, 0], [0, 0], [0, 0], [256], 0),
        ([0] * 300, [0] * 300, [0] * 300, [200, 100], 0),
        ([0, 1], [0, 0], [0, 0], [1], 0),
        ([0, 0], [0, 2], [0, 0], [1], 0),
        ([0, 0], [0, 0], [0, 2], [1], 0),
    ],
)
def test_rules_that_are_refused(implementation: Implementation, rule: Any) -> None:
    with pytest.raises(ValueError, match=r"group|node|replicas|numbered"):
        implementation.replicas.Rule(*rule)


@pytest.mark.parametrize("groups", [[0, 0], [0, NONE], [NONE, NONE], []])
def test_a_rule_of_too_few_nodes_is_short(implementation: Implementation, groups: Any) -> None:
    rule = implementation.replicas.Rule(groups, [0] * len(groups), [0] * len(groups), [3], 0)
    assert (rule.total, rule.is_short) == (groups.count(0), True)
    with pytest.raises(ValueError, match="no position 2"):
        rule.without(frozenset({2}))
    nobody = rule.without(frozenset(range(len(groups))))
    with pytest.raises(ValueError, match="does not match this table"):
        implementation.replicas.Chooser(ring_of(implementation, [3, 3]), nobody, 0)


def test_a_rule_of_other_nodes_is_refused(implementation: Implementation) -> None:
    rule = implementation.replicas.Rule([0, 0], [0, 0], [0, 1], [2], 1)
    column = implementation.keys.Column(["a"])
    table = ring_of(implementation, [3, 3])
    replicas = implementation.replicas.Chooser(table, rule, 2**20)
    with pytest.raises(ValueError, match="does not match this table"):
        implementation.replicas.Chooser(ring_of(implementation, [3, 3, 3]), rule, 2**20)
    # A node that the rule counts on has no point.
    three = implementation.replicas.Rule([0, 0, NONE], [0, 0, 0], [0, 1, 0], [2], 1)
    unfit = implementation.replicas.Chooser(ring_of(implementation, [3, 0, 3]), three, 2**20)
    with pytest.raises(ValueError, match="does not match this table"):
        unfit.walk("a")
    with pytest.raises(ValueError, match="does not match this table"):
        unfit.rows()
    with pytest.raises(ValueError, match="does not match this table"):
        unfit.handoffs("a", 1)
    with pytest.raises(ValueError, match="negative"):
        replicas.handoffs("a", -1)
    with pytest.raises(ValueError, match="does not match this table"):
        unfit.lookup(column, np.empty((1, 2), np.uint32), 0, 1)
    placer = implementation.placer.Placer(implementation.jump.State(0, 0, 0, 3), named(3))
    with pytest.raises(ValueError, match="does not match this table"):
        implementation.replicas.Chooser(placer, rule, 0)
    with pytest.raises(ValueError, match="does not match this table"):
        implementation.replicas.Chooser(implementation.placer.Placer(None, named(2)), rule, 0)
    for lo, hi in [(0, 2), (1, 0), (-1, 1)]:
        with pytest.raises(ValueError, match="range"):
            replicas.lookup(column, np.empty((3, 2), np.uint32), lo, hi)
    with pytest.raises(ValueError, match="columns"):
        replicas.lookup(column, np.empty((1, 3), np.uint32), 0, 1)


def test_a_chooser_keeps_to_its_table(implementation: Implementation) -> None:
    rule = implementation.replicas.Rule([0, 0], [0, 0], [0, 1], [2], 1)
    table, other = ring_of(implementation, [3, 3]), ring_of(implementation, [3, 3])
    chooser = implementation.replicas.Chooser(table, rule, 2**20)
    with pytest.raises(ValueError, match="another table"):
        chooser.without(other)
    names = table.walk_names("a", 2)
    del table
    assert chooser.names("a") == names


def test_a_rule_is_made_once() -> None:
    with pytest.raises(TypeError, match="already initialised"):
        native.Rule([0], [0], [0], [1], 0).__init__([0], [0], [0], [1], 0)
