"""Applies new certificates, passwords and the log level to a running node: all or none of them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import fields, replace
from typing import Final

from ringleader.errors import ClusterFileError
from ringleader.node.node import Node
from ringleader.runtime.config import node_file
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.parse import load_config
from ringleader.runtime.membership import standalone
from ringleader.runtime.monitor import certificates, logs
from ringleader.runtime.net.tls import TlsContexts

#: The fields of `ClusterConfig` that change without a restart. `auto` is not a setting.
_RELOADED: Final = frozenset(
    {
        *("tls", "log_level", "password_file", "password_env", "auto"),
        *("password", "second_password", "super_password", "second_super_password"),
    }
)
#: The fields that come from the cluster map, if there is no cluster file.
_MAPPED: Final = ("shards", "replicas", "leaders", "epoch", "moved", "mapped")
_UNDO: Final = (
    "restore the cluster file: change nodes, replicas and shards with `ringleader cluster add`, "
    "`remove`, `set` and `split`"
)


class Reloader:
    """Reloads a node's settings from its cluster file or its `node.toml`, on SIGHUP.

    Args:
        first: the settings with which the node was started.
        load: reads the settings again, if they come from neither file.
    """

    def __init__(
        self, node: Node, first: ClusterConfig, load: Callable[[], ClusterConfig] | None = None
    ) -> None:
        self._node = node
        self._load = load
        self._first = node.loaded = first

    def _save_settings(self, config: ClusterConfig) -> None:
        """Save the settings for `ringleader cluster`, and for a start without the cluster file."""
        try:
            self._node.agent_host.use_tls(config.tls)
            if not config.is_local:
                node_file.copy(self._node.directory, config, self._node.name)
        except OSError as error:
            self._node.logger.warning("cannot save the settings", why=str(error))

    async def follow(self, requested: asyncio.Event) -> None:
        """Reload each time that the event is set. A request during a reload causes one more."""
        await asyncio.to_thread(self._save_settings, self._first)
        while True:
            await requested.wait()
            requested.clear()
            await self._reload()

    async def _reload(self) -> None:
        """Read the settings again, apply what needs no restart, and log what does need one."""
        node, logger = self._node, self._node.logger
        try:
            config, contexts, certificate = await asyncio.to_thread(self._read)
        except Exception as error:  # whatever is in the files, the node goes on
            logger.error("not reloaded: nothing has changed", why=str(error))
            return
        node.loaded = config
        node.contexts.renew(contexts)
        node.observer.certificate_end_s = certificate.end_s
        node.server.state.set_passwords(config.password, config.second_password)
        node.locks.set_passwords(config)
        node.peers.auth.credentials.set_passwords(config.password, config.second_password)
        logs.set_level(config.log_level)
        for advice in certificate.advice:
            logger.warning("advice on the cluster file", advice=advice)
        node.agent_host.warn_of_ignored_settings(config)
        others = _other_changes(self._first, config)
        if node.config.epoch:
            others = [name for name in others if name not in _MAPPED]
            if config.identity() != self._first.identity():
                logger.warning("this node would not start with the cluster file", advice=_UNDO)
        if others:
            logger.warning("these changes need a restart", settings=", ".join(others))
        await asyncio.to_thread(self._save_settings, config)
        count = bool(config.password) + bool(config.second_password)
        logger.info("reloaded", passwords=count, cert=config.tls.cert, log_level=config.log_level)

    def _read(self) -> tuple[ClusterConfig, TlsContexts, certificates.CertificateProblems]:
        """Read and check the settings and certificates, without changing anything.

        This is everything in a reload that can fail or take long, so it runs in a thread.
        """
        first = self._first
        if self._load is not None:
            config = self._load()
        elif first.is_local:
            config = standalone.load(self._node.directory)[0]
        else:
            config = load_config(first.path)
        config.node(self._node.name)
        config.identity()  # takes long for many shards, and is kept
        # The ports and open connections were set up with or without each of these.
        for what, before, now in (
            ("the password", bool(first.password), bool(config.password)),
            ("tls.clients", first.tls.clients, config.tls.clients),
            ("tls.peers", first.tls.peers, config.tls.peers),
        ):
            if before != now:
                raise ClusterFileError(f"only a restart turns {what} {'on' if now else 'off'}")
        contexts = TlsContexts.of(config.tls)
        found = certificates.require_certificate(config, self._node.name)
        found.advice += config.warnings()
        return config, contexts, found


def _other_changes(old: ClusterConfig, new: ClusterConfig) -> list[str]:
    """Return the names of the settings that differ, but take effect only after a restart."""
    if old.locks and new.locks:
        new = replace(new, locks=replace(new.locks, super_file=old.locks.super_file))
    if old.is_local:
        binds = [[node.binding for node in each.nodes if node.binding] for each in (old, new)]
        same = (*_MAPPED, "nodes") if binds[0] == binds[1] else _MAPPED
        new = replace(new, **{key: getattr(old, key) for key in same})
    names = (each.name for each in fields(old) if each.compare and each.name not in _RELOADED)
    return [name for name in names if getattr(old, name) != getattr(new, name)]
