"""What a replica's move needs of the cores and the driver."""

from typing import Any

import pytest
from support.node_group import NodeGroup

from ringleader.errors import ConfigError


@pytest.fixture(params=["raft", "paxos"])
def group(request: pytest.FixtureRequest) -> NodeGroup:
    group = NodeGroup(consensus=request.param)
    group.lead("a")
    return group


def test_each_new_preference_is_followed_without_backoff(group: NodeGroup) -> None:
    for name in "bababa":
        for node in group.nodes.values():
            node.shards[0].core.set_priorities({name: 1})
        group.tick(50)
        assert group.leader() == name
    core = group["a"].shards[0].core
    with pytest.raises(ConfigError, match="priorities"):
        core.set_priorities({"b": "high"})
    assert core.config.priorities == {"a": 1}


def test_a_leader_tells_how_far_a_snapshot_is(group: NodeGroup) -> None:
    leader: Any = group["a"].shards[0]
    group.cut("c")
    group["a"].ask("SET", "k", bytes(5 * 2**20))
    group.tick(40)
    leader.driver.keep_entries = 0
    leader.take_snapshot()
    seen = []

    def receive(messages: Any) -> None:
        leader.driver.receive_all(messages)
        seen.append(leader.core.copying("c"))

    leader.receive = receive
    group.cuts.clear()
    group.tick(40)
    total = leader.core.snapshot.source.total_bytes
    told = [*filter(None, seen)]
    assert told == sorted(told)
    assert told[0] == (0, total)
    assert 2**22 <= told[-1][0] < total
    assert [leader.core.copying(name) for name in "bcz"] == [None] * 3


def test_a_closed_driver_ends_its_requests_and_is_silent(group: NodeGroup) -> None:
    driver, outcomes = group["a"].shards[0].driver, []
    driver.propose([b"x"], outcomes.append)
    group.messages.clear()
    driver.close()
    driver.close()
    driver.read(outcomes.append)
    driver.tick(5)
    assert [outcome.kind for outcome in outcomes] == ["unknown", "refused"]
    assert not group.messages
    assert not driver.reads_now()
