"""A node's reports on itself and its cluster: CLUSTER, INFO, and `ringleader status`."""

from __future__ import annotations

import hashlib
import sys
from collections.abc import Sequence
from typing import Any

from ringleader import __version__
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.groups.replica import Replica
from ringleader.runtime.groups.router import Router
from ringleader.runtime.groups.routing import NodeView, ShardView, Topology
from ringleader.runtime.monitor.health import ShardStatus, known_lag
from ringleader.runtime.monitor.metrics import resident_bytes
from ringleader.runtime.monitor.state import describe_error
from ringleader.runtime.peers.peers import Peers
from ringleader.services.store.redis.state import ServerState
from ringleader.storage.wal import Wal


def node_id(cluster_id: bytes, name: str) -> str:
    """40 hexadecimal digits, as in Redis Cluster."""
    return hashlib.sha1(cluster_id + name.encode(), usedforsecurity=False).hexdigest()


def topology(config: ClusterConfig, router: Router, peers: Peers) -> Topology:
    """The cluster, as this node sees it."""
    cluster_id = config.identity().cluster_id
    abouts = peers.abouts()
    return Topology(
        tuple(
            NodeView(
                each.name,
                node_id(cluster_id, each.name),
                each.host,
                each.port,
                each.dc,
                each.zone,
                each.name == router.name or peers.connected(each.name),
                each.peer_port,
                # A peer that still runs with an older file does not listen there yet.
                (abouts.get(each.name) or each).second_port,
            )
            for each in config.nodes
        ),
        tuple(
            ShardView(
                shard.number,
                ((shard.slots.start, shard.slots.stop - 1),),
                router.known_leader(shard.number),
                shard.replicas,
                term_of(router, shard.number),
            )
            for shard in config.layout.shards
        ),
        config.epoch,
    )


def term_of(router: Router, number: int) -> int:
    """The term of a shard's leader; 0 if this node does not know it."""
    replica = router.local_replicas[number]
    if replica is not None:
        return replica.term
    return router.claimed_term(number)


def info(
    config: ClusterConfig,
    router: Router,
    shards: Sequence[Replica],
    wal: Wal,
    *,
    level: int,
    ready: bool,
    failed: str | None,
) -> dict[str, dict[str, Any]]:
    """The node's sections of INFO."""
    led = [replica for replica in shards if replica.leads]
    stores = [replica.machine for replica in shards if not replica.restoring]
    return {
        "Server": {
            "ringleader_version": __version__,
            "ringleader_level": level,
            "python_version": sys.version.split()[0],
            "run_id": node_id(config.identity().cluster_id, router.name),
        },
        "Memory": {
            "used_memory": resident_bytes(),
            "used_memory_dataset": sum(store.size for store in stores),
            "maxmemory": config.limits.memory_bytes_max,
        },
        "Persistence": {
            "loading": int(not ready),
            "wal_batches": wal.batch_count,
            "wal_bytes": wal.written_bytes,
            "wal_segments": wal.segment_count,
            "wal_failed": failed or "",
        },
        "Replication": {
            "role": "master" if led else "slave",
            "consensus": config.consensus,
            "shards": len(shards),
            "shards_led": len(led),
            "commands_forwarded": router.forwarded,
            "commands_waiting_for_a_leader": router.parked,
            "commands_uncertain": router.uncertain,
            **{
                f"shard{replica.number}": (
                    f"role={status.role},leader={replica.leader or ''},term={status.term},"
                    f"commit={status.commit},applied={status.applied}"
                )
                for replica in shards
                for status in (replica.status(),)
            },
        },
        "Keyspace": {
            "db0": f"keys={sum(store.count for store in stores)},"
            f"expires={sum(len(store.expires) for store in stores)},avg_ttl=0"
        },
    }


def clients(state: ServerState[Any]) -> dict[str, Any]:
    """The counters of clients, for the node's status."""
    return {
        "connected": len(state.sessions),
        "held_bytes": state.held_bytes,
        "accepted": state.connections_count,
        "commands": state.commands_count,
        "failed_authentications": state.failed_authentications,
        "failed": state.failed_connections,
        "refused": {
            "too many clients": state.rejected_connections,
            "too slow to read": state.evicted_connections,
            "too much held": state.memory_evicted_connections,
            "timed out": state.timed_out_connections,
            "not authenticated": state.displaced_connections,
            "web page": state.web_page_connections,
            "protected mode": state.denied_connections,
        },
    }


def shard_status(replica: Replica, name: str, replicas: Sequence[str]) -> ShardStatus:
    """The replica on node `name`, for its status.  The map has the shard on `replicas`."""
    status = replica.status()
    return ShardStatus(
        id=replica.number,
        role=status.role,
        leader=None if replica.leader is None else str(replica.leader),
        term=status.term,
        commit=status.commit,
        applied=status.applied,
        lag=known_lag(status.lag, replica.last_index, status.lag.keys() - replicas),
        has_lease=status.has_lease,
        rests=replica.is_quiesced,
        keys=0 if replica.restoring else replica.machine.count,
        bytes=0 if replica.restoring else replica.machine.size,
        failed=None if replica.failed is None else describe_error(replica.failed),
        moving=name not in replicas,
    )
