"""What phases answer, and which keys transfers and drops select. test_moving.py follows them."""

import base64
import dataclasses
import json
import os
import pickle
import random
import subprocess
import sys
import zlib
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from vectors.make_plan_pickles import PLANS, digest

from ringleader import HashRing, Node, Replicas, errors, hashing, placement
from ringleader.placement import NO_NODE, JumpHash, Rendezvous, plan_phases

pytestmark = pytest.mark.usefixtures("numbers_ignore_zones")

KEYS = [f"user:{number}" for number in range(200)]
POLICY = Replicas({"eu": 2, "us": 1})
NODES = [Node(f"{dc}-{number}", dc=dc) for number in (1, 2, 3) for dc in ("eu", "us")]
OLD, NEW = HashRing(NODES[:4]), HashRing(NODES)
PICKLED = json.loads((Path(__file__).parents[1] / "vectors/plan-pickles.json").read_text("utf-8"))


def despite(dead: dict[str, int], phases: Any) -> list:
    return [phase.without(dead) for phase in phases]


MOVES = {
    "ranges": lambda: plan_phases(OLD, NEW, POLICY),
    "ranges, one owner": lambda: plan_phases(OLD, NEW),
    "ranges, down": lambda: plan_phases(OLD, HashRing(NODES[2:]), 2, down=["eu-1", "us-1"]),
    "ranges, in parts": lambda: plan_phases(
        OLD, NEW, 2, max_concurrent_per_node=9, bytes_per_share=100, max_bytes_per_transfer=5
    ),
    "keys": lambda: plan_phases(Rendezvous(NODES[:4]), Rendezvous(NODES), POLICY),
    "keys, down": lambda: plan_phases(Rendezvous(NODES[:4]), NEW, 2, down=["eu-1", "us-1"]),
    "ranges, more replicas": lambda: plan_phases(OLD, NEW, 1, new_policy=POLICY),
    "ranges, fewer replicas": lambda: plan_phases(OLD, NEW, POLICY, new_policy=2),
    "keys, more replicas": lambda: plan_phases(Rendezvous(NODES[:4]), NEW, new_policy=3),
    "ranges, dead": lambda: despite({"eu-1": 1}, plan_phases(OLD, NEW, POLICY)),
    "ranges, left behind": lambda: despite({"eu-1": 4, "us-3": 5}, plan_phases(OLD, NEW)),
    "keys, left behind": lambda: despite(
        {"eu-1": 1, "us-1": 2, "us-3": 3}, plan_phases(Rendezvous(NODES[:4]), NEW)
    ),
}


@pytest.fixture(params=MOVES)
def phases(request: pytest.FixtureRequest) -> Any:
    return MOVES[request.param]()


def named(phase: Any, rows: Any) -> list[list[str]]:
    assert rows.dtype == np.uint32
    assert (np.diff((rows == NO_NODE).astype(int)) >= 0).all()
    return [[phase.names[at] for at in row if at != NO_NODE] for row in rows.tolist()]


# --- routing --------------------------------------------------------------------------------------


def test_each_step_has_three_phases() -> None:
    plan = OLD.diff(NEW, POLICY).plan()
    assert [it.number for it in plan.phases] == list(range(1 + 3 * len(plan)))
    assert [it.action for it in plan.phases] == ["start", *["copy", "switch", "drop"] * len(plan)]
    for at, step in enumerate(plan.steps):
        work = [(it.transfers, it.drops) for it in plan.phases[3 * at + 1 : 3 * at + 4]]
        assert work == [(step.transfers, ()), ((), ()), ((), step.drops)]


def test_the_ends_route_as_the_locators() -> None:
    old, new = HashRing(["a", "b", "c"]), HashRing({"a": 1, "b": 3, "c": 1})
    for count in (1, 2, 3):  # with three replicas, only their order changes
        first, *_, last = plan_phases(old, new, count)
        for key in KEYS:
            assert first.readers(key) == first.writers(key) == old.get_nodes(key, count)
            assert last.readers(key) == last.writers(key) == new.get_nodes(key, count)


