"""Records what the replicas of a simulated cluster do, as steps of the models in this folder.

This file judges nothing. It compares each core with its state before the last event, and names the
difference. As in the models, a step that changes a replica's term, vote or log happens when its
write is durable. The steps of a leader's memory happen at once.
"""

import zlib
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from types import SimpleNamespace
from typing import Any, NamedTuple

from ringleader.consensus.constants import LEADER, MEMBERSHIP
from ringleader.consensus.membership import Membership, NodeId
from ringleader.consensus.quorum import Majority
from ringleader.runtime.datadir.about import About
from ringleader.runtime.datadir.disks import LOST, MEMBER, NEW, Disks
from ringleader.runtime.datadir.replica_ids import replica_id_of
from ringleader.sim.scenarios.cluster.checker import GroupRecord
from ringleader.sim.scenarios.cluster.computer import Computer, Site


class Step(NamedTuple):
    """One step of a model, with its arguments in the model's order."""

    name: str
    arguments: dict[str, Any]

    def __str__(self) -> str:
        return " ".join((self.name, *(f"{key}={it}" for key, it in self.arguments.items())))


@dataclass
class Trace:
    """The steps of the cluster's founding, or those of one consensus group from its beginning.

    Attributes:
        model: "founding", "raft" or "paxos".
        first_index, first_term: the entry with which the founders began. A split or a forced
            recovery makes one.
        steps: each step with its simulated time.
        end: why the trace ends early, if something has happened that the models leave out.
    """

    title: str
    model: str
    first_index: int = 0
    first_term: int = 0
    steps: list[tuple[int, Step]] = field(default_factory=list)
    end: str = ""

    @property
    def is_founded(self) -> bool:
        """Whether a founder of the group has started. An empty learner may start earlier."""
        return any(step.name == "found" for _, step in self.steps)


