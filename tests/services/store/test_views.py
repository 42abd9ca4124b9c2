"""Cluster clients are sent only to nodes that they can reach."""

from types import SimpleNamespace
from unittest.mock import NonCallableMock

import pytest

from ringleader.runtime.config.parse import parse_config
from ringleader.services.store import views


@pytest.mark.parametrize("reason", ["draining", "needs_detour"])
def test_a_node_poses_as_the_leader_in_place_of_one_that_is_hidden(reason: str) -> None:
    names = ["a", "b", "c"]
    nodes = [{"name": it, "host": it, "port": 6379} for it in names]
    config = parse_config({"name": "test", "shards": 3, "replicas": 3, "nodes": nodes})
    peers = NonCallableMock(names=names[1:], abouts=dict)
    peers.name = "a"
    peers.draining = peers.needs_detour = lambda name: False
    setattr(peers, reason, lambda name: name == "b")
    replicas = [SimpleNamespace(term=1)] * 3
    router = SimpleNamespace(known_leader=names.__getitem__, local_replicas=replicas)
    assert [it.leader for it in views.topology(config, router, peers).shards] == ["a", "a", "c"]
