"""A node's part in changing the cluster.  It has no clock, sockets or files of its own.

follow        keeps the newest map
replicas      begins and drops this node's replicas
member        acts for the groups that this node leads
split         splits shards
inspector     reads the state of this node's replicas
census        keeps what the nodes report
coordinator   runs while this node leads the map group
desk          takes operators' requests
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from ringleader.consensus.driver import Driver
from ringleader.runtime.membership import report
from ringleader.runtime.membership.admin_relay import AdminRelay
from ringleader.runtime.membership.inspector import Inspector
from ringleader.runtime.membership.map.cluster_map import (
    MAP_GROUP,
    ClusterMap,
    ReplicaDescriptor,
    title,
)
from ringleader.runtime.membership.map.editor import map_of
from ringleader.runtime.membership.map.interfaces import AgentEnvironment, AgentState
from ringleader.runtime.membership.moves import messages
from ringleader.runtime.membership.moves.coordinator import Coordinator
from ringleader.runtime.membership.moves.gossip import MapGossip
from ringleader.runtime.membership.moves.leader import MoveExecutor, leads
from ringleader.runtime.membership.moves.liveness import NodeLiveness
from ringleader.runtime.membership.moves.local_replicas import LocalReplicas
from ringleader.runtime.membership.planner import goal
from ringleader.runtime.membership.planner.requests import AdminEnvelope, AdminReply, AdminRequest
from ringleader.runtime.membership.splitter import MakeSplitter
from ringleader.runtime.monitor.state import NodeState, ReplicaStates

#: Seconds between two calls of `Agent.tick`.
PERIOD_S: Final = 0.1
REPORT_PERIOD_S: Final = 1.0
#: A node is down after so many reports are missing.
REPORTS_MISSED: Final = 4


class Agent:
    """See the module's docstring.

    Args:
        kept: what `host.save` got last.
        boot: a random number below 2**63, new at each start.
        election_s: the groups' election timeout.
        version: of this release, for the status.
        node_state: returns the state of the node, to which the agent adds that of its replicas.
        make_splitter: makes the object that splits this node's shards. Without one, requests to
            split are refused.
    """

    def __init__(
        self,
        host: AgentEnvironment,
        kept: AgentState,
        *,
        boot: int,
        election_s: float,
        version: str = "",
        setup: messages.NodeSetup | None = None,
        node_state: Callable[[], NodeState] = NodeState,
        make_splitter: MakeSplitter = lambda *_: None,
    ) -> None:
        self.host = host
        self.gossip = MapGossip(kept.map, self._send, self._use)
        self.replicas = LocalReplicas(host, kept, boot, self._send, self._note_news)
        self.executor = MoveExecutor(host, self.replicas.drivers, self._send, election_s)
        self.liveness = NodeLiveness(host, REPORTS_MISSED * REPORT_PERIOD_S)
        self.splitter = make_splitter(self.replicas, self.liveness.up, self._report)
        self.admin_relay = AdminRelay(self.gossip, self.liveness, boot, self._send)
        self.coordinator: Coordinator | None = None
        self._boot = boot
        self._version = version
        self._setup = setup
        self._node_state = node_state
        self._inspector = Inspector(host.name)
        self._draft: ClusterMap | None = None
        self._sequence = 0
        self._has_news = True
        self._report_due_s = 0.0
        #: Messages to this node itself.  They wait, so that no part is entered twice.
        self._inbox: deque[messages.Message] = deque()

    @property
    def map(self) -> ClusterMap | None:
        """The newest map that this node knows."""
        return self.gossip.map

    def start(self) -> None:
        """Use what was kept."""
        if self.map:
            self._use(self.map)
        self.replicas.start()

    def bootstrap(self, draft: ClusterMap) -> None:
        """Offer the first map.  That of the map group's first leader counts."""
        self._draft = draft

    def adopt(self, map: ClusterMap) -> None:
        """Use a committed map, if it is newer.  Raises FormatError if it is another cluster's."""
        self.gossip.adopt(map)

    def tick(self) -> None:
        """Do what is due."""
        self._follow_map_group()
        if self.splitter:
            self.splitter.tick()
        if self._has_news or self.host.now_s() >= self._report_due_s:
            self._report()
        if self.coordinator:
            self.coordinator.tick(self._draft)
        self.work()

    @property
    def has_work(self) -> bool:
        """Whether a plan or a status waits for `work`."""
        return self.admin_relay.has_work or bool(
            self.coordinator and self.coordinator.editor.has_work
        )

    def work(self) -> None:
        """Go on with long work for a few ms.  Each tick does that too, so calls only save time."""
        self.admin_relay.run()
        self._read_inbox()
        if self.coordinator:
            self.coordinator.editor.run()
            self._read_inbox()

    def receive(self, node: str, data: bytes) -> None:
        """Handle what another agent has sent.  Raises FormatError if it is no message."""
        self._handle(node, messages.decode(data))
        self._read_inbox()

    def admin(self, request: bytes, respond: Callable[[bytes], None]) -> None:
        """Answer an encoded `AdminEnvelope` later, with an encoded `AdminReply` or `Status`."""
        self.admin_relay.submit(request, respond)

    def submit(self, request: AdminRequest, done: Callable[[AdminReply], None]) -> None:
        """Like `admin`, for a wish of the node itself."""
        data = msgspec.msgpack.encode(AdminEnvelope(request))
        self.admin(data, lambda reply: done(msgspec.msgpack.decode(reply, type=AdminReply)))

    def status(self) -> report.ClusterStatus:
        """What this node knows by itself, in one step.  `admin` asks the coordinator."""
        own = (self.coordinator.progress, self.coordinator.postponed) if self.coordinator else ()
        return goal.finish(report.status(self.map, self.liveness, *own))

    def replica_states(self, drivers: Mapping[int, Driver]) -> ReplicaStates:
        """Return the state of the node's replicas.  Before there is a map, they are not the
        agent's, so the caller names them."""
        return self._inspector.look(drivers, self.map, self.replicas.lost(), self.host.now_s())

    def _send(self, node: str, message: messages.Message) -> None:
        if node == self.host.name:
            self._inbox.append(message)
        else:
            self.host.send(node, messages.encode(message))

    def _read_inbox(self) -> None:
        while self._inbox:
            self._handle(self.host.name, self._inbox.popleft())

    def _handle(self, node: str, message: messages.Message) -> None:
        match message:
            case messages.NodeReport():
                self.liveness.record(node, message)
                if self.splitter:
                    self.splitter.step()
                self.gossip.on_peer_epoch(node, message.epoch, self.host.now_s())
            case messages.MoveOrder() if self.map:
                self.executor.execute_order(node, message, self.map)
            case messages.MoveOrderReply() if self.coordinator:
                size = self.liveness.sizes.get(message.group, 0)
                self.coordinator.progress.record(message, size, self.host.now_s())
            case messages.CreateReplica():
                self.replicas.create(message)
            case messages.RemovalQuery():
                self.executor.confirm_removal(node, message)
            case messages.ReplicaLost() if message.group == MAP_GROUP:
                # No coordinator can vouch for it.  But two voters give no node up without both.
                self.executor.write_off(MAP_GROUP, ReplicaDescriptor(node, message.replica_id))
            case messages.ReplicaLost() if self.coordinator:
                self.coordinator.approve_write_off(
                    message.group, ReplicaDescriptor(node, message.replica_id)
                )
            case messages.WriteOff():
                held = self.replicas.held.get(message.group)
                if held and message.survivor == ReplicaDescriptor(self.host.name, held.replica_id):
                    self.executor.write_off(message.group, message.lost)
            case messages.RemovalConfirmed():
                self.replicas.remove(message)
            case messages.FetchMap():
                self.gossip.send_update(node, message)
            case messages.MapUpdate():
                self.gossip.apply_update(message)
            case messages.AdminCall() if self.coordinator:
                self.admin_relay.serve(node, message, self.coordinator)
            case messages.AdminAnswer():
                self.admin_relay.on_answer(message)

    def _follow_map_group(self) -> None:
        driver: Any = self.replicas.drivers.get(MAP_GROUP)
        if driver is not None:
            self.adopt(map_of(driver))
        term = driver.core.term if driver is not None and leads(driver) else 0
        if term != (self.coordinator.term if self.coordinator else 0):
            self._note_news()
            self.coordinator = None
            if term:
                self.coordinator = Coordinator(
                    self.host,
                    driver,
                    self.liveness,
                    self._send,
                    self._publish,
                    can_split=self.splitter is not None,
                )

    def _publish(self, map: ClusterMap) -> None:
        """Use a map that this node has just committed, and spare the others the wait for it."""
        old = self.map or map
        since = self.gossip.epoch
        if map.epoch < since:
            return  # a former coordinator has heard from a later one
        self.adopt(map)
        for node in sorted({*old.nodes, *map.nodes} - {self.host.name}):
            self.gossip.send_update(node, messages.FetchMap(since))
        for group, move in old.moves():
            new = map.groups[group.number]
            if map.epoch > since and new.replicas != group.replicas:
                source, target = (each.node if each else "" for each in (move.source, move.target))
                self.host.log("moved", group=title(group.number), source=source, target=target)

    def _use(self, map: ClusterMap) -> None:
        self.liveness.use(map)
        self.host.use_map(map)
        self.replicas.use(map)
        if self.splitter:
            self.splitter.use(map)
        self._note_news()

    def _note_news(self) -> None:
        self._has_news = True

    def _report(self) -> None:
        host, replicas, map = self.host, self.replicas, self.map
        self._has_news = False
        self._report_due_s = host.now_s() + REPORT_PERIOD_S
        if map is None:
            return
        state = self._node_state()
        self.executor.disk_hangs = bool(state.disk_hangs)
        self.executor.update_leadership(map)
        replicas.send_notices()
        drivers = replicas.drivers
        sizes = {number: 0 if number == MAP_GROUP else host.size(number) for number in drivers}
        self._sequence += 1
        own = messages.NodeReport(
            self._boot,
            self._sequence,
            map.epoch,
            self._version,
            self.coordinator.term if self.coordinator else 0,
            {number: size for number, size in sizes.items() if leads(drivers[number])},
            sum(sizes.values()),
            replicas.moving(),
            replicas.lost(),
            replicas.deleted(),
            self.splitter.child_status() if self.splitter else {},
            self._setup,
            self.splitter.prepared if self.splitter else None,
            state=replace(state, replicas=self.replica_states(drivers)),
            saved=replicas.saved.map.epoch if replicas.saved.map else 0,
            memory={n: host.memory(n) for n in drivers if n != MAP_GROUP and leads(drivers[n])},
        )
        self.liveness.record(host.name, own)
        data = messages.encode(own)
        for node in map.nodes:
            if node != host.name:
                host.send(node, data)
