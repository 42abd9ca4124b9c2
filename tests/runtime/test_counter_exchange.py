"""A node is doubted when a peer has heard it later than its disk says, and at no other time.
If it has voted before it learns that, it reports a fork until one side has refetched."""

import asyncio
import errno
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from ringleader.limits import FORK_PERIODS_MAX
from ringleader.runtime.counter_exchange import PREFIX, CounterExchange
from ringleader.runtime.datadir import counters, disks
from ringleader.runtime.datadir.about import About
from ringleader.runtime.datadir.counters import CounterRecord, ForkRecord, Heard
from ringleader.runtime.peers.codec import Hello

STORED = Path(__file__).parents[1] / "vectors" / "counters-1.json"
STORED_WITH_FORKS = STORED.with_name("counters-1-forks.json")


class Node:
    """A node with a real file of counters, whose connections and clocks the test controls."""

    def __init__(self, world: World, name: str, disk: bytes = b"") -> None:
        self.world, self.name = world, name
        self.disk = SimpleNamespace(id=(disk or name.encode()) * 16, state=disks.MEMBER)
        self.disk.refetch = SimpleNamespace(incarnation=0)
        self.directory = world.folder / self.disk.id.hex()
        self.directory.mkdir()
        self.wall_s, self.batch_count, self.write_count = 1e9, 0, 0
        self.is_full = self.is_old = False
        self.doubts: list[str] = []
        self.links: set[str] = set()
        self.logger = Mock()
        world.nodes[name] = self
        self.start()

    def start(self) -> None:
        """Begin a process, which has only what the last one has saved."""
        for name in self.links:
            self.world.nodes[name].links.remove(self.name)
        self.links.clear()
        self.has_voted = False
        world = self.world
        host = SimpleNamespace(
            monotonic_s=lambda: world.now_s,
            wall_s=lambda: self.wall_s + world.now_s,
            in_thread=self.in_thread,
        )
        self.peers: Any = SimpleNamespace(
            name=self.name,
            hello=SimpleNamespace(is_copy=False),
            host=host,
            loop=world.loop,
            names=[name for name in "abc" if name != self.name],
            dialer=SimpleNamespace(epoch=1),
            connected=self.links.__contains__,
            send_data=lambda name, data: world.nodes[name].exchange.receive(self.name, data),
        )
        self.exchange = CounterExchange(
            self.directory, self.disk, self.peers, self.logger, self.doubt,
            lambda met: self.has_voted and not all(name in met for name in "abc"), lambda: None,
        )  # fmt: skip

    def vote(self) -> None:
        self.has_voted = True
        self.world.run(1)

    def refetch(self) -> None:
        """Start with --refetch, and get all data from nodes that the test does not show."""
        self.disk.refetch.incarnation += 1
        self.start()
        self.world.run(1)

    async def in_thread(self, call: Callable[..., None], *arguments: object) -> None:
        if self.is_full:
            raise OSError(errno.ENOSPC, "No space left on device")
        self.write_count += 1
        call(*arguments)

    def doubt(self, peer: str) -> bool:
        self.doubts.append(peer)
        return not self.is_full

    def hello(self, to: Node) -> Hello:
        about = About(disk=self.disk.id, state=self.disk.state)
        numbers = None if self.is_old else self.exchange.for_hello(to.name)
        return Hello(1, "c", "raft", self.name, to.name, 1, 0, bytes(16), about, numbers)

    def meet(self, other: Node) -> None:
        pairs = (self, other.hello(self)), (other, self.hello(other))
        for node, hello in pairs:
            node.links.add(hello.name)
            if not node.is_old:
                node.exchange.on_hello(hello)
                node.exchange.on_connect(hello.name)
        self.world.run(0.5)

    def image(self) -> bytes:
        return (self.directory / counters.FILE_NAME).read_bytes()

    def restore(self, image: bytes) -> None:
        (self.directory / counters.FILE_NAME).write_bytes(image)
        self.start()


