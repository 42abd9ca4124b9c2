"""The status of a whole cluster, combined from the answers of all its nodes.

    {"nodes": [{"name", "dc", "zone", "pid", "host", "port", "peer_port", "http_port", "alive",
                "ready", "failed", "waiting", "started", "version", "level", "knows", "shards",
                "leads", "peers", "clients", "wal", "disk_warning", "trouble", "cut_off",
                "problems", "warnings"}],
     "shards": [{"id", "slots", "replicas", "leader", "term", "commit", "applied", "lag", "keys",
                 "bytes"}],
     "locks": {"replicas", "hosts", "leader", "term", "zxid", "znodes", "bytes", "sessions",
               "troubles"}}

A shard's numbers come from its leader.  If no leader answers, `leader` is None, and the numbers are
those of its most advanced replica.  `lag` is the number of entries that each other replica lacks.
If a node does not answer, its `version`, `level` and `knows` are None.
A node's `problems` make `ringleader status --check` fail; its `warnings` do not.

`locks` is None without a `[locks]` table.  `hosts` is what ZooKeeper clients connect to, and
`troubles` has the reason for each replica that does not serve.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Generator, Mapping
from typing import Any

import msgspec

from ringleader.limits import STATUS_BYTES_MAX
from ringleader.node.cluster import outline
from ringleader.node.cluster.config import ClusterConfig, NodeConfig
from ringleader.node.cluster.level import FIRST
from ringleader.node.monitor.health import (
    SOON_DAYS,
    LocksStatus,
    NodeStatus,
    dangers,
    faults,
    free_space,
    leaderless,
    listed,
)

#: Seconds to wait for a node's answer.
ANSWER_SECONDS = 2.0


async def fetch(
    host: str, port: int, path: str = "/status", *, seconds: float = ANSWER_SECONDS
) -> tuple[int, bytes]:
    """Send one GET request.  Returns the status code and the body.

    Raises:
        OSError: there was no answer in time.
        ValueError: the answer is not HTTP, or too long.
    """
    try:
        async with asyncio.timeout(seconds):
            reader, writer = await asyncio.open_connection(host, port, limit=2**16)
            try:
                writer.write(f"GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n".encode())
                answer = bytearray()
                while piece := await reader.read(2**16):
                    answer += piece
                    if len(answer) > STATUS_BYTES_MAX:
                        raise ValueError("the answer is too long")
            finally:
                writer.close()
                with contextlib.suppress(OSError):
                    await writer.wait_closed()
    except TimeoutError:
        raise OSError(f"no answer within {seconds:g} s") from None
    head, _, body = bytes(answer).partition(b"\r\n\r\n")
    parts = head.split(b" ", 2)
    if len(parts) < 3 or not parts[0].startswith(b"HTTP/1.") or not parts[1].isdigit():
        raise ValueError("another program answers at this port")
    return int(parts[1]), body


async def page_of(node: NodeConfig, path: str, seconds: float = ANSWER_SECONDS) -> bytes | str:
    """A page of a node, or the reason why there is none."""
    try:
        code, body = await fetch(node.host, node.http_port, path, seconds=seconds)
    except (OSError, ValueError) as error:
        if (number := getattr(error, "errno", 0) or 0) > 0:  # asyncio's words hide the reason
            return f"{os.strerror(number).lower()} at {node.host}:{node.http_port}"
        return getattr(error, "strerror", None) or str(error) or type(error).__name__
    return body if code == 200 else body[:200].decode(errors="replace").strip()


async def ask(node: NodeConfig, *, seconds: float = ANSWER_SECONDS) -> NodeStatus | str:
    """A node's status, or the reason why there is none."""
    if isinstance(body := await page_of(node, "/status", seconds), str):
        return body
    try:
        status = msgspec.json.decode(body, type=dict[str, Any])
    except msgspec.DecodeError:
        return "its answer is damaged"
    if status.get("name") != node.name:
        return f"{node.host}:{node.http_port} is another node, {status.get('name')!r}"
    return status  # type: ignore[return-value]