class Recorder:
    """Records a `Trace` of the founding and of each group of a site, without changing the run."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self._founding = _Founding(site)
        #: The checker's records of each group, oldest first, and their traces. A group gets a new
        #: one in a forced recovery, and a database gets one if it begins again.
        self._groups: dict[int, list[tuple[GroupRecord, Trace]]] = {}
        self._replicas: dict[tuple[int, NodeId], _Replica] = {}
        site.make_process = partial(self._make_process, site.make_process)

    @property
    def traces(self) -> list[Trace]:
        """All traces that have steps."""
        groups = (trace for records in self._groups.values() for _, trace in records)
        return [it for it in (self._founding.trace, *groups) if it.steps]

    def _make_process(self, make: Callable[[Computer], Any], computer: Computer) -> Any:
        process = make(computer)
        process.attach = partial(self._attach, process.attach, computer)
        process.host.driver = partial(self._make_driver, process.host.driver, computer)
        return process

    def _attach(self, attach: Callable[[Any], None], computer: Computer, runtime: Any) -> None:
        """Note that a node starts, as it also does within one process to refetch."""
        attach(runtime)
        for replica in self._replicas.values():
            replica.has_ended |= replica.computer is computer
        self._founding.watch(runtime.admission.disks)

    def _make_driver(
        self, make: Callable[..., Any], computer: Computer, group: int, *parts: Any, **settings: Any
    ) -> Any:
        driver = make(group, *parts, **settings)
        core, record = driver.core, self.site.checker.groups[group]
        if core.id in record.abandoned:
            return driver
        # Until a node runs replicas without its data, it may still get the right disk back.
        for replica in self._replicas.values():
            if replica.computer is computer:
                replica.check_disk()
        kind = _RaftReplica if core.terms_stay else _PaxosReplica
        trace = self._trace_of(group, kind.model, core, computer)
        if core.id in record.rolled_back:
            trace.end = trace.end or f"the disk of {core.id} was put back to an older image"
        before = self._replicas.get((group, core.id)) if trace.steps else None
        self._replicas[group, core.id] = replica = kind(trace, computer, driver)
        replica.start(before)
        return driver

    def _trace_of(self, group: int, model: str, core: Any, computer: Computer) -> Trace:
        """Return the trace to which a starting replica belongs, and begin it if there is none."""
        record, log = self.site.checker.groups[group], core.log
        records, id = self._groups.setdefault(group, []), replica_id_of(core.id)
        if id < record.first_id:
            return next(trace for it, trace in reversed(records) if it.first_id <= id)
        if not records or records[-1][0] is not record:
            records.append((record, Trace(f"group {group}", model, log.base, log.base_term)))
        trace = records[-1][1]
        if id == record.first_id > 0:
            if not trace.is_founded:
                self._take_over(records[-2][1], computer)
            # A survivor that crashes before its first election may write its takeover once more.
            if not trace.is_founded or core.term <= trace.first_term:
                trace.first_index, trace.first_term, trace.steps = log.last, core.term, []
        return trace

    def _take_over(self, trace: Trace, computer: Computer) -> None:
        """Record that the replica on `computer` takes a group over, and which have stopped."""
        nodes = self.site.checker.map.nodes
        remaining = [
            it
            for it in self._replicas.values()
            if it.trace is trace and it.computer.id in nodes and not nodes[it.computer.id].is_gone
        ]
        for replica in remaining:
            if not replica.is_running:
                replica.retire("stop")
        # A database of which no copy is left has no survivor, and starts empty.
        for survivor in [it for it in remaining if it.computer is computer][-1:]:
            survivor.emit(survivor.step("take_over", remaining=[it.core.id for it in remaining]))


class _Founding:
    """Names the steps of `founding.pml`, which has three nodes with three replicas.

    A node is its position in the cluster file, and a disk is its number among those of its node.
    """

    _PHASES = (NEW, MEMBER, LOST)

    def __init__(self, site: Site) -> None:
        self.site = site
        self.trace = Trace("the founding", "founding")
        #: The ids of the disks of each first node, oldest first.
        self._disks: dict[str, list[bytes]] = {}

    def watch(self, disks: Any) -> None:
        """Record the start of a node, and watch its handshakes and its admission."""
        config = self.site.config
        if not self._disks and len(config.nodes) == config.replicas == 3:
            self._disks = {node.name: [] for node in config.nodes}
        if (ids := self._disks.get(disks.name)) is None:
            return
        if disks.id in ids[:-1]:
            self.trace.end = self.trace.end or f"{disks.name} has an earlier disk back"
        self._emit("restart" if disks.id in ids else "start_empty", disks)
        if disks.id not in ids:
            ids.append(disks.id)
        disks.about = partial(self._say, disks.about, disks)
        disks.record_hello = partial(self._hear, disks.record_hello, disks)
        disks.admit = partial(self._admit, disks.admit, disks)

    def _emit(self, name: str, disks: Disks, **arguments: Any) -> None:
        if disks.damage or disks.refetch.incarnation or self.site.checker.map.removed:
            self.trace.end = self.trace.end or "a node is repaired or removed"
        step = Step(name, {"node": [*self._disks].index(disks.name), **arguments})
        is_repeated = name == "say" and any(step == it for _, it in self.trace.steps[-1:])
        if not (self.trace.end or is_repeated):
            self.trace.steps.append((self.site.clock.now_us, step))

    def _number(self, name: str, *among: bytes) -> int:
        """Return the number of the node's disk among these ids, or 0."""
        return next((at for at, id in enumerate(self._disks[name], 1) if id in among), 0)

    def _hello(self, name: str, disks: Disks, peer: str, about: Any) -> None:
        """Record a HELLO that a node says to a peer, or hears from it."""
        if peer in self._disks:
            sender, receiver = (disks.name, peer) if name == "say" else (peer, disks.name)
            self._emit(
                name,
                disks,
                peer=[*self._disks].index(peer),
                disk=self._number(sender, about.disk),
                phase=about.state in self._PHASES and self._PHASES.index(about.state) + 1,
                initial_disks=[self._number(it, *about.initial_disks) for it in self._disks],
                your_disk=self._number(receiver, about.your_disk),
            )

    def _say(self, about: Callable[[str], Any], disks: Disks, peer: str) -> Any:
        fields = about(peer)
        self._hello("say", disks, peer, SimpleNamespace(**fields))
        return fields

    def _hear(self, record: Callable[..., str], disks: Disks, peer: str, about: About) -> str:
        problem = record(peer, about)
        self._hello("hear", disks, peer, about)
        return problem

    def _admit(self, admit: Callable[[Any], None], disks: Disks, peers: Any) -> None:
        was_member = disks.state == MEMBER
        admit(peers)
        if not was_member:
            self._emit("admit", disks)