class World:
    """The nodes a, b and c, of which the first two are connected."""

    def __init__(self, folder: Path, loop: asyncio.AbstractEventLoop) -> None:
        self.folder, self.loop, self.now_s = folder, loop, 0.0
        self.nodes: dict[str, Node] = {}
        self.a, self.b, self.c = (Node(self, name) for name in "abc")
        self.a.meet(self.b)

    def run(self, seconds: float, *, writing: bool = False) -> None:
        for _ in range(round(seconds * 4)):
            self.now_s += 0.25
            for node in self.nodes.values():
                node.batch_count += writing
                node.exchange.poll(node.batch_count)
            self.loop.run_until_complete(asyncio.sleep(0))

    def doubts(self) -> dict[str, list[str]]:
        return {name: node.doubts for name, node in self.nodes.items() if node.doubts}

    def forks(self) -> dict[str, set[str]]:
        return {name: it.exchange.forked for name, it in self.nodes.items() if it.exchange.forked}


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    loop = asyncio.new_event_loop()
    yield World(tmp_path, loop)
    loop.close()


def outdated_image(world: World) -> bytes:
    """Return an image of a, after which b has heard it."""
    image = world.a.image()
    world.run(2, writing=True)
    return image


def test_an_image_is_noticed_once_after_it_has_met_others_and_all_have_restarted(
    world: World,
) -> None:
    world.a.restore(outdated_image(world))
    world.a.meet(world.c)
    world.run(2, writing=True)
    for _ in range(2):
        for node in world.nodes.values():
            node.start()
        world.a.meet(world.b)
        assert world.doubts() == {"a": ["b"]}


def test_a_start_after_the_image_suffices(world: World) -> None:
    image = world.a.image()
    world.a.start()
    world.a.meet(world.b)
    world.a.restore(image)
    world.a.meet(world.b)
    assert world.doubts() == {"a": ["b"]}


def test_a_counter_rises_each_second_under_load_and_an_idle_node_writes_nothing(
    world: World,
) -> None:
    seen = set()
    for _ in range(12):
        world.run(0.25, writing=True)
        seen.add(world.b.exchange.for_hello("a").yours)
    assert len(seen) in (3, 4)
    world.run(2)
    assert world.b.exchange.for_hello("a").yours > max(seen)  # the last write is covered
    counts = [node.write_count for node in world.nodes.values()]
    world.run(10)
    assert counts == [node.write_count for node in world.nodes.values()]


@pytest.mark.parametrize("jump_s", [-2e9, -3600, 1e9])
def test_a_clock_that_jumps_raises_no_doubt_and_hides_no_image(world: World, jump_s: float) -> None:
    for sign in (1, -1):
        world.a.wall_s += sign * jump_s
        image = outdated_image(world)
        world.a.start()
        world.a.meet(world.b)
        assert not world.doubts()
    world.a.restore(image)
    world.a.meet(world.b)
    assert world.doubts() == {"a": ["b"]}


def test_a_full_disk_sends_no_counter_and_warns_once(world: World) -> None:
    heard, world.a.is_full = world.b.exchange.for_hello("a").yours, True
    world.run(4, writing=True)
    world.a.meet(world.b)
    assert world.b.exchange.for_hello("a").yours == heard
    assert world.a.logger.warning.call_count == 1
    world.a.start()
    world.a.meet(world.b)
    world.a.is_full = False
    world.run(2)
    assert world.b.exchange.for_hello("a").yours > heard
    assert not world.doubts()


def test_no_number_is_adopted_until_the_doubt_is_durable(world: World) -> None:
    world.a.restore(outdated_image(world))
    world.a.exchange._on_behind = lambda peer: False
    world.a.meet(world.b)
    world.run(2, writing=True)
    world.a.start()
    world.a.meet(world.b)
    assert world.doubts() == {"a": ["b"]}


def test_an_older_release_raises_no_doubt_and_takes_no_memory_away(world: World) -> None:
    image = outdated_image(world)
    for is_old in (True, False):
        world.a.is_old = is_old
        world.a.start()
        world.a.meet(world.b)
        world.run(2, writing=True)
        assert not world.doubts()
    world.b.is_old = True
    world.b.start()
    world.a.restore(image)
    world.a.meet(world.b)
    world.run(2, writing=True)
    world.b.is_old = False
    world.b.start()
    world.a.meet(world.b)
    assert world.doubts() == {"a": ["b"]}