async def watch(
    config: ClusterConfig, *, pids: Mapping[str, int] | None = None, seconds: float = ANSWER_SECONDS
) -> dict[str, Any]:
    """The status of the whole cluster.  If it has a map, `config` only tells whom to ask first.

    Args:
        pids: process ids of local nodes, shown for nodes that do not answer.
        seconds: time to wait for the answers.  All nodes are asked at once.
    """
    answers: dict[str, NodeStatus | str] = {}
    asked: set[tuple[str, str, int]] = set()

    async def hear(node: NodeConfig) -> None:
        place = node.name, node.host, node.http_port
        if place not in asked and isinstance(answers.get(node.name, ""), str):
            asked.add(place)
            answers[node.name] = await ask(node, seconds=seconds)

    await asyncio.gather(*map(hear, config.nodes))
    epochs = {name: it.get("epoch", 0) for name, it in answers.items() if not isinstance(it, str)}
    newest = max(config.nodes, key=lambda node: epochs.get(node.name, 0))
    if epochs.get(newest.name, 0) > config.epoch:
        try:
            _, page = await fetch(newest.host, newest.http_port, "/layout", seconds=seconds)
            if (found := outline.decode(page)).is_newer(config):
                config = found.applied(config)
        except (OSError, ValueError) as error:
            answers[newest.name] = f"its layout cannot be read: {error}"
        await asyncio.gather(*map(hear, config.nodes))
    return merged(config, answers, pids)


def merged(
    config: ClusterConfig,
    answers: Mapping[str, NodeStatus | str],
    pids: Mapping[str, int] | None = None,
) -> dict[str, Any]:
    """The result of `watch`, from each node's status, or the reason why there is none."""
    steps = merging(config, answers, pids)
    try:
        while True:
            next(steps)
    except StopIteration as stop:
        result: dict[str, Any] = stop.value
        return result


def merging(
    config: ClusterConfig,
    answers: Mapping[str, NodeStatus | str],
    pids: Mapping[str, int] | None = None,
) -> Generator[None, None, dict[str, Any]]:
    """`merged` in short steps, for a node's event loop."""
    by_shard: dict[int, list[tuple[str, Mapping[str, Any]]]] = {}
    nodes: list[dict[str, Any]] = []
    for node in config.nodes:
        answer = answers.get(node.name, "was not asked")
        status: NodeStatus = {} if isinstance(answer, str) else answer
        for shard in status.get("shards", []):
            by_shard.setdefault(shard.get("id", -1), []).append((node.name, shard))
            yield
        nodes.append(
            {
                "name": node.name,
                "dc": node.dc,
                "zone": node.zone,
                "pid": status.get("pid", (pids or {}).get(node.name)),
                "host": node.host,
                "port": node.port,
                "peer_port": node.peer_port,
                "http_port": node.http_port,
                "alive": not isinstance(answer, str),
                "ready": bool(status.get("ready")),
                "failed": status.get("failed"),
                "waiting": status.get("waiting"),
                "started": status.get("started"),
                "version": status.get("version"),
                # The first release does not report levels.
                "level": status.get("level", FIRST) if status else None,
                "knows": status.get("knows", FIRST) if status else None,
                "shards": len(config.layout.of(node.name)),
                "cut_off": bool(status.get("cut_off")),
                "warnings": _warnings(status),
                "leads": sum(s.get("role") == "leader" for s in status.get("shards", [])),
                "peers": status.get("peers", {}),
                "clients": status.get("clients", {}),
                "wal": status.get("wal", {}),
                "disk_warning": status.get("disk_warning"),
                "trouble": answer
                if isinstance(answer, str)
                else status.get("waiting")
                or status.get("disk_warning")
                or status.get("timing_warning"),
            }
        )
        yield
    shards = []
    for shard_layout in config.layout.shards:
        said = by_shard.get(shard_layout.number, [])
        leaders = [each for each in said if each[1].get("role") == "leader"]
        leader, best = max(
            leaders or said,
            key=lambda each: (each[1].get("term", 0), each[1].get("commit", 0)),
            default=(None, {}),
        )
        applied = {name: each.get("applied", 0) for name, each in said}
        commit = best.get("commit", 0)
        lag = best.get("lag") or {
            name: max(0, commit - index) for name, index in applied.items() if name != leader
        }
        shards.append(
            {
                "id": shard_layout.number,
                "slots": [shard_layout.slots.start, shard_layout.slots.stop - 1],
                "replicas": list(shard_layout.replicas),
                "leader": leader if leaders else None,
                "term": best.get("term", 0),
                "commit": commit,
                "applied": best.get("applied", 0),
                "lag": dict(lag),
                "keys": best.get("keys"),
                "bytes": best.get("bytes"),
            }
        )
        yield
    led = {layout.number for layout in config.layout.shards if shards[layout.number]["leader"]}
    for node, entry in zip(config.nodes, nodes, strict=True):
        entry["problems"] = _problems(config, node.name, answers, led)
        yield
    return {"nodes": nodes, "shards": shards, "locks": _locks(config, answers)}


