"""Simulates broken links between nodes that all run, and requires progress during each cut.

Every node keeps a path to the others, so it must serve every database and the lock service. These
runs check invariants 21 and 22.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import combinations, pairwise
from typing import Any, Final, Literal

from ringleader.limits import CELL_GROUP
from ringleader.runtime.membership.planner import requests
from ringleader.runtime.peers.codec import Relay
from ringleader.sim.runner import Settings, Simulation
from ringleader.sim.scenarios.cluster.clients import ClientCall, keys_of
from ringleader.sim.scenarios.cluster.computer import Computer
from ringleader.sim.scenarios.cluster.scenario import ClusterScenario

#: The database that is confined if there are several datacenters, and its key.
CONFINED, SECRET = 2, b"confined"
#: The time between two commands at each node, and the election timeouts for which a cut lasts.
PROBE_US: Final = 150_000
CUT_ELECTIONS: Final = 5


@dataclass(frozen=True)
class BrokenLinks:
    """Creates simulated runs in which links break, while each node keeps a path to the others.

    Attributes:
        shape: "one" breaks the link between two nodes, and "datacenters" all links between two
            datacenters. "chain" leaves each node only its neighbors in a row.
        is_one_way: packets still pass in one direction.
        restarts: a node at one end of a broken link loses power during the cut.
    """

    shape: Literal["one", "datacenters", "chain"] = "one"
    is_one_way: bool = False
    restarts: bool = False

    def __call__(self, settings: Settings) -> Simulation:
        return LinksScenario(settings, self)


class LinksScenario(ClusterScenario):
    """A simulated run in which links break and heal, while all nodes get commands."""

    def __init__(self, settings: Settings, plan: BrokenLinks) -> None:
        super().__init__(settings)
        self.plan = plan
        self.site.is_calm = False
        #: The datacenters of the confined database, or () if there is none.
        self._home: tuple[str, ...] = ()

    def play(self) -> None:
        """Measure the latency, break links, heal them, and check the final state."""
        site, plan = self.site, self.plan
        self._bootstrap()
        usual_us = max(map(_latency_us, self._probe(2)))
        pairs = self._pairs()
        for one, other in pairs:
            self.network.cut([one], [other])
            if not plan.is_one_way:
                self.network.cut([other], [one])
        self.checker.note("these links break:", pairs)
        if plan.restarts:
            node = site.nodes[self.random.choice(pairs[0])]
            node.power = True
            node.crash(site.election_us)
        # Only a single cut is sure to change no leader, so that no command may fail at all.
        is_single = plan.shape != "chain" and not plan.restarts
        if not is_single:
            self.wait(self._unconnected)
            self.clock.run(self.clock.now_us + CUT_ELECTIONS * site.election_us)
        self._watch_relays()
        limit_us = 2 * site.election_us + usual_us if is_single else self.timeout_us
        self._require(self._probe(CUT_ELECTIONS), limit_us)
        self._require_tokens()
        if not any(self._detours()):
            self.checker.violate(21, "no node reports a detour")
        self.network.heal()
        self.checker.note("all links are healed")
        for _ in range(self.timeout_us // site.election_us):
            if any(self._detours()):
                self._require(self._probe(1), limit_us)
        self.wait(self._detours, site.election_us)
        self.finish()

    def _bootstrap(self) -> None:
        """Start a cluster with a lock service and two databases, and wait until it has settled."""
        site, operator = self.site, self.operator
        operator.has_locks, operator.shards = True, 2
        operator.bootstrap(self.count, 3)
        self.clients.databases.append(1)
        operator.ask(requests.SetDatabase(1, replicas=3))
        dcs = [node.own.dc for node in site.nodes.values()]
        if len({*dcs}) > 2:
            self._home = tuple(dict.fromkeys(dcs))[:2]
            replicas = {dc: dcs.count(dc) for dc in self._home}
            replicas[self._home[1]] -= sum(replicas.values()) == 4
            operator.ask(requests.SetDatabase(CONFINED, replicas=replicas))
        self.wait(self.unfinished)
        self.wait(self.health.problems)
        self.clock.run(self.clock.now_us + 4 * site.election_us)  # leaders go where they belong

    def _pairs(self) -> list[tuple[str, str]]:
        """Choose the links to break. The first node of a pair cannot send to the second."""
        nodes = self.random.sample([*self.site.nodes.values()], len(self.site.nodes))
        if self.plan.shape == "one":
            return [(nodes[0].id, nodes[1].id)]
        if self.plan.shape == "chain":
            kept = set(pairwise(nodes))
            return [(a.id, b.id) for a, b in combinations(nodes, 2) if (a, b) not in kept]
        one, other = [*dict.fromkeys(node.own.dc for node in nodes)][:2]
        return [(a.id, b.id) for a in nodes for b in nodes if (a.own.dc, b.own.dc) == (one, other)]

    def _probe(self, elections: int) -> list[ClientCall]:
        """Send commands to every node for some election timeouts, and wait for their replies.

        The confined database gets commands too, but those are not returned, because it may have no
        path within its datacenters.
        """
        calls: list[ClientCall] = []
        for _ in range(max(1, elections * self.site.election_us // PROBE_US)):
            for node in self.site.running():
                database = self.random.choice((0, 1))
                calls += self._send(node, database, self.random.choice(keys_of(database)))
                if self._home and self.random.random() < 0.2:
                    self._send(node, CONFINED, SECRET)
            self.clock.run(self.clock.now_us + PROBE_US)
        self.wait(lambda: (f"{it} has no answer" for it in calls if it.returned_us is None))
        return calls

    def _send(self, node: Computer, database: int, key: bytes) -> list[ClientCall]:
        """Pipeline one or two commands on a new connection."""
        writes = [self.random.random() < 0.7 for _ in range(self.random.choice((1, 1, 2)))]
        return self.clients.send(-len(self.clients.calls) - 1, node, database, key, writes)

    def _require(self, calls: list[ClientCall], limit_us: int) -> None:
        """Fail the run unless all these commands have succeeded in time."""
        for call in calls:
            if not call.is_ok or _latency_us(call) > limit_us:
                took = f"{_latency_us(call) / 1e6:.3f} s"
                self.checker.violate(21, f"at {call.node}, {call} ends after {took}")
        self.checker.coverage["commands served beside broken links"] += len(calls)

    def _require_tokens(self) -> None:
        """Fail the run unless each node of the lock service gives a client a fencing token."""
        for node in self.site.running():
            if CELL_GROUP in node.process.drivers:
                count = len(self.locks.tokens)
                node.run(self.locks.connect, node)
                self.wait(partial(self._without_token, node, count), 10 * self.site.election_us)

    def _without_token(self, node: Computer, count: int) -> Iterator[str]:
        if len(self.locks.tokens) == count:
            yield f"a lock client at {node.id} has no token"

    def _detours(self) -> Iterator[str]:
        """Yield the warning of each detour in the nodes' statuses."""
        for node in self.site.running():
            for name, peer in node.process.runtime.own_status()["peers"].items():
                if peer["relays"]:
                    yield f"{node.id} reaches {name} through {peer['relays']}"

    def _watch_relays(self) -> None:
        """Look at all that the nodes outside the confined database's datacenters pass on."""
        for node in self.site.running():
            if self._home and node.own.dc not in self._home:
                tunnels = node.process.runtime.peers.tunnels
                tunnels.pass_on = partial(self._pass_on, node, tunnels.pass_on)

    def _pass_on(self, node: Computer, real: Callable[..., bool], relay: Relay, data: Any) -> bool:
        if relay.path[0] != node.id:
            self.checker.coverage["frames relayed outside a confined database"] += 1
            if SECRET in bytes(data):
                self.checker.violate(22, f"{node.id} passes on a key on the route {relay.path}")
        return real(relay, data)


def _latency_us(call: ClientCall) -> int:
    return (call.returned_us or 0) - call.invoked_us
