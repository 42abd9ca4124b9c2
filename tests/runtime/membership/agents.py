"""Agents on real cores, with a perfect network and disk, for scripted scenes."""

import warnings
from collections import deque
from functools import partial
from itertools import count
from types import SimpleNamespace

import msgspec

from ringleader.consensus.driver import Driver
from ringleader.consensus.paxos.config import Config as PaxosConfig
from ringleader.consensus.paxos.core import MultiPaxos
from ringleader.consensus.raft.config import Config as RaftConfig
from ringleader.consensus.raft.core import Raft
from ringleader.runtime.datadir.level import OLDEST
from ringleader.runtime.datadir.replica_ids import member, node_of
from ringleader.runtime.membership.agent import PERIOD_S, Agent
from ringleader.runtime.membership.map.cluster_map import (
    MAP_GROUP,
    ClusterMap,
    GroupDescriptor,
    MapHeader,
    NodeDescriptor,
    Policy,
    ReplicaDescriptor,
)
from ringleader.runtime.membership.map.interfaces import AgentState, LocalReplica
from ringleader.runtime.membership.moves import messages
from ringleader.runtime.membership.moves.leader import leads
from ringleader.runtime.membership.planner import requests
from ringleader.runtime.membership.report import ClusterStatus
from ringleader.runtime.monitor.state import NodeState
from ringleader.storage.memory import MemoryStorage

#: What each shard holds.  Enough to be copied as a snapshot.
DATA = b"data" * 70_000


def disk_of(name):
    return name.encode().ljust(16, b"\0").hex()


class Tape:
    data = b""
    divergence = None

    def apply(self, entries):
        commands = entries.commands()
        self.data += b"".join(commands)
        return [None] * len(commands)

    def snapshot(self):
        return self.data

    def restore(self, source):
        self.data = bytes(source.read(0, source.total_bytes))


class IdleSplitter:
    """Splits nothing. Only a service that has a splitter may have databases."""

    prepared = None
    child_status = dict
    use = step = tick = lambda *_: None


class AgentEnvironment:
    def __init__(self, world, name, kept):
        self.world, self.name, self.kept = world, name, kept
        self.disks = {}
        self.state = NodeState()
        self.events = []

    def start(self):
        self.drivers = {}
        self.boot = next(self.world.numbers)
        self.agent = Agent(
            self,
            self.kept,
            self.kept.map or self.world.draft,
            boot=self.boot,
            election_s=5 * PERIOD_S,
            node_state=lambda: self.state,
            make_splitter=self.make_splitter,
        )
        self.agent.executor._send = self.overhear
        self.agent.start()
        self.world.up[self.name] = self
        return self

    def make_splitter(self, replicas, reports, send_report):
        return IdleSplitter()

    def overhear(self, node, message):
        if isinstance(message, messages.MoveOrderReply):
            self.world.steps[message.group] = message.step
        self.agent._send(node, message)

    def wipe(self):
        self.kept, self.disks = AgentState(self.kept.map), {}
        self.start()

    def now_s(self):
        return self.world.ticks * PERIOD_S

    def make_admin_key(self):
        return f"{self.name} {self.world.ticks}".encode()

    def first_map(self):
        return self.world.draft

    def awaits_first_map(self):
        return False

    def active_level(self):
        return self.world.level

    def wall_ms(self):
        return round(1000 * self.now_s())

    def send(self, node, data):
        self.world.wire.append((self.name, node, None, data))

    def is_up(self, node):
        return node in self.world.up

    def save(self, kept, done):
        self.kept = kept
        done()

    def start_replica(self, group, replica_id, initial_members, machine, takeover_commands=None):
        disk = self.disks.setdefault(group, MemoryStorage())
        found = disk.load()
        if self.world.consensus == "raft":
            kind = partial(Raft, config=RaftConfig(election_ticks=5))
        else:
            config = PaxosConfig(election_ticks=5, window=8)
            kind = partial(MultiPaxos, config=config, aside=found.aside)
        state = {key: getattr(found, key) for key in ("log", "hard_state", "snapshot", "partial")}
        core = kind(
            member(self.name, replica_id), initial_members, seed=next(self.world.numbers), **state
        )

        def send(sent):
            self.world.wire.extend((self.name, node_of(each.to), group, each) for each in sent)

        transport = SimpleNamespace(send=send)
        with warnings.catch_warnings():  # These replicas make each snapshot in one call.
            warnings.filterwarnings("ignore", r"\w+\.cut will never be called", RuntimeWarning)
            self.drivers[group] = Driver(core, disk, transport, machine or Tape(), forward=False)
        return self.drivers[group]

    def drop_replica(self, group, done):
        self.drivers.pop(group, None)
        self.disks.pop(group, None)
        done()

    def has_lost_data(self, node, *, or_waits=False):
        return False

    def position(self, group):
        core = self.drivers[group].core
        return core.commit, core.log.last_term, core.log.last

    def size(self, group):
        return len(self.drivers[group].machine.data)

    def memory(self, group):
        return 2 * self.size(group)

    def use_map(self, map):
        pass

    def log(self, event, **fields):
        self.events.append((event, fields))

    def tell(self, message):
        self.agent.receive("a", messages.encode(message))


