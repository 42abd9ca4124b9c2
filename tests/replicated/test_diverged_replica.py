"""What the runtime does with a replica whose service says that it has diverged."""

from pathlib import Path
from unittest.mock import Mock

import pytest
from replicated.counter_nodes import add, local_total, running
from runtime.counter import CounterMachine, wait_for

from ringleader.consensus.paxos.messages import SnapshotPart
from ringleader.consensus.raft.messages import AppendEntries, InstallSnapshot
from ringleader.runtime.groups.factory import DivergenceFilter
from ringleader.runtime.monitor.health import probe
from ringleader.runtime.monitor.verdict import Severity

WHY = "its total differs at index 7: refetch it"


def test_it_sends_everything_except_snapshots() -> None:
    messages = [kind.__new__(kind) for kind in (AppendEntries, InstallSnapshot, SnapshotPart)]
    machine, transport = CounterMachine(), Mock()
    for machine.divergence, count in ((None, 3), (WHY, 1)):
        DivergenceFilter(transport, machine).send(messages)
        assert [*map(id, transport.send.call_args.args[0])] == [*map(id, messages[:count])]


@pytest.mark.soak
@pytest.mark.ci("raft")
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_it_votes_but_neither_leads_nor_takes_snapshots(tmp_path: Path, consensus: str) -> None:
    with running(tmp_path, consensus=consensus) as cluster:
        add(cluster.nodes["a"], 1)
        cluster.wait_for_map()
        names = cluster.nodes["a"].runtime.config.layout.shards[0].replicas
        preferred, second, third = (cluster.nodes[name] for name in names)
        (replica,) = preferred.runtime.shards
        assert isinstance(preferred.runtime.registry.running[0].driver.transport, DivergenceFilter)
        wait_for(lambda: replica.leads, "the preferred leader")
        replica.machine.divergence = WHY
        wait_for(lambda: not replica.leads and replica.leader, "the hand-over")
        problem = f"its replica of shard 0 has diverged: {WHY}"
        assert probe(preferred.call(preferred.runtime.status), Severity.UNREADY) == [problem]
        assert probe(second.call(second.runtime.status), Severity.UNREADY) == []
        agent = second.runtime.agent_host.agent
        wait_for(lambda: problem in "".join(second.call(agent.status).problems), "the report")
        core = second.runtime.shards[0].core
        wait_for(lambda: preferred.name not in core.config.priorities, "the lowest priority")

        third.stop()
        assert add(second, 1) == 2, "the majority needs the diverged replica"
        wait_for(lambda: local_total(preferred) == 2, "the command")
        preferred.call(replica.take_snapshot)
        second.call(second.runtime.shards[0].take_snapshot)
        wait_for(lambda: second.runtime.shards[0].snapshot_index, "the other snapshot")
        assert (replica.snapshot_index, replica.leads) == (0, False)

        replica.machine.divergence = None
        preferred.call(replica.take_snapshot)
        wait_for(lambda: replica.snapshot_index and replica.leads, "the return to normal")
