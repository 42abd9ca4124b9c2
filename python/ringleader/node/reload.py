"""SIGHUP: a running node takes new certificates, passwords and log level, all or none."""

from __future__ import annotations

import asyncio
from dataclasses import fields, replace
from typing import Final

from ringleader.errors import ClusterFileError
from ringleader.node import certificates
from ringleader.node.cluster.config import ClusterConfig
from ringleader.node.cluster.parse import load_config
from ringleader.node.monitor import logs
from ringleader.node.node import Node
from ringleader.node.tls import Contexts

#: The fields of `ClusterConfig` that need no restart.  `auto` is no setting.
_RELOADED: Final = frozenset(
    {
        *("tls", "log_level", "password_file", "password_env", "auto"),
        *("password", "second_password", "super_password", "second_super_password"),
    }
)


class Reloader:
    """Reloads a node that was started from the cluster file `first`.

    `latest` is the file whose certificates and passwords are in use.
    """

    def __init__(self, node: Node, first: ClusterConfig) -> None:
        self._node = node
        self._first = self.latest = first

    async def follow(self, asked: asyncio.Event) -> None:
        """Reload whenever asked.  A request during a reload causes one more."""
        while True:
            await asked.wait()
            asked.clear()
            await self._reload()

    async def _reload(self) -> None:
        node, logger = self._node, self._node.logger
        try:
            config, contexts, certificate = await asyncio.to_thread(self._read)
        except Exception as error:  # whatever is in the files, the node goes on
            logger.error("not reloaded: nothing has changed", why=str(error))
            return
        self.latest = config
        node.contexts.renew(contexts)
        node.observer.certificate_end_s = certificate.end_s
        node.server.service.set_passwords(config.password, config.second_password)
        node.locks.set_passwords(config)
        logs.set_level(config.log_level)
        for words in certificate.advice:
            logger.warning("advice on the cluster file", advice=words)
        if others := _other_changes(self._first, config):
            logger.warning("these changes need a restart", settings=", ".join(others))
        count = bool(config.password) + bool(config.second_password)
        logger.info("reloaded", passwords=count, cert=config.tls.cert, log_level=config.log_level)

    def _read(self) -> tuple[ClusterConfig, Contexts, certificates.Findings]:
        """All that can fail or take long.  It changes nothing."""
        first, config = self._first, load_config(self._first.path)
        config.node(self._node.name)
        # Ports and open connections were set up for one or the other.
        for what, before, now in (
            ("the password", bool(first.password), bool(config.password)),
            ("tls.clients", first.tls.clients, config.tls.clients),
            ("tls.peers", first.tls.peers, config.tls.peers),
        ):
            if before != now:
                raise ClusterFileError(f"only a restart turns {what} {'on' if now else 'off'}")
        contexts = Contexts.of(config.tls)
        found = certificates.examined(config, self._node.name)
        if faults := found.fatal + found.faults:
            raise ClusterFileError("\n".join(faults))
        found.advice += config.warnings()
        return config, contexts, found


def _other_changes(old: ClusterConfig, new: ClusterConfig) -> list[str]:
    if old.locks and new.locks:
        new = replace(new, locks=replace(new.locks, super_file=old.locks.super_file))
    names = (each.name for each in fields(old) if each.name not in _RELOADED)
    return [name for name in names if getattr(old, name) != getattr(new, name)]