def test_a_new_disk_under_the_same_name_counts_anew(world: World) -> None:
    world.a.wall_s += 1e6
    world.run(2, writing=True)
    world.a.start()
    new = Node(world, "a", b"x")
    new.meet(world.b)
    assert not world.doubts()
    image = new.image()
    world.run(2, writing=True)
    new.restore(image)
    new.meet(world.b)
    assert world.doubts() == {"a": ["b"]}


@pytest.mark.parametrize("state", [disks.NEW, disks.LOST])
def test_a_volume_that_is_not_mounted_changes_no_memory(world: World, state: str) -> None:
    world.a.restore(outdated_image(world))
    empty = Node(world, "b", b"x")
    empty.disk.state = state
    world.a.meet(empty)
    world.run(2, writing=True)
    assert not empty.write_count
    empty.start()
    world.nodes["b"] = world.b
    world.a.meet(world.b)
    assert world.doubts() == {"a": ["b"]}


def test_a_peer_that_has_left_is_forgotten_without_a_counter_falling(world: World) -> None:
    world.a.start()
    world.a.peers.names = ["c"]
    world.a.meet(world.c)
    saved = counters.read(world.a.directory)
    assert {*saved.own} == {*saved.heard} == {"c"}
    world.a.start()
    world.a.meet(world.b)  # the map that lacked b was out of date
    assert not world.doubts()


@pytest.mark.parametrize("content", [b"", b"[]", STORED.read_bytes().replace(b"17", b"18")])
def test_a_damaged_file_is_replaced_after_a_doubt(world: World, content: bytes) -> None:
    world.a.restore(content)
    world.a.meet(world.b)
    assert world.doubts() == {"a": ["b"]}
    assert world.a.logger.warning.call_count == 1
    assert counters.read(world.a.directory).own["b"] == world.b.exchange.for_hello("a").yours


@pytest.mark.parametrize("data", [b"", b"\xff", b"\xa1x", b"\xcf" + b"\xff" * 8, b"\x01"])
def test_data_that_is_no_higher_counter_is_dropped(world: World, data: bytes) -> None:
    before = world.b.exchange.for_hello("a")
    world.b.exchange.receive("a", PREFIX + data)
    assert world.b.exchange.for_hello("a") == before


def test_a_stop_saves_the_last_counter_also_while_python_shuts_down(world: World) -> None:
    world.b.peers.host.in_thread = Mock(side_effect=RuntimeError("cannot schedule new futures"))
    world.b.exchange._save_due_s = world.now_s + 1
    world.b.exchange.receive("a", PREFIX + b"\xcf" + (2**62).to_bytes(8))
    world.loop.run_until_complete(world.b.exchange.close())
    assert counters.read(world.b.directory).heard["a"].counter == 2**62


def fork(world: World) -> None:
    """Put a back to an image that b is the witness of, and let it vote beside c."""
    world.a.restore(outdated_image(world))
    world.a.meet(world.c)
    world.a.vote()


@pytest.mark.parametrize("restarts", [False, True])
def test_a_vote_before_the_witness_is_reported_after_any_restart(world: World, restarts) -> None:
    fork(world)
    if restarts:
        world.a.start()
    world.a.meet(world.b)
    for node in world.nodes.values():
        assert world.forks() == {"a": {"b"}}
        node.start()
        world.a.meet(world.b)
    assert world.a.logger.error.call_count == 1


def test_a_vote_just_before_the_hello_of_the_witness_counts(world: World) -> None:
    world.a.restore(outdated_image(world))
    world.a.has_voted = True
    world.a.meet(world.b)
    assert world.forks() == {"a": {"b"}}


@pytest.mark.parametrize("jump_s", [0, -3600])
def test_a_vote_from_before_the_image_is_no_fork(world: World, jump_s: float) -> None:
    world.a.vote()
    world.a.wall_s += jump_s
    world.a.restore(outdated_image(world))
    world.a.meet(world.b)
    assert (world.doubts(), world.forks()) == ({"a": ["b"]}, {})


