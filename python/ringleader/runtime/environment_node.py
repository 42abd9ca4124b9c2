"""Takes a node that its environment configures through the states of its directory.

This is the part that all services share. The caller builds and runs the runtime.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import shutil
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from ringleader.errors import ClusterFileError, IdentityError, RingleaderError
from ringleader.runtime import environment_settings as settings
from ringleader.runtime.cluster_wait import ClusterWait
from ringleader.runtime.config import node_file
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.environment import Environment
from ringleader.runtime.datadir import identity
from ringleader.runtime.membership import discovery, joining, standalone
from ringleader.runtime.membership.map.effective import config_at_start, stored_map
from ringleader.runtime.membership.planner.requests import AdminReply, SetNode
from ringleader.runtime.monitor import certificates
from ringleader.runtime.monitor.logs import Logger
from ringleader.runtime.peers.secret_files import write_certificates
from ringleader.runtime.runner import Runner
from ringleader.runtime.runtime import Runtime
from ringleader.storage.directory import locked

#: The pause before a node asks again to have its datacenter, zone or weight changed.
_ASK_AGAIN_S: Final = 1.0
_REFUSED_AGAIN_S: Final = 30.0
#: Stands for the id of a backup that cannot be used, so that no peer agrees to begin without one.
_UNUSABLE: Final = "unusable"


class BaseEnvironmentNode:
    """One node, with its variables validated against its data directory. Nothing is written yet.

    Args:
        refetch, is_new: the arguments of `Runtime`.

    Raises:
        ClusterFileError: a variable is invalid, or contradicts the data. The message names it.
        IdentityError, OSError: the directory is damaged, or is not this node's.
    """

    def __init__(self, env: Environment, *, refetch: bool = False, is_new: bool = False) -> None:
        self.env, self.refetch, self.is_new = env, refetch, is_new
        self._check_directory()
        may_bootstrap = env.is_initial and not (env.directory / identity.FILE_NAME).exists()
        #: The id of the backup with which this node would create a cluster, in hexadecimal, or "".
        self._backup_id = ""
        #: Why that backup cannot be used, or "". This does not keep the node from joining.
        self._backup_fault = ""
        if env.backup and may_bootstrap and not refetch:
            self._use_backup()
        self.provisional = settings.provisional(self.env, may_bootstrap=may_bootstrap)
        if not env.secrets:
            found = certificates.check_certificate(self.provisional, env.name)
            if faults := found.fatal + found.faults:
                raise ClusterFileError("\n".join(faults))
        self.current = None
        if load := self._loader():
            self.current = config_at_start(load(), env.name, env.directory, refetch=refetch)
            settings.check_unchanged(self.env, self.current)

    def _use_backup(self) -> None:
        """Take the id and the number of shards from the backup, or record why that fails.

        A fault is raised at once only if the node cannot join a running cluster instead.
        """
        env = self.env
        try:
            with _naming_the_backup():
                backup_id, shards = self.open_backup(Path(env.backup))
            self.env, self._backup_id = _with_shards(env, shards), backup_id.hex()
        except ClusterFileError as error:
            if len(env.peers) == 1 or self._has_to_restore():
                raise
            self._backup_id, self._backup_fault = _UNUSABLE, str(error)

    def _check_directory(self) -> None:
        """Refuse a directory with other files, or with the data of another node or service."""
        name, directory = self.env.name, self.env.directory
        if directory.exists() and not directory.is_dir():
            raise ClusterFileError(f"RINGLEADER_DIR: {directory} is not a directory")
        found = identity.contents(directory) if directory.exists() else []
        if identity.FILE_NAME in found:
            identity.check_service(directory, fields := identity.read(directory), self.env.service)
            if fields["node"] != name:
                raise ClusterFileError(
                    f"RINGLEADER_NODE: this node is called {name}, but {directory} has the data of "
                    f"{fields['node']}: set the variable to that name, or use another directory"
                )
        elif found == ["log"] and self._has_to_restore():
            return  # a restore was interrupted
        elif found and not any(each.startswith(joining.FILE_NAME) for each in found):
            raise ClusterFileError(
                f"RINGLEADER_DIR: {directory} is not a node's directory, but contains "
                f"{', '.join(found[:4])}: choose an empty one, such as {directory / name}"
            )

    def _has_to_restore(self) -> bool:
        """Return whether the directory is that of an initial node which still lacks its backup."""
        directory = self.env.directory
        if self.refetch or (directory / identity.FILE_NAME).exists():
            return False
        record = discovery.read_bootstrap(directory)
        return record is not None and bool(record.backup)

    def _restore(self, logger: Logger, record: discovery.BootstrapRecord) -> None:
        """Restore the backup on which the initial nodes have agreed, from its beginning."""
        if self._backup_id != record.backup:
            raise ClusterFileError(
                "RINGLEADER_RESTORE: must name the backup with which this cluster is being created"
            )
        if (log := self.env.directory / "log").exists():
            with locked(log):
                shutil.rmtree(log)
        config = settings.bootstrapped(self.env, record)
        with _naming_the_backup():
            self.restore(config, record)
        logger.warning("restored a backup", file=self.env.backup)

    def open_backup(self, path: Path) -> tuple[bytes, int]:
        """Return the id of the service's backup in this file, and its number of shards or 0."""
        raise NotImplementedError

    def restore(self, config: ClusterConfig, record: discovery.BootstrapRecord) -> None:
        """Fill the empty directory from the backup that `open_backup` has opened."""
        raise NotImplementedError

    def _loader(self) -> Callable[[], ClusterConfig] | None:
        """Return the function that builds the node's settings, or None if it is in no cluster."""
        env, directory = self.env, self.env.directory
        if map := stored_map(directory, refetch=self.refetch):
            if not (directory / identity.FILE_NAME).exists():
                return None  # a join was interrupted
            is_member = map.has(env.name, identity.read(directory)[identity.DISK])
            return partial(settings.mapped, env) if is_member else None
        if self._has_to_restore():
            return None
        if record := discovery.read_bootstrap(directory):
            return partial(settings.bootstrapped, env, record)
        if (directory / identity.FILE_NAME).exists():
            raise IdentityError(
                f"{directory}: it has no usable cluster map: start the node with its cluster file. "
                "If it has none, empty the directory, and the node fetches its data again"
            )
        return None

    def _warnings(self) -> list[str]:
        """Return the warnings about variables that are unknown or have no effect."""
        ignored = settings.ignored_variables(self.env, self.current) if self.current else ()
        warnings = [*self.env.warnings, *ignored]
        if self._backup_fault:
            warnings.append(f"{self._backup_fault}; so this node can only join a running cluster")
        return warnings

    def describe(self) -> tuple[list[str], str]:
        """Return the warnings, and one sentence on what the node would do, for `serve --check`.

        Raises:
            ClusterFileError: the backup cannot be used. A check asks no peer whether it is needed.
        """
        if self._backup_fault:
            raise ClusterFileError(self._backup_fault)
        env, config = self.env, self.current or self.provisional
        own, advice = self.provisional.node(env.name), config.warnings()
        if self.current:
            state = f"is a member of {config.name}, which has {len(config.nodes)} nodes"
        else:
            advice = self.provisional.security_warnings(env.name)
            peers = ", ".join(peer.name for peer in env.peers)
            state = f"has no data, and joins the cluster of {peers}"
            if (env.directory / identity.FILE_NAME).exists():
                state = f"was removed, and waits for `ringleader cluster add {env.name}`"
            elif env.is_initial:
                state += f", or creates {config.name} with {config.shards} shards"
                state += f" from {env.backup}" if self._backup_id else ""
        where = f"keeps its data in {env.directory}, and serves clients at {own.host}:{own.port}"
        return [*self._warnings(), *advice], f"{env.name} {state}; it {where}"

    def begin(self, logger: Logger) -> None:
        """Log the warnings about the variables, and write the TLS files of the secret."""
        env, name, directory = self.env, self.env.name, self.env.directory
        for warning in self._warnings():
            logger.warning("advice on the environment", advice=warning)
        if env.secrets:
            write_certificates(directory, name, env.secrets)

    async def wait_for_cluster(
        self, logger: Logger, stop: asyncio.Event
    ) -> Callable[[], ClusterConfig] | None:
        """Wait until the node is in a cluster, and return the function that builds its settings.

        Return None once `stop` is set.
        """
        env, directory = self.env, self.env.directory
        while not stop.is_set():
            if load := self._loader():
                return load
            await ClusterWait(
                env, self.provisional, settings.proposal(env, self._backup_id),
                partial(settings.bootstrapped, env), logger,
                restore=partial(self._restore, logger), backup_fault=self._backup_fault,
                refetch=self.refetch, is_new=self.is_new,
            ).run(stop)  # fmt: skip
            self.refetch &= stored_map(directory) is None  # a join refetches by itself
        return None

    def save(self, config: ClusterConfig) -> None:
        """Write the settings where the node and the commands in its container find them."""
        name, directory = self.env.name, self.env.directory
        own = self.provisional.node(name)
        (directory / joining.FILE_NAME).unlink(missing_ok=True)
        if config.is_local:
            standalone.override_address(directory, name, settings.changeable_address(own))
        else:
            config.check_identity(directory, name)  # this claims an empty directory
        with contextlib.suppress(OSError):  # a node must start on a full disk
            node_file.write(directory, config, own.binding)