class _Replica:
    """Watches one replica during one process.

    A driver calls `pump` after each input of its core, so that is where the core is compared.
    """

    model: str

    def __init__(self, trace: Trace, computer: Computer, driver: Any) -> None:
        self.trace = trace
        self.computer = computer
        self.driver = driver
        self.core = core = driver.core
        self.term: int = core.term
        self.commit: int = core.commit
        self.membership: Membership | None = None
        #: The term that this replica led after the last event, or 0.
        self.led = 0
        #: The steps that wait for the disk, oldest first, and how many have left this queue.
        self.unsynced: deque[Step] = deque()
        self._synced_count = 0
        self._disk_id = computer.disk_id
        self._has_data = core.term > 0
        #: Whether the node has started again since.
        self.has_ended = False
        self._is_retired = self._is_in_batch = self._is_pump_due = False
        driver.receive_all = partial(self._receive_all, driver.receive_all, driver.pump)
        driver.pump = partial(self._pump, driver.pump)
        driver.storage.write = partial(self._write, type(driver.storage).write, driver.storage)

    def start(self, before: _Replica | None) -> None:
        """Record the state with which the replica starts. `before` watched its last process."""
        raise NotImplementedError

    def compare(self) -> None:
        """Record the steps that the core has taken since the last call."""
        raise NotImplementedError

    @property
    def is_running(self) -> bool:
        """Whether this replica still takes input."""
        return self.computer.up and not self.has_ended and self.driver.failed is None

    def check_disk(self) -> None:
        """Record it if the simulator has destroyed data of this replica."""
        if self.computer.disk_id != self._disk_id and self._has_data:
            self.retire("lose_data")

    def retire(self, name: str) -> None:
        """Record the last step that the models allow this replica."""
        if not self._is_retired:
            self._is_retired = True
            self.unsynced.clear()
            self.emit(self.step(name))

    def step(self, name: str, **arguments: Any) -> Step:
        """Return a step of this replica."""
        return Step(name, {"replica": self.core.id, **arguments})

    def emit(self, step: Step) -> None:
        """Add a step to the trace now."""
        if not self.trace.end:
            self.trace.steps.append((self.computer.site.clock.now_us, step))

    def emit_in_order(self, step: Step) -> None:
        """Add a step that needs no write of its own, after those that wait for the disk."""
        (self.unsynced.append if self.unsynced else self.emit)(step)

    def has_new_members(self, index: int) -> bool:
        """Return whether the members, which the core knows up to `index`, have changed."""
        before, self.membership = self.membership, self.core.membership
        is_known = bool(self.core.membership.voters) and index >= self.trace.first_index
        return is_known and self.membership is not before

    def _observe(self) -> None:
        if self.core.config.quorum is not Majority:
            self.trace.end = self.trace.end or f"{self.core.id} has written off one of two voters"
        if self.is_running and not self.trace.end:
            self.compare()

    def _receive_all(
        self, receive: Callable[..., None], pump: Callable[[], None], messages: Sequence[Any]
    ) -> None:
        """Compare the core after each message, but let the driver write once for all of them."""
        self._is_in_batch = True
        self._is_pump_due = False
        try:
            for message in messages:
                receive([message])
        finally:
            self._is_in_batch = False
        if self._is_pump_due:
            pump()

    def _pump(self, pump: Callable[[], None]) -> None:
        self._observe()
        self._is_pump_due = self._is_in_batch
        if not self._is_in_batch:
            pump()

    def _write(
        self, write: Callable[..., None], storage: Any, ready: Any, done: Callable[[Any], None]
    ) -> None:
        self._observe()
        write(storage, ready, partial(self._synced, self._synced_count + len(self.unsynced), done))

    def _synced(self, count: int, done: Callable[[Any], None], ready: Any) -> None:
        """Emit the steps up to a durable write, and those after it that need no write."""
        while self.unsynced and (self._synced_count < count or self.unsynced[0].name in _CHECKS):
            self._synced_count += 1
            self._has_data = True
            self.emit(self.unsynced.popleft())
        done(ready)


#: The steps that change nothing, and only compare a replica with the model.
_CHECKS = frozenset({"learn", "has_members"})


def _membership(log: Any, index: int) -> Membership | None:
    """Return the membership in an entry of a log or block, or None if it holds none."""
    if not log.is_control(index) or (payload := bytes(log[index]))[:1] != MEMBERSHIP:
        return None
    return Membership.from_bytes(payload[1:])


