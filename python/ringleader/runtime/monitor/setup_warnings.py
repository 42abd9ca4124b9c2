"""Warns of a cluster that is set up so that one failure can stop it. That fails no check."""

from collections.abc import Generator, Mapping

from ringleader.runtime.base.reserved import TITLES
from ringleader.runtime.monitor.hosts import host_warnings
from ringleader.runtime.monitor.verdict import ClusterHealth, States, format_shards


def setup_warnings(
    health: ClusterHealth, states: States, addresses: Mapping[str, str], *, is_store: bool
) -> Generator[None, None, list[str]]:
    """Return the warnings of a whole cluster: of shared hosts, of too few replicas, and of nodes
    without a memory limit. The generator yields between short steps.

    Args:
        health: what `verdict.assess` has made of `states`.
        addresses: the host at which the others reach each node, by its name.
    """
    found = yield from host_warnings(addresses, health.groups, health.describe)
    # A database from 1 on has the replicas that its own policy asks for.
    others = TITLES.keys() | health.database_of.keys()
    if any(len(names) < 3 and it not in others for it, names in health.groups.items()):
        more = "add nodes, and " * (len(states) < 3)
        found.append(
            "the loss of one node can stop the cluster, because shards have fewer than three "
            f"replicas: {more}run `ringleader cluster set replicas 3`"
        )
    ready = {name: it for name, it in states.items() if not isinstance(it, str) and it.ready}
    if is_store and (names := [name for name, it in ready.items() if not it.memory_bytes_max]):
        who = "the nodes have" if len(names) == len(states) else f"{format_shards(names)}:"
        found.append(
            f"{who} no memory limit, so data can fill the memory: set limits.memory_bytes_max"
        )
    return found
