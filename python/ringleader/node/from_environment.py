"""Runs a node of the store from its environment alone, through all the states of its directory.

An empty directory is first enrolled (`runtime.enrolment`). A node that is removed does not exit,
because its orchestrator would restart it: it waits, as an empty one does, until it is invited.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from ringleader._cgroup import read_limits
from ringleader.errors import ClusterFileError, IdentityError
from ringleader.node import sizing
from ringleader.node.node import Node, replicated_services
from ringleader.node.serve import NodeRunner, fitted, run_process
from ringleader.runtime import environment_settings as settings
from ringleader.runtime.config import node_file
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.environment import Environment
from ringleader.runtime.datadir import identity
from ringleader.runtime.enrolment import Enrolment
from ringleader.runtime.membership import discovery, joining, standalone
from ringleader.runtime.membership.map.effective import config_at_start, stored_map
from ringleader.runtime.membership.planner.requests import AdminReply, SetNode
from ringleader.runtime.monitor import certificates
from ringleader.runtime.monitor.logs import Logger
from ringleader.runtime.peers.secret_files import write_certificates
from ringleader.runtime.runtime import Runtime

#: The pause before a node asks again to have its datacenter, zone or weight changed.
_ASK_AGAIN_S: Final = 1.0
_REFUSED_AGAIN_S: Final = 30.0


class EnvironmentNode:
    """One node, with its variables validated against its data directory. Nothing is written yet.

    Args:
        refetch, is_new: the arguments of `Runtime`.

    Raises:
        ClusterFileError: a variable is invalid, or contradicts the data. The message names it.
        IdentityError, OSError: the directory is damaged, or is not this node's.
    """

    def __init__(self, env: Environment, *, refetch: bool = False, is_new: bool = False) -> None:
        self._env, self._refetch, self._is_new = env, refetch, is_new
        self._check_directory()
        is_empty = not (env.directory / identity.FILE_NAME).exists()
        self._provisional = settings.provisional(env, may_found=env.is_initial and is_empty)
        if not env.secrets:
            found = certificates.check_certificate(self._provisional, env.name)
            if faults := found.fatal + found.faults:
                raise ClusterFileError("\n".join(faults))
        self._current = None
        if load := self._loader():
            self._current = config_at_start(load(), env.name, env.directory, refetch=refetch)
            settings.check_unchanged(env, self._current)

    def _check_directory(self) -> None:
        """Refuse a directory with other files, or with the data of another node or service."""
        name, directory = self._env.name, self._env.directory
        if directory.exists() and not directory.is_dir():
            raise ClusterFileError(f"RINGLEADER_DIR: {directory} is not a directory")
        found = identity.contents(directory) if directory.exists() else []
        if identity.FILE_NAME in found:
            identity.check_service(directory, fields := identity.read(directory), "")
            if fields["node"] != name:
                raise ClusterFileError(
                    f"RINGLEADER_NODE: this node is called {name}, but {directory} has the data of "
                    f"{fields['node']}: set the variable to that name, or use another directory"
                )
        elif found and not any(each.startswith(joining.FILE_NAME) for each in found):
            raise ClusterFileError(
                f"RINGLEADER_DIR: {directory} is not a node's directory, but contains "
                f"{', '.join(found[:4])}: choose an empty one, such as {directory / name}"
            )

    def _loader(self) -> Callable[[], ClusterConfig] | None:
        """Return the function that builds the node's settings, or None if it is in no cluster."""
        env, directory = self._env, self._env.directory
        if map := stored_map(directory, refetch=self._refetch):
            if not (directory / identity.FILE_NAME).exists():
                return None  # a join was interrupted
            is_member = map.has(env.name, identity.read(directory)[identity.DISK])
            return partial(settings.mapped, env) if is_member else None
        if founding := discovery.read_founding(directory):
            return partial(settings.founded, env, founding)
        if (directory / identity.FILE_NAME).exists():
            raise IdentityError(
                f"{directory}: it has no usable cluster map: start the node with its cluster file. "
                "If it has none, empty the directory, and the node fetches its data again"
            )
        return None

    def _warnings(self) -> list[str]:
        """Return the warnings about variables that are unknown or have no effect."""
        ignored = settings.ignored_variables(self._env, self._current) if self._current else ()
        return [*self._env.warnings, *ignored]

    def describe(self) -> tuple[list[str], str]:
        """Return the warnings, and one sentence on what the node would do, for `serve --check`."""
        env, config = self._env, self._current or self._provisional
        own, advice = self._provisional.node(env.name), config.warnings()
        if self._current:
            state = f"is a member of {config.name}, which has {len(config.nodes)} nodes"
        else:
            advice = self._provisional.security_warnings(env.name)
            peers = ", ".join(peer.name for peer in env.peers)
            state = f"has no data, and joins the cluster of {peers}"
            if (env.directory / identity.FILE_NAME).exists():
                state = f"was removed, and waits for `ringleader cluster add {env.name}`"
            elif env.is_initial:
                state += f", or founds {config.name} with {config.shards} shards"
        where = f"keeps its data in {env.directory}, and serves clients at {own.host}:{own.port}"
        advice += sizing.fit(config, read_limits().memory_bytes).warnings
        return [*self._warnings(), *advice], f"{env.name} {state}; it {where}"

    def run(self, fit: Callable[[ClusterConfig], ClusterConfig]) -> int:
        """Run the node until SIGTERM or SIGINT, and return the exit code, as `serve.run` does.

        `fit` adapts the settings to the limits of the process.
        """
        return run_process(self._provisional, self._env.name, partial(self._serve, fit))

    async def _serve(
        self,
        fit: Callable[[ClusterConfig], ClusterConfig],
        logger: Logger,
        stop: asyncio.Event,
        reload: asyncio.Event,
    ) -> bool:
        """Enrol and run the node until `stop` is set. Return False if it failed while running."""
        env, name, directory = self._env, self._env.name, self._env.directory
        for warning in self._warnings():
            logger.warning("advice on the environment", advice=warning)
        if env.secrets:
            write_certificates(directory, name, env.secrets)
        while not stop.is_set():
            if (load := self._loader()) is None:
                await Enrolment(
                    env, self._provisional, settings.proposal(env), partial(settings.founded, env),
                    logger, refetch=self._refetch, is_new=self._is_new,
                ).run(stop)  # fmt: skip
                self._refetch &= stored_map(directory) is None  # a join refetches by itself
                continue
            config = load()
            self._save(config)
            runner = _Runner(
                fitted(fit(config), logger), name, directory, logger, replicated_services,
                refetch=self._refetch, is_new=self._is_new,
            )  # fmt: skip
            runner.as_written, runner.reload, runner.load = config, reload, load
            runner.place = settings.place(env)
            if not await runner.run_until_removed(stop):
                return False
            self._refetch = self._is_new = False
        return True

    def _save(self, config: ClusterConfig) -> None:
        """Write the settings where the node and the commands in its container find them."""
        name, directory = self._env.name, self._env.directory
        own = self._provisional.node(name)
        (directory / joining.FILE_NAME).unlink(missing_ok=True)
        if config.is_local:
            standalone.override_address(directory, name, settings.changeable_address(own))
        else:
            config.check_identity(directory, name)  # this claims an empty directory
        with contextlib.suppress(OSError):  # a node must start on a full disk
            node_file.write(directory, config, own.binding)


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
        founding = discovery.read_founding(self.directory)
        node = super().create(on_step)
        base = discovery.Presence(self.name, node.config.name, founding=founding)
        node.admin_server.answer_discovery(base)
        return node

    async def while_serving(self, runtime: Runtime) -> None:
        """Reload on request, and correct the node's place in the cluster map."""
        await asyncio.gather(super().while_serving(runtime), self._keep_place(runtime))

    async def _keep_place(self, runtime: Runtime) -> None:
        """Put this node's datacenter, zone and weight into the cluster map, if they differ."""
        wanted, host = self.place, runtime.agent_host
        while True:
            own = runtime.config.node(runtime.name)
            if not (changes := {k: it for k, it in wanted.items() if getattr(own, k) != it}):
                return
            pause_s = _ASK_AGAIN_S
            if host.agent.map is not None:
                replies: asyncio.Queue[AdminReply] = asyncio.Queue()
                host.enter()
                host.agent.submit(SetNode(runtime.name, **changes), replies.put_nowait)
                if (reply := await replies.get()).outcome == "refused":
                    variables = ", ".join(f"RINGLEADER_{key.upper()}" for key in changes)
                    event = f"the cluster refuses the new {variables}"
                    runtime.admission.log_once(event, runtime.name, reply.reason)
                    pause_s = _REFUSED_AGAIN_S
                elif reply.outcome == "done":
                    runtime.logger.info("the cluster map has this node's new place", **changes)
                    return
            await asyncio.sleep(pause_s)