def test_neighbours_see_each_others_writes(phases: Any) -> None:
    for one, other in pairwise(phases):
        for key in KEYS:
            read = {*one.readers(key), *other.readers(key)}
            assert read <= set(one.writers(key)) & set(other.writers(key))


def test_only_ranges_that_have_begun_are_written_to_both_sides() -> None:
    phase = plan_phases(OLD, NEW, POLICY)[1]
    copied = {key for transfer in phase.transfers for key in transfer.select(KEYS)}
    assert {key for key in KEYS if len(phase.writers(key)) > 3} == copied


def test_columns_answer_as_single_keys(phases: Any) -> None:
    for phase in phases:
        assert named(phase, phase.lookup_readers(KEYS)) == list(map(phase.readers, KEYS))
        assert named(phase, phase.lookup_writers(iter(KEYS))) == list(map(phase.writers, KEYS))
        assert len(phase.lookup_readers([])) == len(phase.lookup_writers([])) == 0


@pytest.mark.parametrize("int_keys", ["text", "bytes"])
@pytest.mark.parametrize(
    "kind", [partial(placement.KetamaRing, flavor="libketama"), placement.RedisSlots]
)
def test_int_keys_are_hashed_as_the_locator_does(kind: Any, int_keys: str) -> None:
    old, new = kind(["a:1", "b:1"], int_keys=int_keys), kind(["c:1", "b:1"], int_keys=int_keys)
    keys, phase = np.arange(200), plan_phases(old, new, max_concurrent_per_node=4)[2]
    assert [phase.readers(key) for key in keys] == [[new[key]] for key in keys]
    assert named(phase, phase.lookup_readers(keys)) == [[new[key]] for key in keys]
    for it in old.diff(new).plan().steps[0].transfers:
        due = [key for key in keys if (old[key], new[key]) == (it.source, it.target)]
        assert it.select(keys).tolist() == due != []


def test_the_whole_circle_moves() -> None:
    phases = plan_phases(HashRing(["a"]), HashRing(["b"]))
    assert [(it.readers("key"), it.writers("key")) for it in phases] == [
        (["a"], ["a"]), (["a"], ["a", "b"]), (["b"], ["a", "b"]), (["b"], ["b"]),
    ]  # fmt: skip
    assert phases[1].transfers[0].select(KEYS) == phases[3].drops[0].select(KEYS) == KEYS


def test_a_lost_range_stays_on_its_failed_node_until_the_last_step() -> None:
    phases = plan_phases(OLD, HashRing(NODES[1:]), down=["eu-1"])
    lost = OLD.group_keys(KEYS)["eu-1"]
    assert len(phases) > 4
    for phase in phases:
        readers = {name for key in lost for name in phase.readers(key)}
        assert (readers == {"eu-1"}) == (phase.number < len(phases) - 2)
        assert not any(it.select(lost) for it in (*phase.transfers, *phase.drops))


def test_one_step_has_four_phases_and_all_the_work() -> None:
    movement = OLD.diff(NEW, POLICY)
    (step,) = movement.plan(one_step=True).steps
    assert len(movement.plan()) > 1
    assert {(it.source, it.target): it.length for it in step.transfers} == movement.pairs
    assert sum(drop.length for drop in step.drops) == sum(movement.given_up)
    assert (
        len(plan_phases(OLD, NEW, one_step=True)) == len(plan_phases(OLD, OLD, one_step=True)) == 4
    )


def test_a_movement_counts_the_replicas_of_each_policy() -> None:
    movement = OLD.diff(NEW, Replicas({"eu": 2}), new_policy=POLICY)
    assert (sum(movement.before), sum(movement.after)) == (2 << 64, 3 << 64)
    assert movement.datacenters["eu", "us"] == 1 << 64
    assert movement.ideal_share == pytest.approx(1 + 2 / 3)
    assert movement.of(KEYS).count == len(KEYS)
    assert movement.plan().to_dict()["new_policy"]["replicas"] == {"eu": 2, "us": 1}
    assert "new_policy" not in OLD.diff(NEW, POLICY).plan().to_dict()


