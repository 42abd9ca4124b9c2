"""A group of nodes in one process, on simulated disks, links and clocks.

Each node is a `consensus.driver.Driver` over a core, as in a real process. `sim.wrappers` wraps
its storage, transport and machine, so the checker sees every step and a crash can come between
any two. After the fault phase everything is healed, and the group must recover in limited time.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from random import Random
from typing import Any

from ringleader.consensus.config import CoreConfig
from ringleader.consensus.driver import Driver
from ringleader.consensus.membership import ConfChange, Membership, NodeId
from ringleader.consensus.quorum import Majority
from ringleader.consensus.raft.groups import Envelope, RaftGroups
from ringleader.consensus.ready import FoundedState
from ringleader.errors import (
    InvariantViolation,
    MembershipError,
    NotLeader,
    ProposalRefused,
    StorageError,
)
from ringleader.sim.clock import Clock, NodeClock, Ticker
from ringleader.sim.disk import SimDisk
from ringleader.sim.family import CoreFactory, family
from ringleader.sim.groups import NeighbourGroups, messages_of
from ringleader.sim.nemesis import Decision, Nemesis, schedule
from ringleader.sim.network import Network
from ringleader.sim.paced import PacedMachine, SimPacer
from ringleader.sim.profiles import DiskFaults, Faults, Profile
from ringleader.sim.rollback import Rollback
from ringleader.sim.trace import event_text
from ringleader.sim.workload import Attempt, KeyValue, Scenario, Undecided, describe
from ringleader.sim.wrappers import SimMachine, SimStorage, SimTransport
from ringleader.storage.record import LogIdentity
from ringleader.storage.wal import GroupStorage

#: After a membership change, a node may reject a correct peer's message for these reasons.
_EXPECTED_REJECTIONS = frozenset(
    {"vote of a non-voter", "promise of a non-voter", "refusal of a non-voter", "not a member"}
)


class _Crash(BaseException):
    """Crashes the node. Not an `Exception`, so that other handlers do not catch it."""


class SimNode:
    """One node: its process, and the id, disk and clock that outlive crashes.

    fuse        number of steps until it crashes inside an event; -1 for never.
    lost        its disk is damaged, and it never restarts.
    bare        it is a witness, or is joining as one, and has no state machine.
    rollback    the fault that has put its disk back, until the node knows of that.
    waiting     the clients' attempts that have no outcome yet.
    """

    __slots__ = (
        "boot",
        "busy",
        "checker",
        "clock",
        "cluster",
        "core",
        "crash_countdown",
        "crash_down_us",
        "disk",
        "driver",
        "groups",
        "id",
        "is_witness",
        "leases",
        "lost",
        "machine",
        "note",
        "number",
        "port",
        "power",
        "rejected",
        "rollback",
        "storage",
        "ticker",
        "ticks",
        "up",
        "waiting",
    )

    def __init__(self, cluster: Cluster, node: NodeId, dc: str, is_witness: bool = False) -> None:
        self.cluster = cluster
        self.is_witness = is_witness
        if is_witness:
            cluster.checker.mark_witness(node)
        self.checker = cluster.checker
        self.note = cluster.note
        self.id = node
        self.number = int(node)
        profile = cluster.profile
        drift = cluster.faults.clock.drift_ppm_max
        random = Random(f"{cluster.seed}:node:{node}")
        self.clock = NodeClock(cluster.clock, random.randint(-drift, drift))
        self.disk = SimDisk(
            cluster.clock,
            Random(f"{cluster.seed}:disk:{node}"),
            sync=profile.sync,
            bytes_per_s=profile.disk_bytes_per_s,
            faults=cluster.disk_faults,
        )
        self.port = cluster.network.add(node, dc)
        self.core: Any = None
        self.driver: Any = None
        self.machine: SimMachine = SimMachine(self)
        self.storage: Any = None
        #: Hosts the core next to other groups. None if the driver runs it directly.
        self.groups: RaftGroups | None = None
        self.ticker: Ticker | None = None
        self.leases = cluster.config.lease
        self.up = False
        self.lost = False
        self.rollback: Rollback | None = None
        self.busy = False
        self.boot = 0
        self.crash_countdown = -1
        self.crash_down_us = 0
        self.power = True
        self.rejected = self.ticks = 0
        self.waiting: dict[Attempt, None] = {}

    @property
    def damaged(self) -> bool:
        """Whether the node is lost, will be once it reads damaged data, or lacks entries."""
        return self.lost or bool(self.disk.flipped) or self.needs_repair

    @property
    def needs_repair(self) -> bool:
        """Whether the node's disk was put back, and the node does not vote yet."""
        return self.rollback is not None or self.checker.abstains(self.id)

    # --- start and stop ----------------------------------------------------------------------

    def start(self) -> None:
        """Start the process from the data on disk."""
        cluster = self.cluster
        self.boot += 1
        inner = GroupStorage(
            self.disk,
            LogIdentity(cluster="simulated", node=self.id),
            segment_bytes=cluster.segment_bytes,
            on_failure=self.fail,
        )
        recovered = inner.load()
        log = recovered.log
        hard_state = recovered.hard_state
        snapshot = recovered.snapshot
        self.checker.loaded(self.id, log, recovered.aside)
        first = cluster.initial if self.id in cluster.initial.members else Membership()
        if isinstance(hard_state, FoundedState) and self.boot % 2 == 0:
            first = Membership()  # the initial members are on disk
        self.core = cluster.core(
            self.id,
            first,
            recovered,
            cluster.config,
            Random(f"{cluster.seed}:core:{self.id}:{self.boot}").getrandbits(62),
        )
        if hasattr(self.core, "announces_loss"):
            self.core.announces_loss = True
        self.rejected = 0
        if recovered.partial is not None:
            self.checker.coverage["snapshots resumed after a restart"] += 1
        self.busy = True
        self.checker.started(self.id, self.core, hard_state, snapshot, log)
        paced = cluster.faults.pieces.paced and cluster.neighbours is None
        self.machine = PacedMachine(self) if paced else SimMachine(self)
        self.storage = SimStorage(self, inner)
        self.up = True
        self.crash_countdown = -1
        cluster.note("start", self.id, self.boot)
        core = self.core
        if cluster.neighbours is None:
            cluster.network.attach(self.id, self.receive)
        else:
            cluster.network.attach(self.id, self.receive_envelope)
            core = cluster.neighbours.host(self)
            self.groups = core.groups
        self.driver = Driver(
            core,
            self.storage,
            SimTransport(self),
            None if self.is_witness else self.machine,
            keep_entries=cluster.keep_entries,
            pacer=SimPacer(self) if paced else None,
        )
        self.busy = False
        self.ticker = Ticker(self.clock, cluster.profile.tick_us, self.tick)
        self.checker.after(self.id, self.core)
        cluster.on_start(self)

    def stop(self) -> None:
        """Kill the process at once."""
        self.up = False
        self.busy = False
        self.crash_countdown = -1
        self.cluster.network.detach(self.id)
        if self.ticker is not None:
            self.ticker.cancel()
        self.storage.dead = True
        self.disk.crash(self.power)
        self.checker.crashed(self.id)
        self.driver = self.core = self.groups = None
        waiting, self.waiting = self.waiting, {}
        for pending in waiting:
            if not pending.settled:
                pending.settled = True
                if pending is pending.client.waiting:
                    pending.client.lose()

    def crash_point(self) -> None:
        """Count one step towards the crash that the nemesis set."""
        self.crash_countdown -= 1
        if self.crash_countdown < 0:
            self.checker.coverage["crashes inside a step"] += 1
            raise _Crash

    # --- events ------------------------------------------------------------------------------

    def receive(self, message: Any) -> None:
        """A message arrives: the hot path of the simulator."""
        if self.leases:
            self.catch_up()
            if not self.up:
                return
        cluster = self.cluster
        core = self.core
        kind = type(message)
        now_us = cluster.clock.now_us
        cluster.trace.append((now_us, "receive", self.id, message))
        cluster.digest_words += (now_us, self.number, cluster.kinds[kind], message.term)
        if kind is cluster.probe and getattr(message, cluster.probe_flag):
            self.run(self._receive_pre_vote, message)
            return
        self.busy = True
        try:
            self.driver.receive(message)
        except BaseException as error:
            self.raised(error)
            return
        self.busy = False
        self.checker.after(self.id, core)
        if len(core.rejected) != self.rejected or self.driver.failed:
            self.look()

    def _receive_pre_vote(self, message: Any) -> None:
        core = self.core
        term = core.term
        self.driver.receive(message)
        self.checker.after_pre_vote(self.id, core, term, message)

    def receive_envelope(self, envelope: Envelope) -> None:
        """Receive the messages for all groups of this node."""
        if self.leases:
            self.catch_up()
        if not self.up:
            return
        cluster = self.cluster
        now_us = cluster.clock.now_us
        cluster.trace.append((now_us, "receive", self.id, envelope))
        cluster.digest_words += (now_us, self.number, -2, len(envelope))
        self.run(self.driver.receive, envelope)

    def post(self) -> None:
        """Send the messages of all groups of this node."""
        assert self.groups is not None
        for envelope in self.groups.take_messages().values():
            if self.crash_countdown >= 0:
                self.crash_point()
            if messages := messages_of(envelope):
                self.checker.sent(self.id, self.core, messages)
            self.port.send((envelope,))

    def run(self, call: Callable[[Any], object], argument: Any) -> None:
        """Run a call as an event of this node, unless it is down."""
        if not self.up:
            return
        if self.busy:  # nested in the current event
            call(argument)
            return
        core = self.core
        self.busy = True
        try:
            call(argument)
            if self.groups is not None:
                self.post()
        except BaseException as error:
            self.raised(error)
            return
        self.busy = False
        self.checker.after(self.id, core)
        if len(core.rejected) != self.rejected or self.driver.failed:
            self.look()

    def raised(self, error: BaseException) -> None:
        """An event ended in an exception."""
        self.busy = False
        if isinstance(error, _Crash):
            self.checker.died(self.id, self.core)
            self.cluster.crash(self, self.crash_down_us)
        elif isinstance(error, StorageError):
            self.exit()
        elif isinstance(error, InvariantViolation) or not isinstance(error, Exception):
            raise error
        else:
            try:
                self.checker.violate(14, self.id, f"raises {type(error).__name__}: {error}")
            except InvariantViolation as violation:
                raise violation from error

    def look(self) -> None:
        """Handle a rejected message or a failed disk."""
        core = self.core
        self.rejected = len(core.rejected)
        if strange := set(core.rejected) - _EXPECTED_REJECTIONS:
            self.checker.violate(
                14, self.id, f"rejects an honest peer's message: {sorted(strange)}"
            )
        if self.driver.failed:
            self.checker.coverage["nodes stopped by their disk"] += 1
            self.exit()

    def exit(self) -> None:
        """End the process after a disk failure. The page cache survives."""
        self.power = False
        self.cluster.crash(self, self.cluster.disk_restart_us)

    def fail(self, error: StorageError) -> None:
        """The disk failed: stop the node after the current event."""
        self.checker.coverage["nodes stopped by their disk"] += 1
        boot = self.boot
        self.cluster.clock.after(0, lambda _: self.exit() if self.boot == boot else None)

    def tick(self, count: int) -> None:
        self.run(self._tick, count)

    def _tick(self, count: int) -> None:
        self.driver.tick(count)
        self.ticks += count
        if self.ticks % 16 == 0:
            self.storage.inner.mark()

    @property
    def has_lease(self) -> bool:
        return bool(self.driver.core.has_lease)  # this core's clock is up to date

    def catch_up(self) -> None:
        """Run overdue ticks. Leases are safe only if the node's time is current."""
        if self.ticker is not None and not self.busy:
            self.ticker.catch_up()

    # --- requests ----------------------------------------------------------------------------

    def propose(self, command: bytes, pending: Attempt) -> None:
        self._ask(self._propose, (command, pending), pending)

    def _propose(self, argument: tuple[bytes, Attempt]) -> None:
        command, pending = argument
        self.driver.propose([command], self._settler(pending))

    def propose_all(self, commands: Sequence[bytes], done: Callable[[Any], None]) -> None:
        """Commands that no client waits for."""
        self.run(lambda _: self.driver.propose(commands, done), None)

    def read(self, pending: Attempt) -> None:
        if self.leases:
            self.catch_up()
        self._ask(self._read, pending, pending)

    def _read(self, pending: Attempt) -> None:
        if self.leases and self.has_lease:
            self.checker.coverage["reads under a lease"] += 1
        self.driver.read(self._settler(pending))

    def _settler(self, pending: Attempt) -> Callable[[Any], None]:
        boot = self.boot

        def settle(outcome: Any) -> None:
            if self.boot != boot or not self.up:
                return
            if outcome.kind == "applied":
                self.machine.check_whole("answers from")
            self.waiting.pop(pending, None)
            pending(outcome)

        return settle

    def _ask(self, call: Callable[[Any], object], argument: Any, pending: Attempt) -> None:
        if not self.up:
            pending.settled = True
            pending.client.retry()
            return
        self.waiting[pending] = None
        try:
            self.run(call, argument)
        except (NotLeader, ProposalRefused) as error:  # pragma: no cover
            self.checker.violate(14, self.id, f"a driver raises {error!r} instead of an outcome")

    def take_snapshot(self) -> None:
        self.run(lambda _: self.driver.take_snapshot(), None)

    def transfer(self, to: NodeId) -> None:
        self.run(self._transfer, to)

    def _transfer(self, to: NodeId) -> None:
        try:
            self.driver.transfer(to)
            self.checker.coverage["transfers asked for"] += 1
        except (NotLeader, MembershipError, ProposalRefused):
            self.checker.coverage["transfers refused"] += 1

    def change_config(self, change: ConfChange) -> None:
        self.note("change", self.id, change)
        self.run(self._change, change)

    def _change(self, change: ConfChange) -> None:
        try:
            self.driver.change_config(change)
        except (NotLeader, MembershipError, ProposalRefused):
            self.checker.coverage["membership changes refused"] += 1


