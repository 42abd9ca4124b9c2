"""A leader's successor campaigns soon after the election timeout, and never before it."""

from types import SimpleNamespace
from typing import Any

import pytest

from ringleader.consensus.paxos.config import Config as PaxosConfig
from ringleader.consensus.paxos.core import MultiPaxos
from ringleader.consensus.raft.config import Config as RaftConfig
from ringleader.consensus.raft.core import Raft
from ringleader.runtime.groups.succession import hasten_election


def deliver(cores: dict[str, Any]) -> None:
    """Make all writes durable and deliver all messages, until none is left."""
    while busy := [core for core in cores.values() if core.has_ready]:
        for core in busy:
            ready = core.ready()
            core.advance(ready)
            for message in ready.messages:
                cores[message.to].step(message)


def silent_ticks(core: Any) -> int:
    """Return the ticks until a follower campaigns."""
    begun = core.now
    while core.role == "follower":
        core.tick()
    return int(core.now - begun)


@pytest.mark.parametrize(("kind", "config"), [(Raft, RaftConfig), (MultiPaxos, PaxosConfig)])
@pytest.mark.parametrize("is_back", [False, True])
def test_only_the_successor_hastens_and_only_until_it_hears_its_leader(
    kind: Any, config: Any, is_back: bool
) -> None:
    settings = config(election_ticks=50, heartbeat_ticks=5, priorities={"a": 3, "b": 2, "c": 1})
    waits = []
    for seed in range(12):
        cores = {name: kind(name, [*"abc"], config=settings, seed=seed) for name in "abc"}
        cores["a"].campaign()
        deliver(cores)
        assert cores["b"].leader == cores["c"].leader == "a"
        for name in "bc":
            replica: Any = SimpleNamespace(core=cores[name], driver=SimpleNamespace(on_wake=None))
            hasten_election(replica)
        if is_back:
            cores["a"].tick(5)
            deliver(cores)
        waits.append(silent_ticks(cores["b"]))
        assert silent_ticks(cores["c"]) >= 100
    assert min(waits) >= 50
    assert max(waits) > 75 if is_back else max(waits) == 55