class _RaftReplica(_Replica):
    """Names the steps of `raft.pml`."""

    model = "raft"

    def start(self, before: _Replica | None) -> None:
        core = self.core
        self.vote: NodeId | None = core.vote
        self.end: tuple[int, int] = core.log.last_term, core.log.last
        if core.membership.voters and not self.trace.is_founded:
            self.emit(Step("found", {"voters": core.membership.voters}))
        if before is None:
            self.emit(self.step("enter_term", term=core.term))
        else:
            for step in self._survivors([*before.unsynced]):
                self.emit(step)
            self.emit(self.step("step_down"))
        last_term, last = self.end
        state = {"term": core.term, "has_voted": core.vote is not None}
        self.emit(self.step("has_state", **state, last_term=last_term, index=last))
        self.commit = 0
        self.compare()

    def _survivors(self, steps: list[Step]) -> Iterator[Step]:
        """Yield the steps whose write was never confirmed, but has outlived the crash."""
        ends = [(it.arguments.get("last_term"), it.arguments.get("index")) for it in steps]
        count = max((at for at, end in enumerate(ends, 1) if end == self.end), default=0)
        yield from steps[:count]
        # The term and the vote are written before the entries.
        for step in steps[count:]:
            if step.name in ("enter_term", "campaign", "vote"):
                has_voted = step.name != "enter_term"
                if (step.arguments["term"], has_voted) <= (self.term, self.vote is not None):
                    yield step

    def compare(self) -> None:
        core, log = self.core, self.core.log
        term, leads = core.term, core.role_number == LEADER
        if (term, core.vote) != (self.term, self.vote):
            if core.vote == core.id:
                self.unsynced.append(self.step("campaign", term=term))
            else:
                self.unsynced.append(self.step("enter_term", term=term))
                if core.vote is not None:
                    self.unsynced.append(self.step("vote", term=term, candidate=core.vote))
            self.term, self.vote = term, core.vote
        if leads and self.led != term:
            self.emit(self.step("lead_term", term=term))
        # A leader that commits a joint change appends the next one in the same event.
        if core.commit > self.commit and self.led == term:
            self.emit(self.step("commit", index=core.commit))
            self.commit = core.commit
        if (log.last_term, log.last) != self.end:
            if leads or self.led == term:
                for index in range(self.end[1] + 1, log.last + 1):
                    self.emit(self._with_members("append", core.membership_at(index)))
            self.end = log.last_term, log.last
            if log.last > self.trace.first_index:
                self.unsynced.append(
                    self.step("accept", term=term, index=log.last, last_term=log.last_term)
                )
        if core.commit > self.commit:
            self.emit_in_order(self.step("learn", index=core.commit))
            self.commit = core.commit
        if self.has_new_members(log.last):
            self.emit_in_order(self._with_members("has_members", core.membership))
        self.led = term if leads else 0

    def _with_members(self, name: str, membership: Membership) -> Step:
        return self.step(name, voters=membership.voters, outgoing=membership.outgoing)


class _PaxosReplica(_Replica):
    """Names the steps of `paxos.pml`. A value is a checksum, or the voters of a change."""

    model = "paxos"

    def start(self, before: _Replica | None) -> None:
        core = self.core
        held = self._held()
        #: The ballot of each value after the commit index.
        self.ballots = {slot: ballot for slot, (ballot, _) in held.items()}
        #: The last slot in which this replica has ever accepted a value.
        self.last: int = getattr(before, "last", 0)
        if core.membership.voters and not self.trace.is_founded:
            self.emit(
                Step("found", {"voters": core.membership.voters, "count": core.config.window})
            )
        if before is None and core.term > self.trace.first_term:
            self.emit(self.step("promise", term=core.term))
        for step in before.unsynced if before else ():
            # The write was never confirmed, but may have outlived the crash.
            ballot, slot = step.arguments["term"], step.arguments.get("index")
            if ballot <= core.term and (slot is None or self.ballots.get(slot) == ballot):
                self.emit(step)
        self.emit(self.step("has_promise", term=core.term))
        for slot in range(core.commit + 1, self.last + 1):
            ballot, value = held[slot][0] if slot in held else 0, None
            if slot in held:
                value = self._value(held[slot][1], slot)
            self.emit(self.step("has_value", term=ballot, index=slot, value=value))
        self.commit = max(core.commit - 1, 0)
        self.compare()

    def _held(self) -> dict[int, tuple[int, Any]]:
        """Return the highest ballot of each slot after the commit index, with its log or block."""
        core = self.core
        held: dict[int, tuple[int, Any]] = {}
        for part in (core.log, *core.aside):
            for slot in range(max(part.first, core.commit + 1), part.last + 1):
                if slot not in held or part.term(slot) > held[slot][0]:
                    held[slot] = part.term(slot), part
        return held

    @staticmethod
    def _value(log: Any, slot: int) -> int | tuple[NodeId, ...]:
        membership = _membership(log, slot)
        return membership.voters if membership else zlib.crc32(log[slot])

    def compare(self) -> None:
        core, log = self.core, self.core.log
        ballot = core.term
        if ballot != self.term:
            self.unsynced.append(self.step("promise", term=ballot))
            self.term = ballot
        for slot in range(max(self.commit, self.trace.first_index) + 1, core.commit + 1):
            value = self._value(log, slot) if slot >= log.first else None
            if self.led:
                self.emit(self.step("choose", term=self.led, index=slot, value=value))
            elif value is not None or slot == core.commit:
                self.emit(self.step("learn", index=slot, value=value))
            self.ballots.pop(slot, None)
        self.commit = core.commit
        self.led = ballot if core.role_number == LEADER else 0
        for slot, (stamp, part) in sorted(self._held().items()):
            if stamp == ballot != self.ballots.get(slot):
                self.ballots[slot], self.last = ballot, max(self.last, slot)
                arguments = {"term": ballot, "index": slot, "value": self._value(part, slot)}
                if self.led:
                    self.emit(self.step("propose", **arguments))
                self.unsynced.append(self.step("accept", **arguments))
        if self.has_new_members(core.commit):
            voters = core.membership.voters
            self.emit(self.step("has_members", index=core.commit + 1, voters=voters))
