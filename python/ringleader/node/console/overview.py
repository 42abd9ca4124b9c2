"""Builds the console's overview of the cluster. The overview has no secrets and a bounded size."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial
from itertools import zip_longest
from typing import Any, Final

from ringleader.node.console import moves
from ringleader.node.console.gather import Poller, StatusCollector, Traffic
from ringleader.node.console.interfaces import ConsoleHost
from ringleader.node.console.tasks import Steps, TaskRunner
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.membership.report import ClusterStatus, with_coordinator_problems
from ringleader.runtime.monitor import causes, collect
from ringleader.runtime.monitor.health import LocalNodeStatus

#: The most shards that the page lists. Those with a problem come first.
SHARDS_SHOWN: Final = 64
PROBLEMS_SHOWN: Final = 20


def quantile_ms(counts: Sequence[int], share: float) -> float | None:
    """Return a quantile of a latency histogram in milliseconds, or None if the histogram is empty.

    Bucket n counts the latencies up to 2**n microseconds. The value is interpolated linearly within
    its bucket, as in Prometheus.
    """
    rank = share * sum(counts)
    for at, count in enumerate(counts):
        if count and rank <= count:
            low = 2**at // 2
            return float(low + (2**at - low) * rank / count) / 1000
        rank -= count
    return None


def _figures(traffics: Sequence[Traffic]) -> dict[str, float | None]:
    """Return the total command rate of some nodes, and the p50 and p99 of their write latency."""
    rates = [it.rate for it in traffics if it.rate is not None]
    counts = [*map(sum, zip_longest(*(it.write_counts for it in traffics), fillvalue=0))]
    return {
        "rate": sum(rates) if rates else None,
        "p50_ms": quantile_ms(counts, 0.5),
        "p99_ms": quantile_ms(counts, 0.99),
    }


def _shards(seen: Mapping[str, Any]) -> Steps[tuple[dict[str, Any], Counter[str]]]:
    """Return the shards' part of the overview, and each node's worst lag, in short steps."""
    alive = {node["name"] for node in seen["nodes"] if node["alive"]}
    by_state: dict[str, list[dict[str, Any]]] = {"leaderless": [], "short": [], "whole": []}
    lag: Counter[str] = Counter()
    keys = size = 0
    for shard in seen["shards"]:
        is_whole = not shard["faults"]
        shard["state"] = "leaderless" if not shard["leader"] else "whole" if is_whole else "short"
        by_state[shard["state"]].append(shard)
        # A leader remembers the position of a dead replica, whose lag would hide all others.
        shard["lag"] = {name: entries for name, entries in shard["lag"].items() if name in alive}
        for name, entries in shard["lag"].items():
            lag[name] = max(lag[name], entries)
        keys, size = keys + (shard["keys"] or 0), size + (shard["bytes"] or 0)
        yield
    shown = [shard for shards in by_state.values() for shard in shards[:SHARDS_SHOWN]]
    return (
        {state: len(shards) for state, shards in by_state.items()}
        | {
            "count": len(seen["shards"]),
            "keys": keys,
            "bytes": size,
            "shown": shown[:SHARDS_SHOWN],
        },
        lag,
    )


def summary(
    config: ClusterConfig,
    answers: Mapping[str, LocalNodeStatus | str],
    traffics: Mapping[str, Traffic],
    heard: set[str],
    changes: ClusterStatus | None,
) -> Steps[dict[str, Any]]:
    """Build the overview of the cluster from the statuses of its nodes, in short steps.

    Args:
        answers: each node's status, or the reason why there is none.
        traffics: the traffic of each node that has answered.
        heard: the nodes from which this node receives messages over peer connections.
        changes: the coordinator's status, if there is one.
    """
    seen = yield from collect.merge_statuses_in_steps(config, answers, heard=heard)
    shards, lag = yield from _shards(seen)
    roles = {node.name: node.state for node in changes.nodes} if changes else {}
    locks, nodes, warnings = seen["locks"], [], []
    for node in seen["nodes"]:
        name, answer = node["name"], answers[node["name"]]
        status: LocalNodeStatus = {} if isinstance(answer, str) else answer
        own = node["problems"]
        if isinstance(answer, str):
            state = causes.absence(answer, name in heard)[0]
        else:
            role = roles.get(name)
            state = "trouble" if own else role if role and role != "down" else "up"
        warnings += [f"{name}: {text}" for text in node["warnings"]]
        kept = ("name", "dc", "zone", "host", "http_port", "alive", "version", "shards", "leads")
        nodes.append(
            {key: node[key] for key in kept}
            | {key: status.get(key) for key in ("disk_free_bytes", "disk_size_bytes", "disk_low")}
            | _figures([traffics.get(name, Traffic())])
            | {"state": state, "clients": node["clients"].get("connected")}
            | {"lag": lag[name] if node["alive"] else None}
        )
        yield
    problems = seen["problems"]
    if changes:
        problems = with_coordinator_problems(problems, changes, not seen["leaderless"])
    while seen["shards"]:  # free the shards in short steps, and not all at the return
        del seen["shards"][-256:]
        yield
    return {
        "cluster": config.name,
        "consensus": config.consensus,
        "has_map": bool(config.epoch),
        "problems": problems[:PROBLEMS_SHOWN],
        "problem_count": len(problems),
        "warnings": warnings[:PROBLEMS_SHOWN],
        "nodes": nodes,
        "shards": shards,
        "databases": seen["databases"],
        "locks": locks,
        "changes": moves.summarize(changes) if changes else None,
        "lag": max(lag.values(), default=0),
        **_figures(list(traffics.values())),
    }


class Overview:
    """Builds the console's overview from the status of each node, and from the cluster's status as
    the leader of the cluster map's group reports it."""

    def __init__(self, host: ConsoleHost, runner: TaskRunner) -> None:
        self.collector = StatusCollector(host, runner)
        self._host = host
        self._runner = runner
        self._changes: Poller[ClusterStatus] = Poller(runner)

    async def make(self) -> dict[str, Any]:
        """Collect the current statuses, and return the overview as a dictionary for JSON."""
        host, config, peers = self._host, self._host.config, self._host.peers
        question = partial(moves.status, host)
        asked = self._runner.spawn(self._changes.answer(question)) if config.epoch else None
        answers = await self.collector.answers(config.nodes)
        changes = await asked if asked else ""
        traffics = {
            name: self.collector.meters[name].traffic()
            for name, answer in answers.items()
            if not isinstance(answer, str)
        }
        heard = {name for name in peers.names if peers.answers(name)}
        steps = summary(
            config, answers, traffics, heard, None if isinstance(changes, str) else changes
        )
        return await self._runner.run(steps) | {"node": host.name}
