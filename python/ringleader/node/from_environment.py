"""Runs a node of the store from its environment alone, through all the states of its directory.

An empty directory is first enrolled (`runtime.enrolment`). A node that is removed does not exit,
because its orchestrator would restart it: it waits, as an empty one does, until it is invited.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from ringleader._cgroup import read_limits
from ringleader.node import sizing
from ringleader.node.backup.file import Backup
from ringleader.node.backup.restore import restore
from ringleader.node.node import Node, replicated_services
from ringleader.node.serve import NodeRunner, fitted, run_process
from ringleader.runtime import environment_settings as settings
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.environment import Environment
from ringleader.runtime.datadir import identity
from ringleader.runtime.environment_node import (
    BaseEnvironmentNode,
    answer_discovery,
    keep_place,
    naming_the_backup,
    with_shards,
)
from ringleader.runtime.membership.discovery import Founding
from ringleader.runtime.monitor.logs import Logger
from ringleader.runtime.runtime import Runtime


class EnvironmentNode(BaseEnvironmentNode):
    """One node of the store, with its variables validated against its data directory."""

    def __init__(self, env: Environment, *, refetch: bool = False, is_new: bool = False) -> None:
        is_empty = not (env.directory / identity.FILE_NAME).exists()
        if env.backup and env.is_initial and is_empty and not refetch:
            with naming_the_backup():
                self._backup = Backup(Path(env.backup))
            self.backup_id = self._backup.id.hex()
            env = with_shards(env, self._backup.manifest.shards)
        super().__init__(env, refetch=refetch, is_new=is_new)

    def restore(self, config: ClusterConfig, founding: Founding) -> None:
        """Fill the empty directory from the backup."""
        name, directory = self.env.name, self.env.directory
        with naming_the_backup():
            restore(self._backup, config, name, directory, founding.token, lambda *step: None)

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
        """Enrol and run the node until `stop` is set. Return False if it failed while running."""
        env, name, directory = self.env, self.env.name, self.env.directory
        self.begin(logger)
        while load := await self.enrol(logger, stop):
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


class _Runner(NodeRunner):
    """Runs a node that answers nodes without data, and that keeps its place in the cluster map.

    Attributes:
        place: the datacenter, zone and weight that the node's variables set.
    """

    place: dict[str, Any]

    async def run_until_removed(self, stop: asyncio.Event) -> bool:
        """Run as `run` does, but leave `stop` unset when the node is removed."""
        ended, forward = asyncio.Event(), asyncio.create_task(stop.wait())
        forward.add_done_callback(lambda _: ended.set())
        try:
            return await self.run(ended)
        finally:
            forward.cancel()

    def create(self, on_step: Callable[[str], None]) -> Node:
        """Build the node, and have it tell nodes without data about its cluster."""
        node = super().create(on_step)
        answer_discovery(node)
        return node

    async def while_serving(self, runtime: Runtime) -> None:
        """Reload on request, and correct the node's place in the cluster map."""
        await asyncio.gather(super().while_serving(runtime), keep_place(runtime, self.place))
