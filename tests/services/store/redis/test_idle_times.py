"""Reads that depend on the time see it pass, although nobody writes and no key expires."""

import pytest
from services.store.redis.nodes import Cluster
from support.node_group import NAMES, TICK_S


@pytest.mark.parametrize("mode", ["READWRITE", "READONLY"])
def test_the_entry_of_a_dead_consumer_grows_idle(mode: str) -> None:
    cluster = Cluster()
    cluster.ask("XGROUP CREATE X g $ MKSTREAM;XADD X 1-0 f v;XREADGROUP GROUP g dead STREAMS X >")
    cluster.tick(round(4 / TICK_S))
    for node in NAMES:
        reads = f"{mode};XPENDING X g IDLE 3000 - + 9;XINFO CONSUMERS X g"
        _, [[_, _, pending_ms, _]], [[*_, consumer_ms]] = cluster.ask(reads, node)
        assert 4000 <= pending_ms <= consumer_ms < 6000
