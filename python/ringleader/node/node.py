"""The store's server: a `Runtime` with the store, the lock service, backups and the web console."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from ringleader.node.backup.source import BackupSource
from ringleader.node.console.data import DataConsoleService
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.host import SYSTEM, Host
from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.runtime.monitor.logs import Logger
from ringleader.runtime.runtime import Runtime
from ringleader.runtime.service import ClusterListener, ServiceContext, Worker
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
        services = self.store, self.locks, _BackupService(self), DataConsoleService(self)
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


class _BackupService(Worker, ClusterListener):
    """Serves snapshots of the shards and of the lock service, through the store's Redis port."""

    def __init__(self, node: Node) -> None:
        self._node = node

    def attach(self, runtime: ServiceContext) -> None:
        """Give the store the object that answers CLUSTER BACKUP."""
        super().attach(runtime)
        node = self._node
        self._source = BackupSource(
            node.registry.serving, node.locks, node.admission.disks.restored, runtime
        )
        node.store.backups = self._source

    def use_map(self, map: ClusterMap) -> None:
        """Take the policies that a backup saves from a newer cluster map."""
        self._source.map = map

    def poll(self) -> None:
        """End the backup transfers whose clients have left, or that have waited too long."""
        self._source.poll()
