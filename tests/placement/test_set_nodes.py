"""`set_nodes`: a new list of members is applied in one step, on every locator."""

from typing import Any

import pytest
from placement.test_forks import busy
from placement.test_locators import CHANGING, KINDS, NAMES, NODES, Kind, of_kinds

from ringleader import Node, errors, kernels, placement

KEYS = [f"user:{number}" for number in range(20 if kernels.PURE else 500)]


@of_kinds([kind for kind in CHANGING if kind.name != "RedisSlots"])
def test_it_equals_the_single_changes(kind: Kind) -> None:
    at_once = kind.make(NODES[:6])
    by_steps = at_once.copy()
    moved = Node(NAMES[3], zone="new")
    at_once.set_nodes(iter([NODES[2].with_weight(0), moved, *NODES[4:]]))
    by_steps.remove_nodes(NAMES[:2])
    by_steps.set_weight(NAMES[2], 0)
    by_steps.update_node(NAMES[3], dc="", zone="new")
    by_steps.add_nodes(NODES[6:])
    assert at_once == by_steps
    assert at_once.lookup(KEYS).tolist() == by_steps.lookup(KEYS).tolist()


@of_kinds(KINDS)
def test_the_same_list_and_a_bad_one_change_nothing(kind: Kind) -> None:
    locator = kind.make(NODES)
    table, saved = locator.table, locator.to_bytes()
    locator.set_nodes(NODES)
    for nodes, error in (
        ([NAMES[0], NAMES[0]], errors.DuplicateNode),
        (NAMES[0], errors.NodeTypeError),
        ([NAMES[0], 5], errors.NodeTypeError),
        ({NAMES[0]: -1}, errors.WeightError),
    ):
        with pytest.raises(error):
            locator.set_nodes(nodes)
    assert locator.table is table
    assert locator.to_bytes() == saved


@of_kinds(CHANGING)
def test_to_no_nodes_and_back(kind: Kind) -> None:
    locator = kind.make(NODES[:2])
    locator.set_nodes([])
    assert len(locator) == 0
    locator.set_nodes(NAMES[2:4])
    assert {locator[key] for key in KEYS} == set(NAMES[2:4])


@of_kinds([kind for kind in KINDS if kind.name != "Partitions"])
def test_a_reader_sees_the_old_nodes_or_the_new_ones(kind: Kind) -> None:
    lists = (NAMES[:3], NAMES[3:6])
    locator, changes = kind.make(lists[0]), []

    def change() -> None:
        changes.append(locator.set_nodes(lists[len(changes) % 2]))

    with busy(change):
        for _ in range(10**6):
            assert sorted(locator.get_nodes("key", 3)) in lists
            if len(changes) > 6:
                break


@pytest.mark.parametrize("make", [placement.AnchorHash, placement.MementoHash])
def test_a_new_node_takes_the_bucket_of_one_that_leaves(make: Any) -> None:
    locator = make(["a", "b", "c"])
    before = [locator[key] for key in KEYS]
    with pytest.raises(errors.WeightError):
        locator.set_nodes({"a": 1, "d": 2})
    locator.set_nodes(["d", "c", "a"])
    assert [locator[key] for key in KEYS] == [name.replace("b", "d") for name in before]


def test_slots_move_only_from_the_node_that_is_replaced() -> None:
    slots = placement.RedisSlots(["a", "b", "c"])
    before = [slots[key] for key in KEYS]
    slots.set_nodes(["d", "c", "a"])
    assert [slots[key] for key in KEYS] == [name.replace("b", "d") for name in before]
    slots.assign("a", [(0, 16383)])
    slots.set_nodes([Node("a", zone="z"), "c", "d"])
    assert (slots.slot_counts.tolist(), slots.node("a").zone) == ([16384, 0, 0], "z")


def test_the_order_of_a_list_and_given_tokens_stay() -> None:
    ketama = placement.KetamaRing(NAMES, flavor="libketama")
    ketama.set_nodes(NAMES[::-1])
    assert ketama == placement.KetamaRing(NAMES[::-1], flavor="libketama")
    ring = placement.TokenRing(tokens={"a": [1], "b": [2]})
    ring.set_nodes(["b", "c"])
    assert ring == placement.TokenRing(["b", "c"], tokens={"b": [2]})


def test_jump_hash_gives_no_node_another_bucket() -> None:
    jump, numbered = placement.JumpHash(["a", "b", "c"]), placement.JumpHash(2)
    with pytest.raises(errors.NodeError, match="'c' has bucket 2"):
        jump.set_nodes(["a", "c"])
    jump.set_nodes(["a", "x", "c", "d"])
    assert jump == placement.JumpHash(["a", "x", "c", "d"])
    with pytest.raises(errors.NodeError, match="numbered"):
        numbered.set_nodes(["0", "a"])
    numbered.set_nodes(["0", "1", "2"])
    assert numbered == placement.JumpHash(3)


def test_partitions_stage_the_list_and_a_subset_refuses_it() -> None:
    table = placement.Partitions(4, 2, NAMES[:3])
    table.set_nodes(NAMES[1:4])
    assert list(table) == NAMES[:3]
    table.rebalance()
    assert list(table) == NAMES[1:4]
    with pytest.raises(errors.MisuseError):
        placement.ShuffleShards(NAMES, 2).subset("acme").set_nodes(NAMES)


@pytest.mark.parametrize(
    "wanted",
    [
        ["a", "b", "c", "d", "e", "f", "new"],
        ["a", "b", "d", "e", "f"],
        ["a", "b", "new", "d", "e", "f"],
        ["a", "b", Node("c", 3), "d", "e", "f"],
        ["a", "b", Node("c", zone="z"), "d", "e", "f"],
        {"a": 1, "b": 1.0, "c": 0, "d": 1, "e": 1, "new": 2},
        ["u", "v", "w", "x", "y", "\u00e9"],
    ],
)
def test_a_changed_ring_equals_a_new_one(wanted: Any) -> None:
    plain = list("abcdef")
    ring = placement.HashRing(plain, vnodes=8)
    for nodes in wanted, plain, wanted:
        before, tokens = ring.copy(), ring.tokens.tolist()
        ring.set_nodes(nodes)
        built = placement.HashRing(nodes, vnodes=8)
        assert ring == built
        assert ring.tokens.tolist() == built.tokens.tolist()
        assert ring.lookup(KEYS).tolist() == built.lookup(KEYS).tolist()
        assert before.tokens.tolist() == tokens


def test_a_weight_that_only_equals_the_present_one_is_checked() -> None:
    with pytest.raises(errors.NodeTypeError):
        placement.HashRing(["a"]).set_nodes({"a": True})


def test_the_same_names_in_another_order_or_with_other_properties_are_a_change() -> None:
    jump = placement.JumpHash([Node("b", zone="z"), "a"])
    table = jump.table
    jump.set_nodes((Node("b", zone="z"), "a"))
    assert jump.table is table
    with pytest.raises(errors.NodeError, match="has bucket 1"):
        jump.set_nodes(["a", Node("b", zone="z")])
    jump.set_nodes(["b", "a"])
    assert list(jump.nodes) == [Node("b"), Node("a")]
