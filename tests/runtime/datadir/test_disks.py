"""Whose disk is whose: what nodes tell each other of it, and that no lost disk is taken for a new
one, whatever comes when."""

import os
import random
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.scale import seeds

from ringleader.runtime.datadir import identity
from ringleader.runtime.datadir.about import About
from ringleader.runtime.datadir.disks import LOST, MEMBER, NEW, REFETCHING, UNKNOWN, Disks
from ringleader.runtime.datadir.identity import Identity

RUNS = 60
EVENTS = 60


@pytest.fixture(autouse=True)
def fast(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody cuts the power here."""
    monkeypatch.setattr(os, "fsync", lambda fd: None)


class World:
    """Nodes that tell each other what they are, over two connections for each pair of them, and a
    shard that all of them hold.

    Attributes:
        nodes: those that run.
        entries: what the directory of each node holds of the shard.
        acknowledged: what a majority has stored.
        fetched: how often each node came back by --refetch.
    """

    def __init__(self, root: Path, names: str, *, is_new: bool = False) -> None:
        self.root = root
        self.names = names
        self.is_new = is_new
        self.identity = Identity("orders", "raft", 1, (tuple(names),))
        self.nodes: dict[str, Disks] = {}
        self.entries: dict[str, set[int]] = {}
        self.acknowledged: set[int] = set()
        self.fetched: dict[str, int] = dict.fromkeys(names, 0)
        self.fetching: set[str] = set()
        #: What is under way: on the connection that the first one dialled, from whom, to whom.
        self.wires: dict[tuple[str, str, str], list[About]] = {}
        self.told: dict[tuple[str, str, str], About] = {}
        self.heard: dict[tuple[str, str], About] = {}
        self.refused: set[frozenset[str]] = set()

    # --- what happens ---------------------------------------------------------------------------

    def start(self, name: str, *, refetch: bool = False) -> Disks:
        directory = self.root / name
        self.identity.claim(directory, name)
        if refetch:
            self.fetched[name] += 1
            self.fetching.add(name)
        fetched = self.fetched[name]
        self.nodes[name] = Disks(
            directory,
            name,
            [self.names],
            SimpleNamespace(incarnation=fetched, shards={0} if name in self.fetching else set()),  # type: ignore[arg-type]
            has_all_records=fetched == 0,
            is_new=self.is_new,
        )
        for other in self.nodes:
            if other != name:
                self.tell(name, name, other)
                self.tell(other, other, name)
        return self.nodes[name]

    def kill(self, name: str) -> None:
        del self.nodes[name]
        for table in (self.wires, self.told, self.heard):
            for key in [key for key in table if name in key]:
                del table[key]  # type: ignore[attr-defined]
        self.refused = {pair for pair in self.refused if name not in pair}

    def lose(self, name: str) -> None:
        """The disk of a node that is down."""
        shutil.rmtree(self.root / name)
        self.entries.pop(name, None)
        self.fetched[name] = 0
        self.fetching.discard(name)

    def tell(self, dialler: str, sender: str, to: str) -> None:
        about = About(**self.nodes[sender].about(to))
        self.told[dialler, sender, to] = about
        self.wires.setdefault((dialler, sender, to), []).append(about)

    def deliver(self, dialler: str, sender: str, to: str) -> None:
        """The next HELLO of one direction of one connection, and what follows from it."""
        about = self.wires[dialler, sender, to].pop(0)
        if self.nodes[to].record_hello(sender, about):
            self.refused.add(frozenset((sender, to)))
            return
        self.heard[sender, to] = about
        if dialler == sender and (dialler, to, sender) not in self.told:
            self.tell(dialler, to, sender)
        self.take_part(to)
        self.announce(to)

    def take_part(self, name: str) -> None:
        node = self.nodes[name]
        said = {other: self.heard.get((other, name)) for other in self.names if other != name}
        if node.state == NEW and not node.vote_blockers(
            said, lambda other: other not in self.nodes
        ):
            node.admit(said)
            self.entries.setdefault(name, set())

    def announce(self, name: str) -> None:
        for (dialler, sender, to), told in list(self.told.items()):
            if sender == name and told != About(**self.nodes[name].about(to)):
                self.tell(dialler, sender, to)

    def settle(self, rng: random.Random | None = None, steps: int = 10_000) -> None:
        """Deliver HELLOs, in any order between connections."""
        for _ in range(steps):
            waiting = [
                key
                for key, some in self.wires.items()
                if some and frozenset(key[1:]) not in self.refused
            ]
            if not waiting:
                break
            self.deliver(*(rng.choice(waiting) if rng else waiting[0]))
        for name in self.nodes:
            self.take_part(name)
            self.announce(name)

    # --- the shard --------------------------------------------------------------------------------

    def members(self) -> list[str]:
        return [name for name, node in self.nodes.items() if node.state == MEMBER]

    def majority(self) -> int:
        return len(self.names) // 2 + 1

    def write(self, rng: random.Random, entry: int) -> str:
        """Some majority elects a leader, which has all that they have, and stores an entry there;
        what was lost, or ""."""
        members = self.members()
        if len(members) < self.majority():
            return ""
        quorum = rng.sample(members, self.majority())
        if any({one, two} in self.refused for one in quorum for two in quorum):
            return ""
        known = set().union(*(self.entries[name] for name in quorum))
        if lost := self.acknowledged - known:
            return f"{sorted(lost)} are lost to {quorum}"
        self.acknowledged.add(entry)
        for name in quorum:
            self.entries[name] = known | {entry}
        return ""

    def fetch(self, name: str) -> None:
        """A node that was started with --refetch has everything from a majority of the others."""
        others = [other for other in self.members() if other != name]
        if len(others) >= self.majority():
            self.nodes[name].refetch.shards.clear()
            self.fetching.discard(name)
            self.entries[name] = set(self.acknowledged)
            self.announce(name)


def run(root: Path, seed: int, *, is_new: bool = False) -> str:
    """A random story; what was lost in it, or ""."""
    rng = random.Random(seed)
    names = rng.choice(["abc", "abcd", "abcde"])
    world = World(root, names, is_new=is_new)
    for number in range(EVENTS):
        down = [name for name in names if name not in world.nodes]
        up = list(world.nodes)
        # With this one, a majority must still have its data.
        spare = len(world.entries) - 1 > len(names) - world.majority()
        kind = rng.random()
        if kind < 0.35 and down:
            world.start(rng.choice(down))
        elif kind < 0.5 and up:
            world.kill(rng.choice(up))
        elif kind < 0.6 and spare and (there := [name for name in down if name in world.entries]):
            world.lose(rng.choice(there))
        elif kind < 0.7 and (lost := [n for n in up if world.nodes[n].state == LOST]):
            name = rng.choice(lost)
            world.kill(name)
            world.start(name, refetch=True)
        elif kind < 0.8:
            for name in up:
                if world.nodes[name].state == REFETCHING:
                    world.fetch(name)
        world.settle(rng, rng.choice([3, 10, 1000]))
        if lost_entries := world.write(rng, number):
            return lost_entries
    # At last all run, and all take part, but those that lost their disks.
    for name in names:
        if name not in world.nodes:
            world.start(name)
    world.settle(rng)
    world.settle(rng)
    assert not world.refused
    for name, node in world.nodes.items():
        assert node.state != NEW, (name, world.nodes)
        assert (node.state == MEMBER) == (name in world.entries), (name, node.state)
    return ""


@pytest.mark.ci
def test_no_lost_disk_is_taken_for_a_new_one(tmp_path: Path) -> None:
    for seed in seeds(range(15), soak=RUNS):
        assert run(tmp_path / str(seed), seed) == "", seed


# --- told one by one ----------------------------------------------------------------------------


def parts(world: World) -> dict[str, str]:
    world.settle()
    world.settle()
    return {name: node.state for name, node in world.nodes.items()}


def founded(tmp_path: Path, names: str = "abc", **settings: bool) -> World:
    """A cluster that runs."""
    world = World(tmp_path, names, **settings)
    for name in names:
        world.start(name)
    assert set(parts(world).values()) == {MEMBER}
    return world


def test_initial_members_come_in_any_order(tmp_path: Path) -> None:
    world = World(tmp_path, "abc")
    world.start("b")
    assert parts(world) == {"b": NEW}, "it could be one that lost its disk"
    world.start("c")
    assert parts(world) == {"b": NEW, "c": NEW}, "both could have lost their disks"
    said = {"c": world.heard["c", "b"]}
    why = world.nodes["b"].explain(world.nodes["b"].vote_blockers(said, lambda name: True), "")
    assert "a cannot be asked" in why
    assert "--new" in why
    world.start("a")
    assert set(parts(world).values()) == {MEMBER}


def first_to_vote(world: World, rng: random.Random) -> str:
    """Start all nodes, and deliver HELLOs until one of them votes."""
    for name in world.names:
        world.start(name)
    while not world.members():
        world.deliver(*rng.choice([key for key, some in world.wires.items() if some]))
    return world.members()[0]


@pytest.mark.parametrize("seed", range(5))
def test_initial_members_that_stop_before_they_hear_of_the_bootstrap(
    tmp_path: Path, seed: int
) -> None:
    world = World(tmp_path, "abc")
    first = first_to_vote(world, random.Random(seed))
    for name in world.names:
        world.kill(name)
    late = min({*world.names} - {first})
    world.start(first)
    world.start(late)
    assert parts(world) == {first: MEMBER, late: MEMBER}


@pytest.mark.parametrize("seed", range(5))
def test_the_only_disk_that_was_admitted_may_be_replaced(tmp_path: Path, seed: int) -> None:
    """It has had no quorum, because the other two are still new."""
    world = World(tmp_path, "abc")
    first = first_to_vote(world, random.Random(seed))
    world.kill(first)
    world.lose(first)
    world.start(first)
    assert set(parts(world).values()) <= {MEMBER, LOST}
    assert len(world.members()) >= 2


@pytest.mark.parametrize("is_met_while_new", [False, True])
def test_late_initial_members_confirm_no_disk_that_the_founders_lacked(
    tmp_path: Path, is_met_while_new: bool
) -> None:
    """They have never met the first disk of that name, which may have voted."""
    world = World(tmp_path, "abcde")
    first = first_to_vote(world, random.Random(0))
    replaced, *late = (name for name in world.names if name != first)
    founder = About(**world.nodes[first].about(""))
    for name in world.names:
        world.kill(name)
    world.lose(replaced)
    for name in [*late, replaced] if is_met_while_new else late:
        world.start(name)
    assert set(parts(world).values()) == {NEW}
    for name in late:
        world.nodes[name].admit({first: founder})
    if not is_met_while_new:
        world.start(replaced)
    assert parts(world) == dict.fromkeys(late, MEMBER) | {replaced: NEW}
    world.start(first)
    assert parts(world)[replaced] == LOST


def test_a_directory_may_be_lost_before_the_founding(tmp_path: Path) -> None:
    world = World(tmp_path, "abc")
    world.start("a")
    world.start("b")
    assert parts(world) == {"a": NEW, "b": NEW}
    world.kill("b")
    world.lose("b")
    world.start("b")
    world.start("c")
    assert set(parts(world).values()) == {MEMBER}


def test_a_lost_disk_stays_lost(tmp_path: Path) -> None:
    world = founded(tmp_path)
    world.kill("b")
    world.lose("b")
    world.start("b")
    assert parts(world)["b"] == LOST
    assert world.nodes["b"].disputing_peers == ["a", "c"]
    assert world.nodes["a"].mismatched == {"b"}
    # Also when nobody is there who could say so; and it remembers for others.
    for name in "abc":
        world.kill(name)
    world.lose("c")
    world.start("b")
    assert parts(world) == {"b": LOST}
    world.start("c")
    assert parts(world) == {"b": LOST, "c": LOST}


def test_a_disk_that_comes_back_is_welcome(tmp_path: Path) -> None:
    world = founded(tmp_path)
    world.kill("b")
    (tmp_path / "b").rename(tmp_path / "unmounted")
    world.start("b")
    assert parts(world)["b"] == LOST
    world.kill("b")
    shutil.rmtree(tmp_path / "b")
    (tmp_path / "unmounted").rename(tmp_path / "b")
    world.start("b")
    assert set(parts(world).values()) == {MEMBER}
    assert world.nodes["a"].mismatched == set()


def test_who_comes_back_by_refetch_is_remembered(tmp_path: Path) -> None:
    world = founded(tmp_path)
    world.kill("c")
    world.kill("b")
    world.lose("b")
    world.start("b", refetch=True)
    assert parts(world)["b"] == REFETCHING
    world.start("c")  # which was away, and hears of it now
    world.fetch("b")
    assert set(parts(world).values()) == {MEMBER}
    world.kill("b")
    world.lose("b")
    world.start("b")
    assert parts(world)["b"] == LOST


@pytest.mark.parametrize("is_new", [False, True])
def test_a_late_initial_member_needs_several_confirmations(tmp_path: Path, is_new: bool) -> None:
    """Or c could never tell that b has had data."""
    world = World(tmp_path, "abc", is_new=True)
    world.start("a")
    world.start("c")
    assert parts(world) == {"a": MEMBER, "c": MEMBER}
    world.is_new = is_new
    world.kill("c")
    world.start("b")
    # By --new the operator says that it is one, and will have to be right.
    assert parts(world)["b"] == (MEMBER if is_new else NEW)
    said = world.nodes["b"].vote_blockers({"a": world.heard["a", "b"]}, lambda name: True)
    assert is_new or said == ["c cannot be asked"]
    world.kill("b")
    world.lose("b")
    world.kill("a")
    world.start("c")
    world.start("b")
    assert parts(world) == {"b": MEMBER if is_new else NEW, "c": MEMBER}
    world.start("a")
    assert parts(world)["b"] in ((LOST, MEMBER) if is_new else (LOST,))


def test_a_cluster_that_was_bootstrapped_again(tmp_path: Path) -> None:
    """With --new, a majority of new directories is a new cluster. The old one is not mixed in."""
    world = World(tmp_path, "abc", is_new=True)
    world.start("a")
    world.start("b")
    assert parts(world) == {"a": MEMBER, "b": MEMBER}
    world.kill("a")
    world.kill("b")
    world.lose("b")
    world.start("c")  # for the first time
    world.start("b")
    assert parts(world) == {"b": MEMBER, "c": MEMBER}
    world.start("a")
    parts(world)
    assert world.refused == {frozenset("ab"), frozenset("ac")}


def test_two_empty_volumes_bootstrap_no_second_cluster(tmp_path: Path) -> None:
    world = founded(tmp_path)
    for name in "abc":
        world.kill(name)
    for name in "bc":
        world.lose(name)
        world.start(name)
    assert parts(world) == {"b": NEW, "c": NEW}
    world.start("a")
    assert parts(world) == {"a": MEMBER, "b": LOST, "c": LOST}


def test_one_directory_needs_no_word(tmp_path: Path) -> None:
    world = World(tmp_path, "a")
    node = world.start("a")
    assert node.vote_blockers({}, lambda name: False) == []
    node.admit({})
    assert world.start("a").state == MEMBER


def test_who_has_no_memory_cannot_tell(tmp_path: Path) -> None:
    """Directories of the first release: whom they have seen before, nobody knows."""
    world = founded(tmp_path)
    for name in "abc":
        world.kill(name)
        identity.update(tmp_path / name, dict.fromkeys(["disk", "peers", "founders", "together"]))
    for name in "ac":
        world.start(name).has_all_records = False
    world.lose("b")
    node = world.start("b")
    assert parts(world) == {"a": MEMBER, "b": NEW, "c": MEMBER}
    said = {name: world.heard[name, "b"] for name in "ac"}
    assert node.vote_blockers(said, lambda name: True) == ["a cannot tell", "c cannot tell"]
    why = node.explain(node.vote_blockers(said, lambda name: True), "Start it with --refetch")
    assert "a cannot tell, c cannot tell" in why


def test_a_peer_of_the_first_release(tmp_path: Path) -> None:
    """It says nothing of its disk; what it says after its upgrade is believed, if it has data."""
    world = World(tmp_path, "abc")
    node = world.start("a")
    assert node.record_hello("b", About()) == ""
    node.admit({})
    assert node.seen["b"] == UNKNOWN
    one, other = bytes([1]) * 16, bytes([2]) * 16
    assert node.record_hello("b", About(disk=one, state=NEW)) == ""
    assert node.mismatched == {"b"}, "it had data, and lost them amid its upgrade"
    assert node.record_hello("b", About(disk=one)) == ""
    assert node.seen["b"] == one
    assert node.record_hello("b", About()) == "", "the first release was put back"
    assert node.seen["b"] == one
    assert "another disk" in node.record_hello("b", About(disk=other))
    assert node.seen["b"] == one
    assert node.record_hello("b", About(disk=other, refetched=True)) == ""
    assert (
        node.seen["b"]
        == Disks(tmp_path / "a", "a", ["abc"], node.refetch, has_all_records=True).seen["b"]
        == other
    )