class World:
    """`up` has the hosts that run; `loses(to, group, message)` filters the network."""

    def __init__(self, consensus, names="abc", shards=2):
        self.consensus, self.ticks, self.numbers = consensus, 0, count(1)
        self.level = OLDEST
        self.up, self.steps, self.wire = {}, {}, deque()
        self.loses = lambda to, group, message: False
        replicas, width = tuple(map(ReplicaDescriptor, names)), 16384 // shards
        groups = [GroupDescriptor(n, replicas, n * width, (n + 1) * width) for n in range(shards)]
        draft = ClusterMap(MapHeader("test"), policy=Policy(len(names))).with_nodes(
            *map(NodeDescriptor, names)
        )
        self.draft = draft = draft.with_groups(*groups, GroupDescriptor(MAP_GROUP, replicas))
        for name in names:
            kept = AgentState(None, dict.fromkeys(draft.groups, LocalReplica(0, tuple(names))))
            AgentEnvironment(self, name, kept).start()
        self.run(4)
        for number in range(shards):
            self.leader(number).drivers[number].propose([DATA], lambda outcome: None)
        self.run(2)

    @property
    def map(self):
        return max((host.agent.map for host in self.up.values()), key=lambda map: map.epoch)

    def leader(self, group):
        hosts = [host for host in self.up.values() if group in host.drivers]
        return next((host for host in hosts if leads(host.drivers[group])), None)

    def step(self, group):
        move = self.map.groups[group].move
        return move and self.steps.get(group, move.step)

    def deliver(self):
        while self.wire:
            sender, to, group, message = self.wire.popleft()
            if (host := self.up.get(to)) is None or self.loses(to, group, message):
                continue
            if group is None:
                host.agent.receive(sender, message)
            elif group in host.drivers and host.drivers[group].core.id == message.to:
                host.drivers[group].receive(message)

    def run(self, seconds):
        for _ in range(round(seconds / PERIOD_S)):
            self.ticks += 1
            for host in self.up.values():
                for driver in host.drivers.values():
                    driver.tick()
                host.agent.tick()
                while host.agent.has_work:
                    host.agent.work()
            self.deliver()

    def until(self, holds):
        for _ in range(1500):
            if holds():
                return
            self.run(PERIOD_S)
        raise AssertionError([*self.up.values()][-1].agent.status())

    def ask(self, request=None):
        answers = []
        host = next(host for name, host in self.up.items() if name in self.map.nodes)
        host.agent.admin(msgspec.msgpack.encode(requests.AdminEnvelope(request)), answers.append)
        self.until(lambda: answers)
        return msgspec.msgpack.decode(
            answers[0], type=requests.AdminReply if request else ClusterStatus
        )

    def submit(self, request):
        reply = self.ask(request)
        assert reply.outcome == "done", reply
        return reply.plan

    def join(self, name, replaces=""):
        key = name.encode() * 32
        self.submit(requests.Replace(replaces, name, key) if replaces else requests.Add(name, key))
        plan = self.submit(requests.Join(name, key, disk_of(name), name, 1, 2, 3, knows=self.level))
        AgentEnvironment(self, name, AgentState(self.map)).start()
        return plan.job

    def is_settled(self):
        """The map, the memberships and the disks agree, and no data is lost."""
        for number, group in self.map.groups.items():
            leader = self.leader(number)
            if group.goal or group.move or not leader:
                return False
            members = tuple(sorted(each.member for each in group.replicas))
            membership = leader.drivers[number].core.membership
            assert membership.voters == membership.members == members
            holders = {name for name, host in self.up.items() if number in host.disks}
            if holders != {*group.nodes} or any(
                former.node in self.up for former in group.pending_deletes
            ):
                return False
            machines = [self.up[name].drivers[number].machine for name in holders]
            if number != MAP_GROUP and any(machine.data != DATA for machine in machines):
                return False
        return all(job.state != "running" for job in self.map.jobs.values())

    def settle(self):
        self.until(self.is_settled)
