"""Fetches a backup from a running cluster.  `node.backup.source` is the other side."""

from __future__ import annotations

import asyncio
import time
from typing import Any

from ringleader.cli.cluster.resp import Connection, RespError, in_words, tls
from ringleader.errors import SettingError, StorageError
from ringleader.limits import CELL_GROUP
from ringleader.node.backup.file import Report, Writer, name_of
from ringleader.node.cluster.config import ClusterConfig
from ringleader.node.cluster.layout import ShardLayout

_PAUSE_S = 0.2


class Unavailable(Exception):
    """No replica of a group could serve it.  A later backup may succeed."""


class Download:
    """One backup.  It reads from the nodes in `prefer` where it can, and gives up `patience_s`
    after a group's first failure."""

    def __init__(
        self,
        config: ClusterConfig,
        writer: Writer,
        *,
        with_locks: bool,
        prefer: tuple[str, ...],
        patience_s: float,
    ) -> None:
        self._config = config
        self._writer = writer
        self._with_locks = with_locks
        self._patience_s = patience_s
        self._tls = tls(config.tls.ca if config.tls.clients else None)
        #: Nodes are tried by this, the lowest first.  Each failure raises it.
        self._ranks = {config.node(name).name: -1 for name in prefer}
        self._restored: bytes | None = None

    async def run(self, report: Report) -> None:
        """Write all groups.

        Raises:
            Unavailable: see there.
            SettingError: a node refuses, or belongs to another cluster.
            StorageError: the file cannot be written.
        """
        specs, cell = list(self._config.layout.shards), self._config.cell
        specs += [cell] if cell and self._with_locks else []
        for done, spec in enumerate(specs):
            report("copying", done, len(specs))
            await self._from_any(spec)

    async def _from_any(self, spec: ShardLayout) -> None:
        troubles: dict[str, str] = {}
        names = spec.replicas[::-1]  # the likely leader comes last: it has the most to do
        until_s = None
        while until_s is None or time.monotonic() < until_s:
            for name in sorted(names, key=lambda it: self._ranks.get(it, 0)):
                try:
                    return await self._from(name, spec.number)
                except StorageError:
                    raise
                except RespError as error:
                    troubles[name] = _passing(name, str(error))
                except TimeoutError:
                    troubles[name] = "no answer"
                except OSError as error:
                    troubles[name] = in_words(error)
                self._ranks[name] = self._ranks.get(name, 0) + 2
            until_s = until_s or time.monotonic() + self._patience_s
            await asyncio.sleep(_PAUSE_S)
        said = "; ".join(f"{name}: {why}" for name, why in sorted(troubles.items()))
        raise Unavailable(f"no backup was made: no replica serves {name_of(spec.number)} ({said})")

    async def _from(self, name: str, group: int) -> None:
        config, node = self._config, self._config.node(name)
        seconds = config.limits.patience_ms / 1000 + 5  # the node's own refusal comes first
        opening = Connection.open(node.host, node.port, password=config.password, tls=self._tls)
        connection = await asyncio.wait_for(opening, seconds)

        async def call(*args: bytes) -> Any:
            return await asyncio.wait_for(connection.call(b"CLUSTER", b"BACKUP", *args), seconds)

        try:
            password = config.super_password.encode() if group == CELL_GROUP else b""
            index, count = self._checked(name, await call(b"%d" % group, password))
            self._writer.begin()
            while piece := await call(b"NEXT"):
                self._writer.add(piece)
            self._writer.end(group, name, index, count)
        finally:
            connection.close()

    def _checked(self, name: str, reply: Any) -> tuple[int, int]:
        config = self._config
        match reply:
            case [bytes(cluster), bytes(restored), int(has_cell), int(index), int(count), *_]:
                if self._restored is None:
                    self._restored = restored
                if has_cell and self._with_locks and not config.cell:
                    raise SettingError(f"{config.path}: has no [locks], but the cluster has")
                if (cluster, restored) == (config.identity().cluster_id, self._restored):
                    return index, count
        raise SettingError(f"{name} belongs to another cluster than {config.path} describes")


def _passing(name: str, error: str) -> str:
    """The words for an error that another replica may not have.  Any other is raised."""
    kind, _, words = error.partition(" ")
    if kind in ("NOAUTH", "WRONGPASS", "DENIED", "NOPERM"):
        advice = ": set it on all nodes and here, or use --no-locks" if kind == "NOPERM" else ""
        raise SettingError(f"{name} refuses: {words}{advice}")
    return "its release has no backups" if words.startswith("unknown subcommand") else words
