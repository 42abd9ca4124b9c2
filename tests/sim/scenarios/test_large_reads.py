"""No reader of a simulated node waits for another's reading speed, or fails because of a burst."""

from dataclasses import dataclass
from functools import partial
from random import Random

import pytest
from support.resp import encoded

from ringleader.runtime.base.replies import encoded as encoded_reply
from ringleader.sim.runner import SECOND, Settings, run
from ringleader.sim.scenarios.backpressure import DATABASE, BackpressureScenario
from ringleader.sim.scenarios.frontend.clients import Call, Connection
from ringleader.sim.scenarios.frontend.process import PythonScripts, RedisProcess

VALUE = Random(1).randbytes(200_000)
ITEMS = [b"%d" % it for it in range(1500)]
DATA = [[b"SET", b"page", VALUE], [b"SET", b"export", VALUE * 15], [b"RPUSH", b"list", *ITEMS]]


@dataclass(eq=False)
class Fill(Call):
    title = "the data"


class Reader(Connection):
    """Sends one read, and compares what arrives with its reply. It may stop after the first bytes.

    Attributes:
        left: the bytes that have not arrived.
    """

    def __init__(self, node, args: list[bytes], reply: bytes, stalls: bool = False) -> None:
        super().__init__(node, DATABASE)
        self.left, self.stalls, self.is_wrong = memoryview(reply), stalls, False
        self.is_selected = False
        node.later(0, self.send, args)

    def send(self, args: list[bytes]) -> None:
        self.write([])
        self._transport.write(encoded(*args))

    def data_received(self, data: bytes) -> None:
        if not self.is_selected:
            self.is_selected, data = True, data.removeprefix(b"+OK\r\n")
        self.is_wrong |= self.left[: len(data)].tobytes() != data
        self.left = self.left[len(data) :]
        if self.stalls and data:
            self.server_end.pause_writing()  # simulated sockets have no buffers that fill

    def read_on(self) -> None:
        self.stalls = False
        self.node.later(0, self.server_end.resume_writing)

    @property
    def is_served(self) -> bool:
        return not (self.left or self.is_wrong)


class Reads(BackpressureScenario):
    """Fills the second database, and calls `script` with itself, its leader and a follower."""

    def __init__(self, script, settings: Settings) -> None:
        super().__init__(settings)
        self.site.make_process = lambda computer: RedisProcess(computer, PythonScripts())
        self.script = script

    def play(self) -> None:
        self.operator.bootstrap(3, 3)
        self.wait(self._unready)
        node = self.site.running()[0]
        fill = Fill(b"fill", node.id, self.clock.now_us)
        node.later(0, Connection(node, DATABASE).write, [(fill, DATA)])
        self.pass_time(SECOND)
        assert fill.reply == len(ITEMS)
        name = self.checker.leader(node.process.runtime.router.shard_of_database[DATABASE])
        follower = next(it for it in self.site.running() if it.id != name)
        self.script(self, self.site.nodes[name], follower)

    def pass_time(self, time_us: int) -> None:
        self.clock.run(self.clock.now_us + time_us)


def play(script) -> None:
    failure = run(Settings(1, "lan-3", "none", SECOND), scenario=partial(Reads, script)).failure
    assert not failure, failure.text


def mget(count: int) -> tuple[list[bytes], bytes]:
    return [b"MGET", *[b"page"] * count], encoded_reply([VALUE] * count, 2)


@pytest.mark.ci
@pytest.mark.parametrize("is_at_leader", [True, False])
def test_readers_that_stall_hold_up_no_other_reader(is_at_leader: bool) -> None:
    reads = [([b"GET", b"export"], encoded_reply(VALUE * 15, 2)), mget(15)]
    listing = [b"LRANGE", b"list", b"0", b"-1"], encoded_reply(ITEMS, 2)

    def script(world: Reads, leader, follower) -> None:
        node = leader if is_at_leader else follower
        stalled = [Reader(node, *read, stalls=True) for read in reads + reads[:1] * 300]
        world.pass_time(2 * SECOND)
        assert not any(it.is_served for it in stalled)
        bystanders = [Reader(node, *read) for read in (*reads, listing)]
        world.pass_time(SECOND // 5)
        assert [it.is_served for it in bystanders] == [True] * 3
        for reader in stalled[:2]:
            reader.read_on()
        world.pass_time(SECOND // 5)
        assert [it.is_served for it in stalled[:3]] == [True, True, False]

    play(script)


@pytest.mark.soak
@pytest.mark.parametrize(("has_lease", "keys_count"), [(True, 30), (False, 10)])
def test_a_burst_of_mgets_through_a_follower_is_served(has_lease: bool, keys_count: int) -> None:
    """A leader without a lease answers all reads at once, when it has heard from a follower."""
    read = mget(keys_count)

    def script(world: Reads, leader, follower) -> None:
        if not has_lease:
            leader.process.hears = lambda group, message: False
            world.pass_time(world.site.election_us * 3 // 4)
        readers = []
        for _ in range(10):
            readers += [Reader(follower, *read) for _ in range(20)]
            world.pass_time(SECOND // 1000)
        leader.process.hears = lambda group, message: True
        world.pass_time(10 * SECOND)
        assert sum(it.is_served for it in readers) == len(readers)
        assert not leader.process.runtime.status()["peers"][follower.id]["responses_dropped"]

    play(script)
