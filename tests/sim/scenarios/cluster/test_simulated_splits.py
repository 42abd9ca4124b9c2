"""Splits under all faults, and with crashes aimed at a child's first log."""

from random import Random
from typing import Any

import pytest
from sim.scenarios.cluster.cluster_mutants import settings
from support.scale import seeds

from ringleader.runtime.membership.planner import requests
from ringleader.services.store.service import StoreService
from ringleader.sim.runner import run
from ringleader.sim.scenarios.cluster.scenario import ClusterScenario

SEEDS = seeds(range(2), soak=10)


class Splitting(ClusterScenario):
    def play(self) -> None:
        self.clock.after(self.settings.end_us // 20, self._split)
        super().play()
        assert self.checker.coverage["splits"]

    def _split(self, _: None) -> None:
        if not (self.site.is_healed and self.checker.coverage["splits"]):
            map = self.checker.map
            if map.epoch and not map.policy.shards and len(map.shards) < 12:
                self.operator.ask(requests.Split(len(map.shards) + 4))
            self.clock.after(self.settings.end_us // 20, self._split)


@pytest.mark.soak
@pytest.mark.ci("1")
@pytest.mark.parametrize("seed", SEEDS)
def test_splits_hold(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    random, prepare_split = Random(seed), StoreService._prepare_split

    def aimed(store: StoreService, group: int) -> Any:
        born, node = prepare_split(store, group), store.runtime.host.machine
        finish = born.finish

        def crash(within_us: int) -> None:
            def now(_: None) -> None:
                if node.up and not node.site.is_healed:
                    node.crash(random.choice((1, 8)) * node.site.election_us // 2)

            if random.random() < 0.15:
                node.site.is_calm = False
                node.site.clock.after(random.randrange(within_us), now)

        def finishing(*args: Any) -> None:
            crash(random.choice((2_000, 20_000, 100_000)))
            finish(*args)

        crash(400_000)
        born.finish = finishing  # type: ignore[assignment]
        return born

    monkeypatch.setattr(StoreService, "_prepare_split", aimed)
    failure = run(settings(seed, faults="all,pieces"), scenario=Splitting).failure
    assert failure is None, failure.text
