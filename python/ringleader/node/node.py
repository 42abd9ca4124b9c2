"""The store's server: a `Runtime` with the store, the lock service, backups and the web console."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from ringleader.node.backup.source import BackupService
from ringleader.node.console.data import DataConsoleService
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.host import SYSTEM, Host
from ringleader.runtime.monitor.logs import Logger
from ringleader.runtime.runtime import Runtime
from ringleader.services.locks.hosting.service import LockService
from ringleader.services.store.redis.server import RedisServer
from ringleader.services.store.service import StoreService


def replicated_services() -> tuple[StoreService, LockService]:
    """Return new objects of the two services that own a node's consensus groups."""
    return StoreService(), LockService()


class Node(Runtime):
    """One node of a ringleader cluster, which serves Redis and ZooKeeper clients.

    The arguments and errors are those of `Runtime`, except that the services are fixed.
    """

    def __init__(
        self,
        config: ClusterConfig,
        name: str,
        directory: Path,
        logger: Logger,
        *,
        refetch: bool = False,
        is_new: bool = False,
        on_step: Callable[[str], None] = lambda step: None,
        host: Host = SYSTEM,
    ) -> None:
        self.store, self.locks = replicated_services()
        self.store.backups = backups = BackupService(self.locks)
        services = self.store, self.locks, backups, DataConsoleService(self)
        super().__init__(
            config,
            name,
            directory,
            logger,
            services,
            refetch=refetch,
            is_new=is_new,
            on_step=on_step,
            host=host,
        )

    @property
    def server(self) -> RedisServer:
        """The server of the node's Redis clients."""
        return self.store.server