def _problems(
    config: ClusterConfig, name: str, answers: Mapping[str, NodeStatus | str], led: set[int]
) -> list[str]:
    """Of one node.  A peer that is down, or a shard that nobody leads, is not this node's fault."""
    status = answers.get(name, "was not asked")
    if isinstance(status, str):
        return [status if status.startswith("no answer") else f"no answer: {status}"]
    found = faults(status) + dangers(status)
    for other, peer in status.get("peers", {}).items():
        if peer.get("connected") is False and not isinstance(answers.get(other, ""), str):
            found.append(f"not connected to {other}: {peer.get('trouble') or 'connecting'}")
    held = {shard.get("id") for shard in status.get("shards", [])}
    if lacking := [spec.number for spec in config.layout.of(name) if spec.number not in held]:
        found.append(f"it lacks shard {listed(lacking)}")
    if unheard := [number for number in leaderless(status) if number in led]:
        found.append(f"it does not hear the leader of shard {listed(unheard)}")
    return found


def _warnings(status: NodeStatus) -> list[str]:
    found = [status.get("timing_warning")]
    if status.get("refuses_writes"):
        found.append("writes that add data are refused: memory_bytes_max, or disk space")
    if status.get("disk_low") and not status.get("disk_short"):
        found.append(f"disk space is low: {free_space(status)}")
    if 0 < (days := status.get("certificate_left_s", 0) / 86_400) < SOON_DAYS:
        found.append(f"its certificate or authority expires in {days:.1f} days")
    return [each for each in found if each]


def _locks(config: ClusterConfig, answers: Mapping[str, NodeStatus | str]) -> dict[str, Any] | None:
    if config.cell is None:
        return None
    said: dict[str, LocksStatus] = {}
    troubles = {}
    for name in config.cell.replicas:
        answer = answers.get(name, "")
        if isinstance(answer, str):
            troubles[name] = "no answer"
        elif not (own := answer.get("locks")):
            source = "map" if config.epoch else "file"
            troubles[name] = f"it runs with a cluster {source} that gives it no replica"
        elif why := own.get("failed") or own.get("waiting"):
            troubles[name] = why
        else:
            said[name] = own
            if not own.get("leader"):
                troubles[name] = "it knows no leader"
    leaders = [name for name in said if said[name].get("leader") == name]
    best = max(leaders or said, key=lambda n: (said[n]["term"], said[n]["zxid"]), default="")
    numbers = said.get(best, {})
    return {
        "replicas": list(config.cell.replicas),
        "hosts": ",".join(
            (f"[{node.host}]" if ":" in node.host else node.host) + f":{node.locks_port}"
            for node in config.nodes
            if node.name in config.cell.replicas
        ),
        "leader": best if leaders else None,
        **{key: numbers.get(key) for key in ("term", "zxid", "znodes", "bytes", "sessions")},
        "troubles": troubles,
    }


def problems(status: Mapping[str, Any]) -> list[str]:
    """All that is wrong in the result of `watch`, in words.  What stops clients comes first."""
    found = []
    if without := [shard["id"] for shard in status["shards"] if shard["leader"] is None]:
        found.append(f"no leader for shard {listed(without)}")
    locks = status.get("locks")
    if locks and locks["leader"] is None:
        found.append("no leader for the lock service")
    for node in status["nodes"]:
        own = node["problems"]
        if not own and locks and node["name"] in locks["troubles"]:
            own = [f"lock service: {locks['troubles'][node['name']]}"]
        found += [f"{node['name']}: {words}" for words in own]
    return found


def is_serving(status: Mapping[str, Any]) -> bool:
    """Whether there are no `problems`."""
    return not problems(status)