def test_other_replicas_send_exactly_what_a_dead_node_was_to_send() -> None:
    def copies(phase: Any) -> list[tuple[str, str]]:
        return sorted((it.target, key) for it in phase.transfers for key in it.select(KEYS))

    phase = plan_phases(OLD, NEW, POLICY, one_step=True, bytes_per_share=10**9)[1]
    left = phase.without({"eu-1": 1})
    assert copies(left) == copies(phase)
    assert sum(it.length for it in left.transfers) == sum(it.length for it in phase.transfers)
    assert sum(it.bytes for it in left.transfers) == pytest.approx(
        sum(it.bytes for it in phase.transfers)
    )
    assert {it.source for it in left.transfers if it.target == "eu-3"} == {"eu-2"}
    assert "eu-1" in {it.source for it in phase.transfers}


@pytest.mark.parametrize("kind", [HashRing, Rendezvous])
def test_a_key_stays_on_its_old_node_if_its_new_one_dies(kind: Any) -> None:
    old, new = kind(NODES[:4]), kind(NODES)
    behind = new.group_keys(KEYS)["eu-3"]
    for phase in despite({"eu-3": 1}, plan_phases(old, new)):
        assert [key for key, it in zip(KEYS, phase.left_behind(KEYS), strict=True) if it] == behind
        assert all(phase.readers(key) == phase.writers(key) == [old[key]] for key in behind)
        assert not any(it.select(behind) for it in (*phase.transfers, *phase.drops))


def test_later_changes_of_the_locators_have_no_effect() -> None:
    for kind in (HashRing, Rendezvous):
        old, new = kind(["a", "b"]), kind(["a", "b", "c"])
        phases = plan_phases(old, new)
        before = [list(map(phase.writers, KEYS)) for phase in phases]
        old.add_node("x")
        new.remove_node("c")
        assert [list(map(phase.writers, KEYS)) for phase in phases] == before


@pytest.mark.ci
def test_every_process_gets_the_same_phases() -> None:
    program = """if True:
        from ringleader.placement import HashRing, Rendezvous, plan_phases
        keys = list(range(50))
        for kind in (HashRing, Rendezvous):
            for it in plan_phases(kind(set("abcde")), kind(set("cdefgh")), 3, down={"a", "b"}):
                work = [(work.select(keys)) for work in (*it.transfers, *it.drops)]
                print(it, it.lookup_readers(keys).tolist(), list(map(it.writers, keys)), work)
    """
    run = partial(subprocess.check_output, [sys.executable, "-c", program])
    one, other = (
        run(env=os.environ | {"PYTHONHASHSEED": seed, "RINGLEADER_PURE": pure})
        for seed, pure in (("1", ""), ("2", "1"))
    )
    assert one == other
    assert one.count(b"switch") > 2


# --- selecting ------------------------------------------------------------------------------------


def test_the_selected_keys_are_those_in_the_ranges() -> None:
    hashes = hashing.hash_column(KEYS, OLD.hash, OLD.seed)[:, np.newaxis]
    for step in OLD.diff(NEW, POLICY).plan().steps:
        for it in (*step.transfers, *step.drops):
            inside = hashes - it.starts - np.uint64(1) < it.ends - it.starts
            rows = np.flatnonzero(inside.any(axis=1)).tolist()
            assert it.select(KEYS, rows=True).tolist() == rows != []
            assert it.select(KEYS) == [KEYS[row] for row in rows]


