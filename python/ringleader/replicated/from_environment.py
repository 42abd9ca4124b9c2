"""Builds a member that its environment configures, for `ringleader serve --class`.

The member creates or joins its cluster by the same rules as a node of the store, which
`runtime.cluster_wait` describes.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeVar

from ringleader.errors import MisuseError
from ringleader.limits import MEMBER_ELECTION_MS
from ringleader.replicated import backups
from ringleader.replicated.embedded import EmbeddedNode, MemberRunner
from ringleader.replicated.member import Member
from ringleader.replicated.settings import (
    SERVICE,
    Settings,
    check_refetch_label,
    client_port_tls,
)
from ringleader.runtime import environment_settings
from ringleader.runtime.base.loop import new_loop
from ringleader.runtime.config.cluster import SETTINGS, ClusterConfig, Tls
from ringleader.runtime.config.environment import Environment, variable_of
from ringleader.runtime.datadir import identity
from ringleader.runtime.environment_node import BaseEnvironmentNode, EnvironmentRunner
from ringleader.runtime.membership.discovery import BootstrapRecord
from ringleader.runtime.monitor.logs import Logger
from ringleader.services.objects.schema import Schema

T = TypeVar("T")

#: The settings that only the store has, and the reason that a member gives for ignoring each.
_OF_THE_STORE: Final = {row.name: row.store_only for row in SETTINGS.values() if row.store_only}
_OF_THE_STORE["locks"] = "a member has no lock service"


def member_of(
    cls: type[T],
    env: Environment,
    *,
    client_ca: str | None = None,
    refetch: str | None = None,
) -> tuple[Member[T], BaseEnvironmentNode]:
    """Return a member that is not started, and its validated variables. Nothing is written yet.

    The keyword arguments are those of `replicate`. The member's `start` returns once it is in a
    cluster. For a member that was removed, that is after an operator has invited it again.

    Raises:
        SchemaError: the class cannot be replicated safely.
        ClusterFileError, SettingError: a variable or an argument is invalid.
        IdentityError, OSError: the directory is damaged, or is not this member's.
    """
    schema, directory = Schema(cls), env.directory
    check_refetch_label(refetch)
    fields = identity.read(directory) if (directory / identity.FILE_NAME).exists() else {}
    is_due = refetch is not None and refetch not in fields.get(identity.REFETCH_LABELS, [])
    node = _Variables(_for_objects(env), schema, refetch=is_due)
    config = node.provisional
    with_own_tls = replace(config, tls=Tls()) if env.secrets else config
    settings = Settings(
        name=env.name,
        directory=directory,
        config=config,
        secrets=env.secrets,
        client_tls=client_port_tls(with_own_tls, env.name, env.secrets, client_ca),
        join=True,  # so the member never waits for initial members when it stops
        refetch=refetch or "",
    )
    return Member(schema, settings, partial(_Node, node)), node


def _for_objects(env: Environment) -> Environment:
    """Return the variables with the defaults of a member, and without those of the store."""
    ignored = [
        f"{variable_of(key)}: a member of a class ignores it, because {why}"
        for key, why in _OF_THE_STORE.items()
        if key in env.settings or key in env.node
    ]
    settings = {key: it for key, it in env.settings.items() if key not in _OF_THE_STORE}
    timing = settings.get("timing", {})
    if timing.get("election_ms", "auto") == "auto" and not settings.keys() & {"round_trips", "wan"}:
        settings["timing"] = timing | {"election_ms": MEMBER_ELECTION_MS}
    return replace(
        env,
        service=SERVICE,
        defaults={"shards": 1},
        settings=settings,
        node={key: it for key, it in env.node.items() if key not in _OF_THE_STORE},
        has_locks=False,
        warnings=(*env.warnings, *ignored),
    )


class _Variables(BaseEnvironmentNode):
    """A member's validated variables, with the backup of objects that they may name."""

    def __init__(self, env: Environment, schema: Schema, *, refetch: bool) -> None:
        self._schema = schema
        super().__init__(env, refetch=refetch)

    def open_backup(self, path: Path) -> tuple[bytes, int]:
        """Return the id of the backup of objects in this file, and its number of shards."""
        backup = backups.ObjectBackup(path, self._schema)
        return backup.id, backup.manifest.shards

    def restore(self, config: ClusterConfig, record: BootstrapRecord) -> None:
        """Fill the empty directory from the backup."""
        env = self.env
        backups.restore(Path(env.backup), self._schema, config, env.name, env.directory)


class _Node(EmbeddedNode):
    """A member's node that first waits until it is in a cluster.

    Args:
        node: the validated variables. The other arguments are those of `EmbeddedNode`.
    """

    def __init__(self, node: BaseEnvironmentNode, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._variables = node

    def _prepare(self, logger: Logger) -> MemberRunner:
        """Create or join a cluster if that is due, and return the runner for the directory."""
        node, name, directory = self._variables, self.name, self.directory
        node.begin(logger)
        with asyncio.Runner(loop_factory=new_loop) as loop:
            self.loop = loop.get_loop()
            load = (
                None
                if self._stopping.is_set()
                else loop.run(node.wait_for_cluster(logger, self._stop))
            )
        if load is None:
            raise MisuseError(f"the member {name} was stopped before it was in a cluster")
        self._stop = asyncio.Event()  # an event belongs to one loop
        config = replace(load(), is_embedded=True)
        node.save(config)
        runner = _Runner(config, name, directory, logger, self._make_services, refetch=node.refetch)
        runner.label, runner.on_serving = self.settings.refetch, self._on_serving
        runner.replicas, runner.place = 0, environment_settings.place(node.env)
        return runner


class _Runner(EnvironmentRunner, MemberRunner):
    """Runs a member that its environment configures."""
