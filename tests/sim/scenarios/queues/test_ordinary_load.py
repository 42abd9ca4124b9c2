"""No protection against overload fires for ordinary clients, on slow disks and long links."""

from dataclasses import replace
from functools import partial
from typing import Any

import pytest
from support.scale import seeds

from ringleader.sim import profiles
from ringleader.sim.runner import SECOND, Settings, run
from ringleader.sim.scenarios.queues.calls import Kind
from ringleader.sim.scenarios.queues.clients import QUEUES
from ringleader.sim.scenarios.queues.scenario import QueueScenario

MS = SECOND // 1000
#: By then, the new database has its preferred leader.
SETTLE_US = 6 * SECOND
_PATIENT = replace(profiles.profile("lan-3"), name="slow", election_ticks=60)
#: For each deployment, its profile and the time of a sync once the clients have begun.
DEPLOYMENTS = {
    "slow disks": (_PATIENT, 450 * MS),
    "long links": (replace(_PATIENT, rtt_local_us=550 * MS), MS),
}


class Ordinary(QueueScenario):
    """Clients push at a rate that doubles, through any node. Some exit without their replies."""

    def __init__(self, sync_us: int, settings: Settings) -> None:
        super().__init__(settings)
        self.clients.start = partial(self._start, sync_us)

    def _start(self, sync_us: int, count: int) -> None:
        for node in self.site.running():
            node.disk.slow_us = sync_us
        for at_us in (*range(0, 4 * SECOND, 40 * MS), *range(2 * SECOND, 4 * SECOND, 40 * MS)):
            self.clock.after(SETTLE_US + at_us, self._push)

    def _push(self, _: object) -> None:
        clients, random = self.clients, self.clients.random
        connection = clients.connect(random.choice(clients.nodes()), random, QUEUES[0])
        connection.node.later(0, connection.send, [Kind.PUSH] * random.choice((1, 1, 2)), 0)
        if random.random() < 0.3:
            connection.node.later(random.choice((1, 250, 1000)) * MS, connection.close)

    def _check_calls(self, history: Any, calls: Any) -> None:
        history.check(calls)
        for call in calls:
            if call.name not in history.pushes or not (call.is_ok or call.is_abandoned):
                self.checker.violate(23, f"{call} is refused or dropped")
        for node in self.site.running():
            shards = node.process.runtime.shards
            if node.process.state.dropped_commands or any(
                it.shedder.overloaded_s > 0 for it in shards
            ):
                self.checker.violate(23, f"{node.id} takes itself for overloaded")


@pytest.mark.ci
@pytest.mark.parametrize("deployment", DEPLOYMENTS)
def test_nothing_is_refused_or_dropped(monkeypatch: pytest.MonkeyPatch, deployment: str) -> None:
    profile, sync_us = DEPLOYMENTS[deployment]
    monkeypatch.setitem(profiles.PROFILES, "slow", profile)
    for seed in seeds([1], soak=20):
        consensus = "raft" if seed % 2 else "paxos"
        settings = Settings(seed, "slow", "none", SETTLE_US + 7 * SECOND, consensus=consensus)
        report = run(settings, scenario=partial(Ordinary, sync_us))
        assert not report.failure, report.failure.text
        assert report.coverage["operations checked"] > 150
