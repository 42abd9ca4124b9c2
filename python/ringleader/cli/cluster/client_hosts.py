"""Chooses the hosts at which a command reaches the nodes' ports for clients.

A `client_host` may work only outside the nodes' network, as a port that Docker publishes on
127.0.0.1 does. A `host` may work only inside it. A command can run on either side, so it tries.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import TypeAlias

from ringleader.limits import HOST_PROBE_SECONDS
from ringleader.runtime.config.cluster import NodeConfig
from ringleader.runtime.net import resolver

#: Returns the host that a command dials for a node.
HostOf: TypeAlias = Callable[[NodeConfig], str]


def host(node: NodeConfig) -> str:
    """Return the host at which a node is reached from inside the nodes' network."""
    return node.host


async def choose(nodes: Sequence[NodeConfig], port: str = "port") -> HostOf:
    """Return the function that gives each node's host for this command.

    That is `host`, unless no node accepts a connection there and some node does at its
    `client_host`. `port` names the port to try. Without any `client_host`, nothing is tried.
    """
    others = [node for node in nodes if node.host_for_clients != node.host]
    if (
        others
        and not await _any_accepts([(node.host, getattr(node, port)) for node in nodes])
        and await _any_accepts([(node.client_host, getattr(node, port)) for node in others])
    ):
        return lambda node: node.host_for_clients
    return host


def addresses(nodes: Sequence[NodeConfig], port: str = "port") -> list[tuple[str, int]]:
    """Return the host that `choose` gives for each node, with the port that `port` names."""
    host_of = asyncio.run(choose(nodes, port))
    return [(host_of(node), getattr(node, port)) for node in nodes]


async def _any_accepts(candidates: Sequence[tuple[str, int]]) -> bool:
    """Return whether any of these addresses accepts a TCP connection in time. Nothing is sent."""

    async def accepts(address: tuple[str, int]) -> bool:
        try:
            async with asyncio.timeout(HOST_PROBE_SECONDS):
                (await resolver.connect(await resolver.resolve(*address))).close()
        except (OSError, UnicodeError):
            return False
        return True

    tasks = [asyncio.create_task(accepts(it)) for it in candidates]
    try:
        for answer in asyncio.as_completed(tasks):
            if await answer:
                return True
        return False
    finally:
        for task in tasks:
            task.cancel()