@contextlib.contextmanager
def _naming_the_backup() -> Iterator[None]:
    """Turn the errors of reading or restoring a backup into errors about its variable."""
    try:
        yield
    except (RingleaderError, OSError) as error:
        if getattr(error, "errno", None) == errno.ENOSPC:
            raise  # a later start may succeed
        raise ClusterFileError(f"RINGLEADER_RESTORE: {error}") from error


def _with_shards(env: Environment, shards: int) -> Environment:
    """Return the variables with the number of shards of a backup, which is 0 if it has none."""
    if shards and env.settings.get("shards", shards) != shards:
        raise ClusterFileError(
            f"RINGLEADER_SHARDS: must be {shards}, as in the backup of RINGLEADER_RESTORE, or unset"
        )
    return replace(env, settings=env.settings | {"shards": shards}) if shards else env


class EnvironmentRunner(Runner):
    """Runs a node that answers nodes without data, and that keeps its place in the cluster map.

    A subclass names this class first among its bases, and then the runner of its service.

    Attributes:
        place: the datacenter, zone and weight that the node's variables set.
    """

    place: dict[str, Any]

    def create(self, on_step: Callable[[str], None]) -> Runtime:
        """Build the runtime, and have it tell nodes without data about its cluster."""
        runtime = super().create(on_step)
        record = discovery.read_bootstrap(runtime.directory)
        base = discovery.DiscoveryReply(runtime.name, runtime.config.name, bootstrap=record)
        runtime.admin_server.answer_discovery(base)
        return runtime

    async def while_serving(self, runtime: Runtime) -> None:
        """Do the work of the service's runner, and correct the node's place in the cluster map."""
        await asyncio.gather(super().while_serving(runtime), _keep_place(runtime, self.place))


async def _keep_place(runtime: Runtime, wanted: dict[str, Any]) -> None:
    """Put this node's datacenter, zone and weight into the cluster map, if they differ."""
    host = runtime.agent_host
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
