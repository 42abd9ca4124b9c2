"""Runs a node of the store from its environment alone, through all the states of its directory.

A node with an empty directory first creates or joins a cluster (`runtime.cluster_wait`). A node
that is removed does not exit, because its orchestrator would restart it: it waits, as an empty one
does, until it is invited.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path

from ringleader._internal.cgroup import read_limits
from ringleader.node import sizing
from ringleader.node.backup.file import Backup
from ringleader.node.backup.restore import restore
from ringleader.node.node import replicated_services
from ringleader.node.serve import NodeRunner, fitted, run_process
from ringleader.runtime import environment_settings as settings
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.environment_node import BaseEnvironmentNode, EnvironmentRunner
from ringleader.runtime.membership.discovery import BootstrapRecord
from ringleader.runtime.monitor.logs import Logger


class EnvironmentNode(BaseEnvironmentNode):
    """One node of the store, with its variables validated against its data directory."""

    def open_backup(self, path: Path) -> tuple[bytes, int]:
        """Return the id of the store's backup in this file, and its number of shards."""
        self._backup = Backup(path)
        return self._backup.id, self._backup.manifest.shards

    def restore(self, config: ClusterConfig, record: BootstrapRecord) -> None:
        """Fill the empty directory from the backup."""
        name, directory = self.env.name, self.env.directory
        restore(self._backup, config, name, directory, record.token, lambda *step: None)

    def describe(self) -> tuple[list[str], str]:
        """Return the warnings, with those about memory, and what the node would do."""
        warnings, summary = super().describe()
        found = sizing.fit(self.current or self.provisional, read_limits().memory_bytes)
        return [*warnings, *found.warnings], summary

    def run(self, fit: Callable[[ClusterConfig], ClusterConfig]) -> int:
        """Run the node until SIGTERM or SIGINT, and return the exit code, as `serve.run` does.

        `fit` adapts the settings to the limits of the process.
        """
        return run_process(self.provisional, self.env.name, partial(self._serve, fit))

    async def _serve(
        self,
        fit: Callable[[ClusterConfig], ClusterConfig],
        logger: Logger,
        stop: asyncio.Event,
        reload: asyncio.Event,
    ) -> bool:
        """Run the node while it is in a cluster, until `stop` is set. Return False on failure."""
        env, name, directory = self.env, self.env.name, self.env.directory
        self.begin(logger)
        while load := await self.wait_for_cluster(logger, stop):
            config = load()
            self.save(config)
            runner = _Runner(
                fitted(fit(config), directory, logger), name, directory, logger,
                replicated_services, refetch=self.refetch, is_new=self.is_new,
            )  # fmt: skip
            runner.as_written, runner.reload, runner.load = config, reload, load
            runner.place = settings.place(env)
            if not await runner.run_until_removed(stop):
                return False
            self.refetch = self.is_new = False
        return True


class _Runner(EnvironmentRunner, NodeRunner):
    """Runs a node of the store that its environment configures."""

    async def run_until_removed(self, stop: asyncio.Event) -> bool:
        """Run as `run` does, but leave `stop` unset when the node is removed."""
        ended, forward = asyncio.Event(), asyncio.create_task(stop.wait())
        forward.add_done_callback(lambda _: ended.set())
        try:
            return await self.run(ended)
        finally:
            forward.cancel()
