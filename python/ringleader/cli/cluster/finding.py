"""The cluster that a tool's --dir or --config names."""

from __future__ import annotations

from pathlib import Path

from ringleader.node.cluster import identity, local
from ringleader.node.cluster.config import ClusterConfig
from ringleader.node.cluster.parse import load_config
from ringleader.node.elastic import home
from ringleader.node.elastic.effective import effective


def cluster_of(directory: str | None, file: str | None, *, secrets: bool = False) -> ClusterConfig:
    """From a cluster file, a node's directory, or that of `ringleader up`.  A directory also has
    the nodes that joined later."""
    if directory is None:
        return load_config(file or "", secrets=secrets)
    folder = Path(directory)
    if (folder / identity.FILE_NAME).exists() and not (folder / local.FILE_NAME).exists():
        return home.load(folder, secrets=secrets)[0]
    config = local.found(folder)
    return as_it_is(load_config(config.path) if secrets else config)


def as_it_is(config: ClusterConfig) -> ClusterConfig:
    """A local cluster after all changes.  Its file says only how it began."""
    map = home.newest_map(config)
    return effective(config, map) if map else config