@pytest.mark.parametrize("move", ["ranges", "keys"])
@pytest.mark.parametrize("library", ["numpy", "pyarrow", "pandas", "polars"])
@pytest.mark.ci
@pytest.mark.daily("numpy-ranges", "numpy-keys")
def test_a_column_stays_in_its_library(move: str, library: str) -> None:
    package = pytest.importorskip(library)
    make = package.array if library in ("numpy", "pyarrow") else package.Series
    phases, column = MOVES[move](), make(KEYS)
    for it in (*phases[1].transfers, *phases[3].drops):
        selected = it.select(column)
        assert type(selected).__module__.startswith(library)
        assert np.asarray(selected).tolist() == it.select(iter(KEYS)) == it.select(tuple(KEYS))
    for phase in phases[:4]:
        assert phase.lookup_writers(column).tolist() == phase.lookup_writers(KEYS).tolist()


def test_outgoing_gathers_the_transfers_of_a_node(phases: Any) -> None:
    phase, count = phases[1], 0
    for source in phase.names:
        due: dict[str, list[int]] = {}
        for it in phase.transfers:
            if it.source == source and (rows := it.select(KEYS, rows=True).tolist()):
                due[it.target] = sorted(due.get(it.target, []) + rows)
        assert {name: rows.tolist() for name, rows in phase.outgoing(source, KEYS).items()} == due
        assert phase.outgoing(source, []) == {}
        count += len(due)
    assert count


def test_without_ranges_each_copy_comes_once_from_the_nearest_replica() -> None:
    old, new = Rendezvous(NODES[:4]), Rendezvous(NODES)
    transfers = plan_phases(old, new, POLICY)[1].transfers
    assert len({(it.source, it.target) for it in transfers}) == len(transfers) == 4 * 5
    assert [it.target for it in transfers[-2:]] == ["us-1", "us-3"]
    copies = [(key, it.target, it.source[:2]) for it in transfers for key in it.select(KEYS)]
    assert sorted(copies) == sorted(
        (key, name, name[:2])
        for key in KEYS
        for name in {*new.get_nodes(key, POLICY)} - {*old.get_nodes(key, POLICY)}
    )


def test_work_without_ranges_can_be_pickled_after_use() -> None:
    phases = MOVES["keys"]()
    for it in (phases[1].transfers[1], phases[-1].drops[0]):
        selected = it.select(KEYS)
        assert pickle.loads(pickle.dumps(it)).select(KEYS) == selected != []


def test_a_pickled_plan_selects_the_same_keys() -> None:
    def selected(plan: Any) -> list[list[str]]:
        return [it.select(KEYS) for phase in plan.phases for it in (*phase.transfers, *phase.drops)]

    plan = OLD.diff(NEW).plan()
    before = selected(plan)
    assert any(before)
    assert selected(pickle.loads(pickle.dumps(plan))) == before


@pytest.mark.parametrize("name", PICKLED)
def test_a_plan_that_release_0_11_pickled_gives_its_answers(name: str) -> None:
    plan = pickle.loads(zlib.decompress(base64.b64decode(PICKLED[name]["pickle"])))
    assert digest(plan) == digest(PLANS[name]()) == PICKLED[name]["digest"]
    dead = {"us-2": 1}
    for one, other in zip(plan.phases, PLANS[name]().phases, strict=True):
        assert (
            one.without(dead).lookup_writers(KEYS) == other.without(dead).lookup_writers(KEYS)
        ).all()


def test_work_with_ranges_is_pickled_without_its_locator() -> None:
    secret = b"sixteen byte key"
    seed = int.from_bytes(secret, "little")
    old, new = (HashRing(nodes, hash="siphash13", seed=seed) for nodes in (NODES[:4], NODES))
    assert secret[:8] in pickle.dumps(old)
    step = old.diff(new).plan().steps[0]
    for it in (step.transfers[0], step.drops[0]):
        it.select(KEYS)
        assert list(vars(it)) == [field.name for field in dataclasses.fields(it)]
        assert pickle.dumps(it) == pickle.dumps(dataclasses.replace(it))
        with pytest.raises(errors.SpaceError, match="send the whole Plan"):
            pickle.loads(pickle.dumps(it)).select(KEYS)
    assert secret[:8] not in pickle.dumps(step)


