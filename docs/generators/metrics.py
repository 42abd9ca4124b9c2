"""Writes the table of metrics, from what a node's collectors make of a status with every part."""

from dataclasses import asdict
from typing import Any, cast
from unittest.mock import NonCallableMock

from generators.markup import escaped, table
from ringleader.node.backup.schedule import ScheduledBackups
from ringleader.runtime.monitor.health import LocalNodeStatus, TransactionsStatus
from ringleader.runtime.monitor.metrics import Metric, Metrics
from ringleader.runtime.peers.peer import PeerCounters
from ringleader.services.locks.hosting.service import LockService
from ringleader.services.objects.hosting.service import ObjectService
from ringleader.services.store import views
from ringleader.services.store.service import StoreService

SERVICES: tuple[Any, ...] = (StoreService, ScheduledBackups, LockService, ObjectService)
SUFFIXES = {"counter": "_total", "info": "_info"}


def _ones(names: str) -> dict[str, Any]:
    return dict.fromkeys(names.split(), 1)


def _status() -> LocalNodeStatus:
    """A status in which nothing is absent, so that every metric has a sample."""
    server = NonCallableMock(sessions=[], gates={}, misfits=NonCallableMock(handshakes={}))
    status = {
        **_ones("disk_low disk_free_bytes disk_size_bytes refuses_writes"),
        "overloaded": ["shard 0"],
        "held_s": {"shard 0": 1},
        **_ones("certificate_left_s access_denied scripts_stopped"),
        "name": "a",
        "refused_commands": {"other": 1},
        "refused": {"reason": 1},
        "shards": [
            _ones("id term commit applied keys bytes") | {"role": "leader", "lag": {"b": 1}}
        ],
        "databases": [
            _ones("group number is_open memory_bytes keys bytes")
            | {"replicas": {"a": ("eu", "")}, "leader": "a"}
        ],
        "peers": {"b": asdict(PeerCounters()) | _ones("rtt_ms level queued_bytes waiting_calls")},
        "clients": dict.fromkeys(views.clients(server), 1)
        | {"refused": {"reason": 1}, "waiting": {"write": 1}},
        "wal": _ones("batches bytes syncs sync_seconds failed_snapshots"),
        "transactions": dict.fromkeys(TransactionsStatus.__annotations__, 0),
        "backups": _ones("interval_s age_s bytes failed"),
        "locks": {"closed": {"reason": 1}, "refused": {"reason": 1}},
        "objects": _ones("pending retries")
        | {
            "methods": {"method": _ones("calls errors seconds")},
            "shards": [
                _ones("id sessions diverged disputed alarms_waiting alarms_overdue alarms_failed")
                | {"version": "1"}
            ],
        },
    }
    return cast(LocalNodeStatus, status)


def _of_services(status: LocalNodeStatus) -> list[Metric]:
    """A service computes its metrics from the status alone, so none has to run."""
    return [metric for service in SERVICES for metric in service.metrics(None, status)]


def metrics() -> str:
    rows = []
    for family in Metrics(_status, _of_services).registry.collect():
        if family.name.startswith("ringleader_"):
            labels = (f"`{label}`" for label in family.samples[0].labels if label != "le")
            name = family.name + SUFFIXES.get(family.type, "")
            rows.append((f"`{name}`", family.type, " ".join(labels), escaped(family.documentation)))
    return table(("metric", "type", "labels", "meaning"), sorted(rows))
