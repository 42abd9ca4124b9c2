"""A rolling restart never stops a relay that is needed, and a broken link fails no settled node."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

import pytest
from sim.scenarios.cluster.links import CUT_ELECTIONS, BrokenLinks, LinksScenario
from sim.scenarios.cluster.test_simulated_cluster import sound
from support.scale import seeds

from ringleader.runtime.config.cluster import NodeConfig
from ringleader.runtime.monitor.health import probe
from ringleader.runtime.monitor.verdict import Severity
from ringleader.sim.host.machine import SimHost
from ringleader.sim.runner import Settings
from ringleader.sim.scenarios.cluster import computer, operator

#: For how long a DNS cache keeps an address.
CACHE_US: Final = 15_000_000


class NamedNodes(LinksScenario):
    """A simulated run of three nodes that dial each other by name.

    Attributes:
        stale: the pairs of a node and a name for which it has an address that does not answer.
        nat: where a node arrives that dials an IP address, if not at that address.
        by_address: the pairs of a node and an IP address that it has dialled without a name.
    """

    def __init__(self, settings: Settings, story: Callable[[NamedNodes], None]) -> None:
        super().__init__(settings, BrokenLinks())
        self.story = story
        self.stale: set[tuple[str, str]] = set()
        self.nat = ""
        self.by_address: list[tuple[str, str]] = []

    def play(self) -> None:
        connect, node_config = SimHost.connect, computer.node_config

        def named(*arguments: str) -> NodeConfig:
            node = node_config(*arguments)
            return replace(node, host=node.name, bind=node.host)

        async def by_name(host: SimHost, protocol: Any, to: tuple[str, int], *more: Any) -> None:
            await connect(host, protocol, (await self._resolve(host.name, to[0]), to[1]), *more)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(computer, "node_config", named)
            patch.setattr(operator, "node_config", named)
            patch.setattr(SimHost, "connect", by_name)
            self._bootstrap()
            self.story(self)
            self.stale.clear()
            self.network.heal()
            self.wait(self._detours)
            self.finish()

    async def _resolve(self, asker: str, host: str) -> str:
        if host not in self.site.nodes:
            self.by_address.append((asker, host))
            return self.nat or host
        if (asker, host) in self.stale:
            await asyncio.sleep(5)
            raise TimeoutError
        return self.site.nodes[host].address

    def stop(self, name: str, down_us: int = 1_000_000) -> None:
        """Kill a node's process, which starts again after a while."""
        self.site.nodes[name].power = False
        self.site.nodes[name].crash(down_us)

    def run_for(self, duration_us: int) -> None:
        self.clock.run(self.clock.now_us + duration_us)

    def failing(self) -> dict[str, str]:
        """Return the running nodes that fail /health, with the reasons."""
        statuses = {it.id: it.process.runtime.own_status() for it in self.site.running()}
        found = {name: "; ".join(probe(it, Severity.UNHEALTHY)) for name, it in statuses.items()}
        return {name: why for name, why in found.items() if why}

    def unsafe(self) -> list[str]:
        """Return the nodes that the coordinator does not call safe to stop."""
        return [it.name for it in self.health._coordinator().status().nodes if it.stop_risks]

    def require_service(self) -> None:
        self._require(self._probe(CUT_ELECTIONS), self.timeout_us)


def one_cache_is_stale(run: NamedNodes) -> None:
    run.stale = {("n1", "n3")}
    run.stop("n3")
    run.run_for(CACHE_US)
    assert run.by_address == [("n1", run.site.nodes["n3"].address)]
    assert (run.failing(), [*run._detours()], run.unsafe()) == ({}, [], [])
    run.stop("n2", CACHE_US)
    run.run_for(CACHE_US // 3)
    run.require_service()


def calls_come_from_another_nodes_address(run: NamedNodes) -> None:
    run.stale, run.nat = {("n1", "n3")}, run.site.nodes["n2"].address
    peers = run.site.nodes["n1"].process.runtime.peers
    connects = peers.counters("n3").connects
    run.stop("n3")
    run.run_for(CACHE_US)
    assert len(run.by_address) == 1
    assert peers.counters("n3").connects == connects + 1, "the wrong answer has ended the detour"
    assert [*run.failing()] == ["n3"]
    assert "no direct link with n1" in run.failing()["n3"]
    assert run.unsafe() == ["n2"]
    run.require_service()


def a_copy_calls(run: NamedNodes) -> None:
    """To its peers, a node that answers at its name for none of them is a copy."""
    run.stale = {("n1", "n3"), ("n2", "n3")}
    run.stop("n3")
    run.run_for(CACHE_US)
    assert run.by_address == []
    assert [*run.failing()] == ["n3"]
    for name in ("n1", "n2"):
        peers = run.site.nodes[name].process.runtime.peers
        assert peers.refused["address"]
        assert not peers.connected("n3")


def a_link_breaks_between_settled_nodes(run: NamedNodes) -> None:
    run.network.cut(["n1"], ["n3"])
    run.network.cut(["n3"], ["n1"])
    for _ in range(20):
        run.run_for(CACHE_US // 40)
        assert run.failing() == {}
    assert run.unsafe() == ["n2"]
    run.stop("n1")
    run.run_for(CACHE_US // 2)
    assert [*run.failing()] == ["n1"]


def a_node_restarts_while_a_peer_is_down(run: NamedNodes) -> None:
    run.stop("n1", 2 * CACHE_US)
    run.stop("n3")
    run.run_for(CACHE_US)
    assert (len(run.site.running()), run.failing(), run.by_address) == (2, {}, [])


STORIES: Final = [
    one_cache_is_stale,
    calls_come_from_another_nodes_address,
    a_copy_calls,
    a_link_breaks_between_settled_nodes,
    a_node_restarts_while_a_peer_is_down,
]


@pytest.mark.soak
@pytest.mark.ci(*(f"0-{story.__name__}" for story in STORIES))
@pytest.mark.parametrize("story", STORIES)
@pytest.mark.parametrize("seed", seeds([0], soak=6))
def test_nodes_with_names(seed: int, story: Callable[[NamedNodes], None]) -> None:
    consensus = ("raft", "paxos")[seed % 2]
    chosen = Settings(seed, "lan-3", "none", clients=1, nodes=3, consensus=consensus)
    sound(chosen, lambda settings: NamedNodes(settings, story))