class Cluster:
    """A simulated group.

    Args:
        profile: node locations and latencies.
        faults: the faults to inject.
        seed: the source of all randomness.
        consensus: a name in `sim.family.FAMILIES`.
        core: creates the cores. Default: the algorithm's own.
        scenario: the state machine and its clients.
        config: the cores' settings. Default: drawn from the seed and the profile.
        duration_us: length of the fault phase.
        clients, nodes: their numbers. `nodes` defaults to the profile's.
        only: numbers of the decisions to run; None for all.
        until_us: ends the fault phase before `duration_us`.
    """

    def __init__(
        self,
        profile: Profile,
        faults: Faults,
        seed: int,
        *,
        consensus: str = "raft",
        core: CoreFactory | None = None,
        scenario: Scenario | None = None,
        config: CoreConfig | None = None,
        duration_us: int = 20_000_000,
        clients: int = 6,
        nodes: int | None = None,
        only: Collection[int] | None = None,
        until_us: int | None = None,
    ) -> None:
        self.profile = profile
        self.faults = faults
        self.seed = seed
        self.family = family(consensus)
        self.probe, self.probe_flag = self.family.probe, self.family.probe_flag
        self.core = core if core is not None else self.family.core
        self.scenario: Scenario = scenario if scenario is not None else KeyValue()
        random = Random(f"{seed}:cluster")
        self.config: CoreConfig = (
            config if config is not None else self.family.draw_config(profile, faults, random)
        )
        #: Entries that stay in the log behind a snapshot.
        self.keep_entries = random.choice((0, 5, 50))
        #: Bytes of padding in a snapshot.
        self.padding_bytes = random.choice((0, 200, 3000))
        self.segment_bytes = random.choice((4000, 50_000, 2**20))
        self.duration_us = duration_us
        self.until_us = duration_us if until_us is None else min(until_us, duration_us)
        self.clock = Clock()
        dcs = profile.nodes[: nodes or len(profile.nodes)]
        plain = getattr(self.scenario, "plain", False)
        self.has_witnesses = (
            self.family.witnesses
            and not plain
            and self._draws("witnesses", faults.groups.witness_rate)
        )
        voters = range(1, len(dcs) + 1)
        some = Random(f"{seed}:witnesses")
        count = some.randint(1, max(1, len(voters) - 2)) if self.has_witnesses else 0
        self.initial = Membership(voters, witnesses=some.sample(voters, min(count, len(dcs) - 1)))
        self.checker = self.family.checker(
            self.initial,
            self.clock,
            self.config,
            describe=describe_event,
            elected=self._elected,
        )
        if self.initial.witnesses:
            self.checker.coverage["groups with witnesses"] += 1
        if self.config.quorum is not Majority:
            self.checker.coverage["groups with flexible quorums"] += 1
        #: Each is called once, after the next election.
        self.on_leader: list[Callable[[None], None]] = []
        self.on_start: Callable[[SimNode], None] = lambda _: None
        self.trace = self.checker.trace
        self.digest_words: list[int] = []
        self._digest = hashlib.blake2b(digest_size=16)
        self.kinds = {kind: number for number, kind in enumerate(self.family.messages)}
        #: Command -> its result, and when the first node applied it.
        self.results: dict[bytes, tuple[Any, int]] = {}
        self._executed = 0
        self.quiet_disk = DiskFaults()
        # Only the nemesis flips durable bits, so that a quorum stays intact.
        self.disk_faults = replace(faults.disk, flip_synced_rate=0.0)
        self.network = Network(self.clock, Random(f"{seed}:network"), profile, faults.network)
        self.nodes: dict[NodeId, SimNode] = {}
        #: The members that clients know.
        self.members = self._with_data(self.initial)
        election_us = self.config.election_ticks * profile.tick_us
        self.election_us = self.disk_restart_us = election_us
        #: Time limit for a healed group to make progress.
        self.recovery_timeout_us = 10_000_000 + 60 * election_us
        #: The other groups of the nodes, where a `RaftGroups` runs them.
        self.neighbours: NeighbourGroups | None = None
        is_shared = self._draws("neighbours", faults.groups.shared_rate)
        if is_shared and self.family.shared and not plain and core is None:
            self.neighbours = NeighbourGroups(self)
        for node, dc in zip(self.initial.members, dcs, strict=True):
            self.nodes[node] = SimNode(self, node, dc, self.initial.is_witness(node))
        for node in self.initial.members:
            self.nodes[node].start()
        self.workload = self.scenario.workload(
            self,
            random.getrandbits(64),
            clients=clients,
            keys=random.randrange(2, 6),
            think_us=random.choice((profile.tick_us, profile.tick_us * 5)),
            timeout_us=5 * election_us,
        )
        decisions = schedule(seed, faults, self.until_us)
        if only is not None:
            decisions = [decision for decision in decisions if decision.number in only]
        self.decisions: list[Decision] = decisions
        self.nemesis = Nemesis(self, decisions)

    def _draws(self, what: str, rate: float) -> bool:
        """Draw whether this run has the feature `what`."""
        return rate > 0 and Random(f"{self.seed}:has {what}").random() < rate

    # --- the run -----------------------------------------------------------------------------

    def run(self) -> None:
        """Run the fault phase, heal, and do the final checks.

        Raises:
            InvariantViolation: one of the invariants is broken.
        """
        clock = self.clock
        step_us = 250_000
        while clock.now_us < self.until_us:
            clock.run(min(clock.now_us + step_us, self.until_us))
            self.members = self._known_members()
            self._feed()
        self.heal()
        if self._draws("one more loss", self.faults.loss.leader_rate):
            self.survive()
        self.settle()
        self.check_history()

    def heal(self) -> None:
        """End all faults. From now on the group must make progress."""
        self.note("heal", 0, None)
        self.nemesis.heal()
        for node in list(self.nodes.values()):
            if not node.up and not node.lost:
                self.restart(node)

    def survive(self) -> None:
        """Stop the leader under load. If the others have a quorum, they must continue without it
        (invariant 12)."""
        random = Random(f"{self.seed}:one more loss")
        leader = self._overload(random)
        if leader is None:
            self.checker.coverage["leaders that could not be spared"] += 1
            return
        self.note("gone", leader.id, None)
        leader.power = random.random() < 0.5
        leader.stop()
        self.checker.coverage["leaders lost after healing"] += 1
        answered = sum(client.answered for client in self.workload.clients)
        if not self._wait(
            lambda: (
                self.leader() is not None
                and sum(client.answered for client in self.workload.clients) > answered
            ),
            self.recovery_timeout_us,
        ):
            missing = "no client was answered" if self.leader() else "no leader was elected"
            after = f"{self.recovery_timeout_us / 1e6:.0f} s after the leader {leader.id} stopped"
            self.checker.violate(12, None, f"{missing} in the {after}")
        self.restart(leader)

    def _overload(self, random: Random) -> SimNode | None:
        """Wait for a stable leader and send it bursts, so commands are in flight when it fails.
        Return the leader, or None if the others need it."""
        # Members with small windows may never catch up with their clients.
        if not self._wait(self._is_calm, 20 * self.election_us):
            return None
        leader = self.leader()
        assert leader is not None
        pauses_us = [self.election_us] * 3
        pauses_us += [random.randrange(self.profile.rtt_max_us) for _ in range(3)]
        for number, pause_us in enumerate(pauses_us):
            if number >= 3:
                self.workload.burst(leader, random)
            self.clock.run(self.clock.now_us + pause_us)
            if self.leader() is not leader or not self._can_spare(leader):
                return None
        return leader

    def _wait(self, until: Callable[[], bool], time_us: int) -> bool:
        """Run until the condition holds. Return False if `time_us` passes first."""
        clock = self.clock
        bound_us = clock.now_us + time_us
        while not until():
            if clock.now_us >= bound_us:
                return False
            clock.run(clock.now_us + self.election_us)
            self._feed()
            self.members = self._known_members()
        return True

    def _is_calm(self) -> bool:
        """Whether the leader is the same as at the last call, and all members have stored the
        entries that it had committed then."""
        before, self._led = self._led, None
        leader = self.leader()
        if leader is None or self._is_joint(leader):
            return False
        core = leader.core
        self._led = (leader.id, core.term, core.commit)
        return (
            before is not None
            and before[:2] == self._led[:2]
            and all(
                node.lost or (node.up and node.core.stable >= before[2])
                for node in map(self.nodes.__getitem__, core.membership.members)
            )
        )

    _led: tuple[NodeId, int, int] | None = None

    def _is_joint(self, leader: SimNode) -> bool:
        """Whether the configuration is joint. If it waits for an operator, ask to leave it."""
        membership = leader.core.membership
        if membership.joint and not membership.auto_leave:
            leader.change_config(ConfChange.leave_joint())
        return bool(membership.joint)

    def _can_spare(self, leader: SimNode) -> bool:
        """Whether the other members can elect and commit without the leader, under the current and
        the pending membership, and under an older one that a voter still has.

        With witnesses, this needs a full replica that is in step (docs/design/raft.md). A replica
        whose disk was recently slow is not.
        """
        core = leader.core
        membership = core.membership
        known = [n.core.membership for n in map(self.nodes.get, membership.voters) if n and n.up]
        known += membership, core.memberships[-1][1]
        return all(self._keeps_quorum(each, leader.id) for each in known) and (
            not membership.witnesses
            or any(
                core.progress[voter].in_step
                for voter in membership.voters
                if voter != leader.id
                and not membership.is_witness(voter)
                and not self.nodes[voter].lost
            )
        )

    def settle(self) -> None:
        """Run until all nodes are idle and equal, within the time limit (invariant 12)."""
        clock = self.clock
        bound_us = clock.now_us + self.recovery_timeout_us
        quiet_us = clock.now_us + 2 * self.election_us  # clients go on for a while
        stopped = False
        why = ""
        while clock.now_us < bound_us:
            clock.run(clock.now_us + self.election_us)
            self._feed()
            self.members = self._known_members()
            leader = self.leader()
            if leader is not None and self._is_joint(leader):
                continue
            if not stopped and clock.now_us >= quiet_us and self._all_answered():
                stopped = True
                self.workload.stop()
            if stopped:
                why = self._unsettled()
                if not why:
                    return
        if not stopped:
            why = "a client gets no answer"
        self.checker.violate(
            12,
            None,
            f"{why or 'still joint'}, {self.recovery_timeout_us / 1e6:.0f} s after healing",
        )

    def _all_answered(self) -> bool:
        """Whether each client has been answered since the healing."""
        if self._answered_at_heal is None:
            self._answered_at_heal = [client.answered for client in self.workload.clients]
        return all(
            client.answered > before
            for client, before in zip(self.workload.clients, self._answered_at_heal, strict=True)
        )

    _answered_at_heal: list[int] | None = None

    def _unsettled(self) -> str:
        """Why the group has not settled yet, or ""."""
        leader = self.leader()
        if leader is None:
            return "there is no leader"
        for client in self.workload.clients:
            if client.waiting is not None:
                return f"client {client.number} waits for {client.operation}"
        core = leader.core
        index = leader.machine.index
        if core.commit != core.log.last or index != core.commit:
            return f"leader {leader.id} has applied {index} of {core.log.last} entries"
        for member in core.membership.members:
            node = self.nodes[member]
            if node.lost:
                continue
            if not node.up:
                return f"node {member} is down"
            if node.needs_repair:
                return f"node {member} is not repaired"
            if core.membership.is_witness(member):
                if node.core.commit != index:
                    return f"witness {member} is at {node.core.commit}, the leader at {index}"
            elif node.machine.index != index:
                return f"node {member} has applied {node.machine.index}, the leader {index}"
            elif node.machine.inner.state() != leader.machine.inner.state():
                self.checker.violate(5, member, f"its state differs from that of {leader.id}")
        for id, node in self.nodes.items():
            if id in core.membership.members or not node.up or node.is_witness or node.needs_repair:
                continue  # a witness never requests votes, nor does a node under repair
            if node.core.term > core.term and not self.config.pre_vote:
                continue  # each campaign raises its term, so no leader can inform it
            known = node.core.membership
            if known.is_voter(id) and known.is_voter(leader.id):  # it asks the leader for a vote
                return f"node {id} was removed, but still acts as a voter"
        return self.neighbours.unsettled() if self.neighbours is not None else ""

    def check_history(self) -> None:
        """The clients' history must be linearizable (invariants 13, 15)."""
        history = self.workload.close(self.results)
        self.checker.coverage["operations checked"] += len(history)
        try:
            problem = self.scenario.problem(history)
        except Undecided:
            self.checker.coverage["histories undecided"] += 1
        else:
            if problem:
                self.checker.violate(13, None, problem)

    # --- nodes -------------------------------------------------------------------------------

    def crash(self, node: SimNode, down_us: int) -> None:
        if not node.up:
            return
        self.note("crash", node.id, "power" if node.power else "process")
        self.checker.coverage["crashes"] += 1
        node.stop()
        self._restart_later(node, down_us)

    def _restart_later(self, node: SimNode, down_us: int) -> None:
        boot = node.boot
        self.clock.after(
            down_us + 1,
            lambda _: self.restart(node) if not node.up and node.boot == boot else None,
        )

    def restart(self, node: SimNode) -> None:
        if node.lost or node.up:
            return
        if node.disk.hangs:  # the node would hang reading its log
            self._restart_later(node, self.disk_restart_us)
            return
        if node.rollback is not None:
            node.rollback.undo()
        try:
            node.start()
            self.checker.coverage["restarts"] += 1
        except StorageError as error:
            if node.up:  # the disk failed during startup
                node.exit()
                return
            if node.disk.full:
                self.checker.coverage["nodes stopped by their disk"] += 1
                self._restart_later(node, self.disk_restart_us)
                return
            if not node.disk.flipped:
                self.checker.violate(6, node.id, f"its disk is not damaged, but: {error}")
            node.lost = True
            node.up = False
            self.note("lost", node.id, str(error))
            self.checker.coverage["damaged disks refused"] += 1

    def lose(self, node: SimNode) -> None:
        """Erase the node's disk, and mark the node lost."""
        self.note("loses its disk", node.id, None)
        self.checker.coverage["disks lost"] += 1
        if node.up:
            node.stop()
        node.disk.wipe()
        node.lost = True

    def join(self, node: NodeId, is_witness: bool = False) -> None:
        """Start a new node, with no membership and no data."""
        dcs = self.profile.nodes
        joined = self.nodes[node] = SimNode(self, node, dcs[int(node) % len(dcs)], is_witness)
        for other in self.nodes.values():
            if other.groups is not None:
                other.groups.add_peer(node)
        joined.start()

    def fresh_ids(self, count: int) -> list[NodeId]:
        first = len(self.nodes) + 1
        return list(range(first, first + count))

    def leader(self) -> SimNode | None:
        """The leader of the highest term, if it is up."""
        found: SimNode | None = None
        for node in self.nodes.values():
            if (
                node.up
                and node.core.role == "leader"
                and (found is None or node.core.term > found.core.term)
            ):
                found = node
        return found

    def _elected(self) -> None:
        for call in self.on_leader:
            self.clock.after(0, call)
        self.on_leader.clear()

    def _known_members(self) -> tuple[NodeId, ...]:
        leader = self.leader()
        if leader is None:
            return self.members
        return self._with_data(leader.core.membership)

    def _with_data(self, membership: Membership) -> tuple[NodeId, ...]:
        """The members that clients can use."""
        return tuple(node for node in membership.members if not membership.is_witness(node))

    def may_lose(self, node: NodeId) -> bool:
        """Whether every active configuration keeps its quorums and a possible leader without
        `node`."""
        if any(other.needs_repair for other in self.nodes.values()):
            return False  # a repair needs an answer from every voter
        in_force = [other.core.membership for other in self.nodes.values() if other.up]
        return all(
            self._keeps_quorum(each, node)
            and self.checker.has_successor(self._left((*each.voters, *each.outgoing), node))
            for each in (*in_force, *self.checker.configurations(), self.initial)
            if each.members
        )

    def may_become(self, membership: Membership) -> bool:
        """Whether a configuration has its quorums without the lost nodes."""
        return self._keeps_quorum(membership, None)

    def _left(self, voters: Iterable[NodeId], node: NodeId | None) -> list[NodeId]:
        """The voters with intact disks, except `node`."""
        return [
            voter
            for voter in voters
            if voter != node and not (voter in self.nodes and self.nodes[voter].damaged)
        ]

    def _keeps_quorum(self, membership: Membership, node: NodeId | None) -> bool:
        for voters in (membership.voters, membership.outgoing):
            left = self._left(voters, node)
            if len(left) == len(voters):
                continue
            system = self.config.quorum(voters)
            if not (system.can_elect(left) and system.has_quorum(left)):
                return False
            if all(membership.is_witness(voter) for voter in left):
                return False
        return True

    # --- reports from clients and machines ----------------------------------------------------

    def acknowledged(self, pending: Attempt) -> None:
        """A write was answered: from now on every read sees it."""
        index = self.nodes[pending.node].machine.index
        self.checker.acknowledge(index)
        if self.config.lease:
            self._check_leases(index)

    def _check_leases(self, index: int) -> None:
        """A lease holder may serve reads at once, so it must know the write at `index` (invariant
        9). This check needs no client to read at that moment."""
        for node in self.nodes.values():
            if not node.up or node.busy or node.core.role != "leader":
                continue
            if node.core.commit < index and node.has_lease:
                node.catch_up()
                if node.up and node.core.commit < index and node.has_lease:
                    self.checker.violate(
                        9,
                        node.id,
                        f"holds a lease at commit index {node.core.commit}, and a write at {index} "
                        "is acknowledged",
                    )

    def executed(
        self, last: int, items: Sequence[tuple[int, bytes]], results: Sequence[Any]
    ) -> None:
        """Record the results of commands up to `last`, from the first node to apply them."""
        if last <= self._executed:
            return
        known = self.results
        now_us = self.clock.now_us
        for (index, command), result in zip(items, results, strict=True):
            if index > self._executed:
                if command in known:
                    self.checker.violate(
                        15, None, f"{describe(command)} is committed twice, again at {index}"
                    )
                known[command] = result, now_us
        self._executed = last

    def note(self, kind: str, node: NodeId, what: Any) -> None:
        """Add an event other than a message to the trace and the digest."""
        now_us = self.clock.now_us
        self.trace.append((now_us, kind, node, what))
        self.digest_words += (now_us, int(node), len(kind), -1)

    def _feed(self) -> None:
        words = self.digest_words
        if words:
            self._digest.update(struct.pack(f"<{len(words)}q", *words))
            words.clear()

    def digest(self) -> str:
        """A hash of all events so far. The same seed gives the same hash on every machine."""
        self._feed()
        return self._digest.hexdigest()


def draw_config(
    profile: Profile, faults: Faults, random: Random, consensus: str = "raft"
) -> CoreConfig:
    """Draw the default settings of a run."""
    return family(consensus).draw_config(profile, faults, random)


def describe_event(event: tuple[Any, ...]) -> str:
    """An event of the trace, in words."""
    return event_text(event, messages_of, describe)
