"""What a node's process does about a new address: it waits, or it starts again there.

`elastic.relocation` has the rules.  A node that waits opens no log and serves no client, and it
dials only a node that has dialled it.
"""

from __future__ import annotations

import asyncio
import contextlib
import shlex
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

from ringleader.errors import RingleaderError
from ringleader.node.node import Node
from ringleader.runtime.config.cluster import ClusterConfig, NodeConfig
from ringleader.runtime.config.tables import listed
from ringleader.runtime.datadir import addresses, disks, identity
from ringleader.runtime.membership import agent
from ringleader.runtime.membership.map import relocation
from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.runtime.membership.map.effective import ADDRESS, config_at_start, stored_map
from ringleader.runtime.monitor.http_server import HealthServer
from ringleader.runtime.monitor.logs import Logger
from ringleader.runtime.monitor.metrics import Metrics
from ringleader.runtime.refetch_wait import RefetchWaiter
from ringleader.runtime.start import listen
from ringleader.storage.directory import locked

#: How long a node waits for the disk to take the map with its new address.
SAVE_S_MAX: Final = 10.0
_IF_A_COPY: Final = (
    "if this is a copy, it still has the keys of its original: stop it, and run "
    "`ringleader fork --same-addresses`"
)


class _Waiting(RefetchWaiter):
    """A node that only listens, for the reason `why`."""

    why = ""

    @property
    def waiting(self) -> str:
        return self.why


async def wait(
    written: ClusterConfig,
    name: str,
    directory: Path,
    logger: Logger,
    stop: asyncio.Event,
    *,
    refetch: bool = False,
) -> bool:
    """Wait until the node is known to be no copy that could reach its original.

    Returns False if `stop` came first.  Raises as `Node`.
    """
    if not (directory / identity.FILE_NAME).exists():
        return True
    settings = partial(config_at_start, written, name, directory, refetch=refetch)
    settings().check_identity(directory, name)
    map = stored_map(directory, refetch=refetch)
    if map is None and identity.read(directory).get(identity.STATE) == disks.NEW:
        return True  # it has never taken part in a cluster
    while not stop.is_set():
        config, known = settings(), addresses.read(directory)
        now = relocation.addresses_of(config.nodes)
        if not (awaited := relocation.peers_to_await(name, now, known, map)):
            if (map or known.used) and not relocation.unchanged(now, known, map):
                logger.warning("all nodes have new addresses", advice=_IF_A_COPY)
            return True
        node = _Waiting(written, name, directory)
        node.why = explained(written, config, name, directory, map, awaited)
        if await _listen(node, directory, awaited, logger, stop):
            return True
    return False


async def _listen(
    node: _Waiting, directory: Path, awaited: Sequence[str], logger: Logger, stop: asyncio.Event
) -> bool:
    """Return True when one of these peers dials, and False after `readdress` or at a stop."""
    own, peers = node.own, node.peers
    peers.only_dials_back = True
    health = HealthServer(node.status, Metrics(node.status).page)
    async with contextlib.AsyncExitStack() as stack:
        if (directory / "log").is_dir():
            stack.enter_context(locked(directory / "log"))
        addresses.update(directory, is_waiting=True)
        known = addresses.read(directory)
        stack.push_async_callback(health.stop)
        stack.push_async_callback(peers.stop)
        await listen(own, "peer_port", peers.start())
        await listen(own, "http_port", health.start(own.listen, own.http_port))
        logger.warning("this node waits at a new address", why=node.why)
        while not stop.is_set() and addresses.read(directory) == known:
            for peer in peers.status():
                if peer["accepted"] and peer["name"] in awaited:
                    logger.info("the cluster knows this node's new address", peer=peer["name"])
                    return True
            await asyncio.sleep(agent.PERIOD_S)
    return False


def explained(
    written: ClusterConfig,
    config: ClusterConfig,
    name: str,
    directory: Path,
    map: ClusterMap | None,
    awaited: Sequence[str],
) -> str:
    """Say why a node waits, with the command for a move and the command for a copy."""
    move = ["ringleader", "readdress", "--dir", str(directory)]
    for node in config.nodes:
        if node.name not in awaited:
            before = map.nodes[node.name] if map else None
            keys = ADDRESS if before else ("host", "peer_port")
            edited = [key for key in keys if getattr(before, key, None) != getattr(node, key)]
            move += [node.name, *(f"{k.replace('_', '-')}={getattr(node, k)}" for k in edited)]
    copy = ["ringleader", "fork", "--config", written.path]
    if directory.absolute() != written.directory(name).absolute():
        copy += ["--from-dir", str(directory)]
    return (
        f"{name} has a new address, but this directory knows no new one for {listed(awaited)}, so "
        "it may be a copy.  If it is a copy, stop it, and run "
        f"`{shlex.join(copy)}`.  If it has moved, run `{shlex.join(move)}`, with every other "
        "node that has moved added, and repeat that with the directory of each node.  It also "
        "starts when a node at an old address dials it: restart one with the edited cluster file, "
        "or give the running nodes the new address with `ringleader cluster set`"
    )


def advice(node: Node) -> str:
    """Say what to do if a node cannot listen because it has moved, or is a copy."""
    move = shlex.join(["ringleader", "readdress", "--dir", str(node.directory), node.name])
    return (
        f"If the node has moved, run `{move} host=...`, or see `ringleader readdress --help`.  If "
        "it is a copy, see `ringleader fork --help`"
    )


def record(node: Node) -> None:
    """Record the place where a node has started.  A copy that cannot listen must not get here."""
    used = relocation.addresses_of(node.config.nodes)
    try:
        inode = node.directory.stat().st_ino
        addresses.update(node.directory, used=used, inode=inode, is_waiting=False)
    except OSError as error:  # a node must start on a full disk, so that keys can be deleted
        node.logger.warning("cannot save the addresses", why=str(error))


async def until_missed_change(node: Node) -> bool:
    """Return True once the node has learnt an address that was set while it was down.

    It never returns if the node catches up with the cluster map and keeps its address.  A later
    change waits for the operator's restart.
    """
    liveness = node.agent_host.agent.liveness
    while not await has_saved_new_address(node):
        report = liveness.reports.get(liveness.coordinator() or "")
        is_current = report is not None and report.epoch <= node.config.epoch
        if (is_current or not node.config.epoch) and not _has_new_address(node):
            await asyncio.Event().wait()
        await asyncio.sleep(agent.PERIOD_S)
    return True


async def has_saved_new_address(node: Node) -> bool:
    """Return whether the node's map gives it another address, once that map is on its disk."""
    for _ in range(round(SAVE_S_MAX / agent.PERIOD_S)):
        if not _has_new_address(node):
            break
        with contextlib.suppress(OSError, RingleaderError):
            saved = await asyncio.to_thread(
                config_at_start, node.admission.written, node.name, node.directory
            )
            if _address(saved.node(node.name)) != _address(node.own):
                return True
        await asyncio.sleep(agent.PERIOD_S)
    return False


def _has_new_address(node: Node) -> bool:
    return _address(node.config.node(node.name)) != _address(node.own)


def _address(node: NodeConfig) -> list[object]:
    return [getattr(node, key) for key in ADDRESS]