def test_a_transfer_has_only_its_documented_fields() -> None:
    transfer = OLD.diff(NEW).plan().steps[0].transfers[0]
    assert (
        " ".join(dataclasses.asdict(transfer)) == "source target starts ends length bytes seconds"
    )
    with pytest.raises(errors.SpaceError, match="no locator to hash keys with"):
        placement.Transfer(**dataclasses.asdict(transfer)).select(KEYS)


# --- refusals -------------------------------------------------------------------------------------


def test_bad_keys_are_refused(phases: Any) -> None:
    for phase in phases[:4]:
        for call in (phase.readers, phase.writers):
            with pytest.raises(errors.KeyTypeError):
                call(1.5)
    phase = phases[1]
    for call in (phase.lookup_readers, phase.lookup_writers, phase.transfers[0].select):
        with pytest.raises(errors.KeyTypeError, match="one key, not a column"):
            call("user:1")
        with pytest.raises(errors.KeyTypeError, match=r"\b2\b"):
            call(["a", "b", None])
    with pytest.raises(errors.NodeNotFound, match="did you mean 'eu-1'"):
        phase.outgoing("eu1", KEYS)


@pytest.mark.parametrize("kind", [HashRing, JumpHash])
def test_bad_arguments_are_refused_at_once(kind: Any) -> None:
    old, new = kind(["a", "b"]), kind(["a", "b", "c"])
    for error, arguments, options in [
        (errors.NodeTypeError, (old, ["a"]), {}),
        (errors.TooFewNodes, (old, new, 3), {}),
        (errors.PolicyError, (old, new, POLICY), {}),
        (errors.PolicyTypeError, (old, new, "2"), {}),
        (errors.NodeNotFound, (old, new), {"down": ["c"]}),
        (errors.NodeTypeError, (old, new), {"down": "a"}),
        (errors.TooFewNodes, (old, new, 2), {"new_policy": 4}),
        (errors.PolicyTypeError, (old, new, 2), {"new_policy": "3"}),
        (errors.SettingError, (old, new, 2), {"new_policy": 1, "down": ["a"]}),
    ]:
        with pytest.raises(error):
            plan_phases(*arguments, **options)


def test_one_step_is_refused_with_the_settings_of_steps() -> None:
    for options in ({"max_concurrent_per_node": 2}, {"max_bytes_per_transfer": 5}):
        with pytest.raises(errors.SettingError, match="cannot be combined with one_step"):
            plan_phases(OLD, NEW, one_step=True, bytes_per_share=100, **options)
    with pytest.raises(errors.SettingTypeError, match="True or False"):
        plan_phases(OLD, NEW, one_step="no")


def test_bad_deaths_are_refused(phases: Any) -> None:
    for error, words, dead in [
        (errors.NodeTypeError, "number of the phase in which it died", ["eu-1"]),
        (errors.NodeTypeError, "must be a str", {1: 1}),
        (errors.NodeNotFound, "did you mean 'eu-1'", {"eu1": 1}),
        (errors.SettingTypeError, "eu-1", {"eu-1": "1"}),
        (errors.SettingError, "no phase of this move", {"eu-1": len(phases)}),
        (errors.SettingError, "no phase of this move", {"eu-1": -1}),
    ]:
        with pytest.raises(error, match=words):
            phases[1].without(dead)


@pytest.mark.parametrize("seed", range(6))
def test_columns_answer_as_single_keys_after_deaths(phases: Any, seed: int) -> None:
    chance = random.Random(seed)
    dead = {
        name: chance.randrange(len(phases)) for name in chance.sample(phases[0].names, seed % 3 + 1)
    }
    for phase in (it.without(dead) for it in chance.sample(phases, 4)):
        keys = KEYS[:100]
        assert named(phase, phase.lookup_readers(keys)) == list(map(phase.readers, keys))
        assert named(phase, phase.lookup_writers(np.array(keys))) == list(map(phase.writers, keys))
