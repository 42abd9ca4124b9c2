"""The status of a cluster, from given answers of its nodes."""

import msgspec

from ringleader.limits import CELL_GROUP
from ringleader.runtime.base.scheduler import finish
from ringleader.runtime.monitor import state
from ringleader.runtime.monitor.collect import merge_statuses_in_steps
from ringleader.runtime.monitor.state import Fault, ReplicaStates


def merge_statuses(config, answers):
    answers = {name: it if isinstance(it, str) else with_states(it) for name, it in answers.items()}
    return finish(merge_statuses_in_steps(config, answers))


def with_states(status):
    """Return a status with the `replica_states` that a node with these shards would report."""
    found = ReplicaStates()
    shards = status.get("shards", [])
    if (locks := status.get("locks")) and "term" in locks:
        role = "leader" if locks["leader"] == status.get("name") else "follower"
        shards = [*shards, locks | {"id": CELL_GROUP, "role": role}]
    for shard in shards:
        if (why := shard.get("failed")) is not None:
            found.faults[shard["id"]] = Fault(state.FAILED, why)
        elif shard.get("role") == "leader":
            found.leads.append(shard["id"])
            if late := [name for name, lag in shard.get("lag", {}).items() if lag >= 1000]:
                found.behind[shard["id"]] = dict.fromkeys(late, state.LAGGING_S)
        elif not shard.get("leader"):
            found.faults[shard["id"]] = Fault(state.LEADERLESS)
    return {"replica_states": msgspec.json.decode(msgspec.json.encode(found))} | status
