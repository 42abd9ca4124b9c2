"""Simulates what outlives a node's process: its disk, its clock and its environment."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any, Final

from ringleader.errors import InvariantViolation, StorageError
from ringleader.runtime.membership.map.cluster_map import EMPTY
from ringleader.runtime.membership.map.interfaces import AgentState
from ringleader.sim.clock import Clock, NodeClock, Ticker
from ringleader.sim.disk import SimDisk
from ringleader.sim.family import family
from ringleader.sim.network import Network
from ringleader.sim.profiles import Faults, Profile
from ringleader.sim.scenarios.cluster.checker import ClusterChecker
from ringleader.storage.files import Done

#: The length of a tick in every profile. A move takes seconds anyway, and ticks are much of a run's
#: cost.
TICK_US: Final = 50_000
#: Runs with databases have more groups, so their ticks are twice as long if an election timeout
#: still lasts for this many.
ELECTION_TICKS_MIN: Final = 10


class Site:
    """The environment that all simulated nodes share: clock, network, settings and checker.

    Attributes:
        make_process: creates the `process.Process` of a computer.
        draft: the cluster map with which the cluster is bootstrapped.
        is_healed: the faults of the run have ended.
        is_calm: nothing fails in this run.
    """

    def __init__(
        self,
        profile: Profile,
        faults: Faults,
        seed: int,
        consensus: str,
        make_process: Callable[[Computer], Any],
    ) -> None:
        self.profile = profile
        self.faults = faults
        self.seed = seed
        self.make_process = make_process
        self.family = family(consensus)
        self.clock = Clock()
        self.has_databases = not {"databases", "failovers"}.isdisjoint(faults.parts)
        is_coarse = self.has_databases and profile.election_ticks >= 2 * ELECTION_TICKS_MIN
        self.tick_us = 2 * TICK_US if is_coarse else TICK_US
        self.election_us = profile.election_ticks * TICK_US
        election_ticks = self.election_us // self.tick_us
        self.checker = ClusterChecker(self.clock, self.election_us)
        self.network = Network(self.clock, Random(f"{seed}:network"), profile, faults.network)
        self.nodes: dict[str, Computer] = {}
        self.draft = EMPTY
        self.is_healed = False
        self.is_calm = {*faults.parts} <= {"membership", "pipelines", "databases"}
        random = Random(f"{seed}:site")
        drawn: Any = self.family.draw_config(profile, faults, random)
        # These settings are like a real node's, but small enough that a few keys need several
        # snapshot chunks and log segments.
        self.config = type(drawn)(
            election_ticks=election_ticks,
            heartbeat_ticks=3,
            priority_ticks=2 * election_ticks,
            lease=True,
            eager_commit=False,
            snapshot_chunk_bytes=random.choice((64, 256, 2**18)),
            **({"window": max(16, drawn.window)} if consensus == "paxos" else {}),
        )
        self.keep_entries = random.choice((0, 5, 50))
        self.snapshot_bytes = random.choice((1000, 4000, 2**22))
        self.segment_bytes = random.choice((4000, 50_000, 2**20))

    def running(self) -> list[Computer]:
        """Return the computers whose process is running."""
        return [node for node in self.nodes.values() if node.up]


class _Disk(SimDisk):
    """A simulated disk whose syncs end as events of its process, and that can hang forever."""

    run: Callable[..., None]
    hangs_for_good = False

    def resume(self) -> None:
        """Let a hung disk continue, unless it hangs forever."""
        if not self.hangs_for_good:
            super().resume()

    def sync(self, name: str, done: Done) -> None:
        """Make a file durable, and call `done` as an event of the process."""
        super().sync(name, partial(self.run, done))

    def sync_names(self, done: Done) -> None:
        """Make the directory durable, and call `done` as an event of the process."""
        super().sync_names(partial(self.run, done))


class Computer:
    """The simulated machine of one node, which starts, runs and crashes the node's processes.

    `sim.nemesis` treats it as a `SimNode`.

    Attributes:
        saved_state, saving_state: the durable membership state, and the one being written.
        orders: each encoded message that ordered this node to move a replica, with its sender.
        rollback: the fault that has rolled back the disk, until the node has noticed that.
        lost: the node never starts again.
        boot: the number of processes that have been started.
        crash_countdown: how many more crash points the process passes, or -1 for no crash.
    """

    def __init__(self, site: Site, name: str, dc: str, saved_state: AgentState) -> None:
        self.site = site
        self.id = name
        self.saved_state = self.saving_state = saved_state
        self.random = random = Random(f"{site.seed}:node:{name}")
        drift = site.faults.clock.drift_ppm_max
        self.clock = NodeClock(site.clock, random.randint(-drift, drift))
        self.wall_offset_ms = random.randint(-3000, 3000)
        faults = None if site.is_healed else replace(site.faults.disk, flip_synced_rate=0.0)
        self.disk = _Disk(site.clock, random, sync=site.profile.sync, faults=faults)
        self.disk.run = self.run
        self.disk_id = name
        self.wiped_epoch = 0
        self.port = site.network.add(name, dc)
        self.orders: dict[bytes, str] = {}
        self.process: Any = None
        self.rollback: Any = None
        self.ticker: Ticker | None = None
        self.up = self.lost = self._is_busy = False
        self.power = True
        self.boot = self.crash_down_us = 0
        self.crash_countdown = -1
        site.nodes[name] = self

    @property
    def is_broken(self) -> bool:
        """Return whether the node is lost or its disk hangs forever, so that it must be removed."""
        return self.lost or self.disk.hangs_for_good

    def hang_for_good(self) -> None:
        """Make the disk hang forever. The process keeps running, and answers its peers."""
        self.site.checker.note(self.id, "has a disk that hangs for good")
        self.site.checker.coverage["disks hung for good"] += 1
        self.disk.hangs_for_good = True
        self.disk.hang()

    def start(self, boot: int = 0) -> None:
        """Start a process, unless another one has started since the one numbered `boot`.

        The start is delayed while the disk hangs or is full. A damaged disk is wiped first.
        """
        site = self.site
        if self.up or self.lost or boot != self.boot:
            return
        if self.disk.hangs or self.disk.full:
            site.clock.after(site.election_us, self.start, boot)
            return
        self.boot += 1
        try:
            self.process = process = site.make_process(self)
        except StorageError as error:
            if not self.disk.flipped:
                site.checker.violate(14, f"the disk of {self.id} is not damaged, but: {error}")
            site.checker.coverage["damaged disks refused"] += 1
            self.wipe()
            self.start(self.boot)
            return
        site.checker.note(self.id, "starts")
        self.up = True
        self.connect()
        self.run(process.start)

    def connect(self) -> None:
        """Start to deliver clock ticks and network frames to the process."""
        self.ticker = Ticker(self.clock, self.site.tick_us, partial(self.run, self.process.tick))
        self.site.network.attach(self.id, partial(self.run, self.process.receive))

    def crash(self, down_us: int) -> None:
        """Kill the process, and restart it after `down_us`. Unsynced writes may be lost."""
        if not self.up:
            return
        site = self.site
        site.checker.note(self.id, "stops")
        site.checker.coverage["crashes"] += 1
        self.up, self.crash_countdown = False, -1
        assert self.ticker is not None
        self.ticker.cancel()
        site.network.detach(self.id)
        self.disk.crash(self.power)
        self.saved_state = self.saving_state = self.random.choice(
            (self.saved_state, self.saving_state)
        )
        if self.rollback is not None:
            self.rollback.undo()
        site.clock.after(down_us + 1, self.start, self.boot)

    def wipe(self) -> None:
        """Erase the disk, so that the node must fetch its data from its peers, as with `ringleader
        serve --refetch`. At random, the node keeps its old cluster map."""
        self.site.checker.note(self.id, "loses its disk")
        self.site.checker.coverage["disks lost"] += 1
        self.disk.wipe()
        self.disk_id += "'"
        self.wiped_epoch = self.site.checker.map.epoch
        self.saved_state = self.saving_state = AgentState(
            self.random.choice((self.saved_state.map, None))
        )

    def revive(self) -> None:
        """Start a node again that was thought to be lost forever."""
        self.lost = False
        self.start(self.boot)

    def counts_down_to_crash(self) -> bool:
        """Count down to a scheduled crash at one of the points inside an event where it may strike,
        and return whether the process has crashed there."""
        self.crash_countdown -= 1
        if self.crash_countdown < 0:
            self.site.checker.coverage["crashes inside a turn"] += 1
            self.crash(self.crash_down_us)
        return not self.up

    def run(self, call: Callable[..., object], *arguments: object) -> None:
        """Run a function as one event of the process, followed by a turn of its event loop.

        Nothing runs if the process is down. An exception violates an invariant.
        """
        if self._is_busy:
            call(*arguments)
        elif self.up:
            self._is_busy = True
            try:
                self.process.catch_up()
                call(*arguments)
                self.process.turn()
            except InvariantViolation:
                raise
            except Exception as error:
                try:
                    self.site.checker.violate(14, f"{self.id} raises {error!r}")
                except InvariantViolation as violation:
                    raise violation from error
            self._is_busy = False

    def later(self, delay_us: int, call: Callable[..., object], *arguments: object) -> None:
        """Run a function as an event after a delay, if the same process is still running then."""
        self.site.clock.after(delay_us, self._run_in, (self.boot, call, arguments))

    def _run_in(self, event: tuple[int, Callable[..., object], tuple[object, ...]]) -> None:
        """Run a delayed event, unless the process that scheduled it has been replaced."""
        if event[0] == self.boot:
            self.run(event[1], *event[2])
