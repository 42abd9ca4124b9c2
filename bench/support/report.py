"""The suites, and how to read the raw results of a run."""

import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

FORMAT = 1
ROOT = Path(__file__).resolve().parents[2]
#: The raw results outlast a clone, so that one suite of a run can be measured again alone.
RESULTS = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state", "ringleader-bench")

TITLES = {
    "lookup": "The ring's lookup",
    "text": "The ring's lookup of real ids",
    "vnodes": "The placement of virtual nodes",
    "log": "The Raft log",
    "down": "Replicas while nodes are down",
    "bulk_u64": "Columns of integers",
    "strings": "Columns of text",
    "scalar": "One key at a time",
    "requests": "The few keys of one request",
    "routing": "Excluded nodes, tenants, batches and missing keys",
    "replicas": "Replicas",
    "change": "Building and changing a ring",
    "mapped": "Mapped ring files",
    "policy": "Replicas across datacenters",
    "movement": "What moves between two rings",
    "balance": "Balanced rings",
    "growth": "Ten times the nodes",
    "partitions": "Tables of partitions",
    "bounded": "Bounded loads",
    "tables": "Maglev, jump hash, multi-probe hashing",
    "placers": "Rendezvous, AnchorHash, MementoHash",
    "formats": "The formats of other software",
    "clients": "Adapters for pymemcache and Kafka",
    "dropins": "The drop-ins for uhashring, hashring and tooz",
    "custom": "Rings that programs have written for themselves",
    "engines": "Polars and DuckDB",
    "imports": "The time of an import",
    "churn": "Lookups while nodes come and go",
    "compiled": "Snapshots, from compiled code and from threads",
    "hashing": "Hash functions",
    "curve": "The time of a lookup against the size of the ring",
    "quorum": "Quorums and timers",
    "raft": "A Raft group in one process",
    "decree": "One value, by single-decree Paxos",
    "paxos": "A Multi-Paxos group in one process",
    "wire": "Messages of Raft and Multi-Paxos as bytes",
    "sim": "The simulator",
    "wal": "The log of a node",
}
#: Suites of services that run in processes of their own.
SERVICES = {
    "cluster": "Whole clusters",
    "writes": "Writes with shards and snapshots",
    "locks": "The lock service",
    "objects": "Replicated objects",
    "driver": "A service on AsyncDriver",
    "inventory": "Reservations and batches of replicated objects",
    "sizes": "Large replicated objects",
    "plain": "Replicated objects with plain types",
    "cache": "The cache of replicated objects, and sweeps",
    "wan": "Datacenters apart",
    "databases": "Databases with a home datacenter",
    "queues": "The commands of task queues",
    "production": "TLS, users and scripts",
    "transactions": "Transactions across shards",
    "transfer": "Importing from Redis",
    "failover": "Real clients while a node or a link fails",
    "jobs": "Task queues while a datacenter fails",
}
#: In the order in which they run.
SUITES = (*TITLES, *SERVICES)


# --- reading -------------------------------------------------------------------------------------


def load(path: Path) -> dict[str, Any]:
    run: dict[str, Any] = json.loads(path.read_text("utf-8"))
    if run.get("format") != FORMAT:
        raise SystemExit(f"{path} has format {run.get('format')!r}; this reads {FORMAT}")
    return run


def results(folder: Path = RESULTS) -> list[dict[str, Any]]:
    """All runs in a folder, the oldest first."""
    return [load(path) for path in sorted(folder.glob("raw-*.json"))]


# --- rows ----------------------------------------------------------------------------------------

Row = Sequence[str]


def figure(value: float) -> str:
    """Three digits, or all digits of a large number."""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