def test_votes_without_a_restore_are_no_fork(world: World) -> None:
    for node in [*world.nodes.values()] * 2:
        node.start()
        node.vote()
        for other in world.nodes.values():
            if other is not node:
                node.meet(other)
        world.run(1, writing=True)
    assert not world.forks()


def test_a_vote_in_doubt_or_after_catching_up_is_no_fork(world: World) -> None:
    world.a.restore(outdated_image(world))
    world.a.peers.hello.is_copy = True
    world.a.vote()
    world.a.exchange.on_caught_up()
    world.run(1)
    world.a.start()
    world.a.vote()
    world.a.meet(world.b)
    assert (world.doubts(), world.forks()) == ({"a": ["b"]}, {})


def test_later_doubts_hide_no_fork_and_take_bounded_room(world: World) -> None:
    fork(world)
    for _ in range(FORK_PERIODS_MAX + 2):
        world.a.exchange.on_caught_up()
        world.run(0.5)
        world.a.start()
        world.a.vote()
    assert len(counters.read(world.a.directory).forks.periods) == FORK_PERIODS_MAX
    world.a.meet(world.b)
    assert world.forks() == {"a": {"b"}}


@pytest.mark.parametrize("has_met", [False, True])
def test_a_node_learns_of_a_refetch_that_it_has_missed(world: World, has_met: bool) -> None:
    fork(world)
    if has_met:
        world.a.meet(world.b)
    world.b.refetch()
    world.b.meet(world.c)
    for _ in range(2):
        world.b.start()
        world.a.start()
        world.a.meet(world.b)
        assert not world.forks()


def test_an_earlier_refetch_hides_no_fork(world: World) -> None:
    world.b.refetch()
    world.a.meet(world.b)
    fork(world)
    world.b.start()
    world.a.meet(world.b)
    assert world.forks() == {"a": {"b"}}


@pytest.mark.parametrize("how", ["own refetch", "refetch on 0.14.0", "new disk", "removal"])
def test_a_fork_ends_when_one_history_is_gone(world: World, how: str) -> None:
    fork(world)
    world.a.meet(world.b)
    if how == "own refetch":
        world.a.refetch()
    elif how == "refetch on 0.14.0":
        world.b.disk.state = disks.REFETCHING
    elif how == "new disk":
        world.b.start()
        Node(world, "b", b"x")
    if how == "removal":
        world.a.peers.names = ["c"]
    else:
        world.a.meet(world.nodes["b"])
    assert not world.forks()


def test_a_volume_that_is_not_mounted_ends_no_fork(world: World) -> None:
    fork(world)
    world.a.meet(world.b)
    world.b.start()
    empty = Node(world, "b", b"x")
    empty.disk.state = disks.LOST
    world.a.meet(empty)
    assert world.forks() == {"a": {"b"}}


def test_an_upgrade_is_no_refetch(world: World) -> None:
    fork(world)
    saved = counters.read(world.b.directory)
    counters.write(world.b.directory, CounterRecord(own=saved.own, heard=saved.heard))
    world.b.disk.refetch.incarnation = 3
    world.b.start()
    world.a.meet(world.b)
    assert world.forks() == {"a": {"b"}}


@pytest.mark.parametrize("stored", [STORED, STORED_WITH_FORKS])
def test_the_stored_format_opens_and_is_written(tmp_path: Path, stored: Path) -> None:
    shutil.copy(stored, tmp_path / counters.FILE_NAME)
    heard = {"n2": Heard("ab" * 16, 1_799_000_000_250)}
    forks = ForkRecord(((0, 1_798_000_000_000),), ("n2",), 1, ("n3",))
    record = CounterRecord(1, {"n2": 1_799_000_000_000}, heard, 7, forks)
    assert counters.read(tmp_path) == (replace(record, forks=None) if stored == STORED else record)
    counters.write(tmp_path, record)
    assert (tmp_path / counters.FILE_NAME).read_bytes() == STORED_WITH_FORKS.read_bytes()
