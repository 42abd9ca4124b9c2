"""`node.toml`: the settings of a node that runs without a cluster file.

It has the keys of a cluster file but for those that the cluster map holds, and `bind`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.config.parse import parse_config, settings_lines
from ringleader.runtime.config.tables import ConfigErrors, toml
from ringleader.storage import durable

FILE_NAME: Final = "node.toml"

_HEAD = (
    "# This node's settings for `ringleader serve --dir`.  The keys are a cluster file's.",
    "# `serve --config` writes this file anew.  [timing] must be the same on all nodes.",
)
_NOT_HERE = {
    "name": "it never changes",
    "consensus": "it never changes",
    "data_dir": "use --dir",
    "shards": "use `ringleader cluster split`",
    "replicas": "use `ringleader cluster set replicas`",
    "leaders": "use `ringleader cluster set leaders`",
    "nodes": "use `ringleader cluster set NODE`",
}


def text(config: ClusterConfig, bind: str = "") -> str:
    """The file for these settings.  Timings are numbers: "auto" would change with the nodes."""
    locks = config.locks and replace(config.locks, replicas=0)
    lines = settings_lines(replace(config, auto=frozenset(), locks=locks))
    return "\n".join([*_HEAD, *([f"bind = {toml(bind)}"] if bind else []), *lines]) + "\n"


def write(directory: Path, config: ClusterConfig, bind: str) -> None:
    """Write the file, unless it has this content.  Raises OSError."""
    path, content = directory / FILE_NAME, text(config, bind).encode()
    if not path.exists() or path.read_bytes() != content:
        durable.replace(path, content)


def with_password_files(config: ClusterConfig, clients: str, locks: str) -> ClusterConfig:
    """With other paths for the password files that it has."""
    if config.locks and config.locks.super_file:
        config = replace(config, locks=replace(config.locks, super_file=locks))
    return replace(config, password_file=config.password_file and clients)


def copy(directory: Path, config: ClusterConfig, name: str) -> None:
    """Write the file from a cluster file, whose password files stay in use.  Raises OSError."""
    folder = Path(config.path).absolute().parent
    files = (
        folder / config.password_file,
        folder / (config.locks.super_file if config.locks else ""),
    )
    write(directory, with_password_files(config, *map(str, files)), config.node(name).bind)


def parse(
    given: Mapping[str, Any], path: Path, identity: Mapping[str, Any], *, secrets: bool = True
) -> ClusterConfig:
    """The settings of the node with these fields of `identity.json`.  Its nodes and shards stand
    in for those of the map.

    Raises:
        ClusterFileError: as `parse.load_config`.
    """
    errors = ConfigErrors(str(path))
    for key, advice in _NOT_HERE.items():
        if key in given:
            errors.add(key, f"not allowed here: {advice}")
    if isinstance(given.get("locks"), Mapping) and "replicas" in given["locks"]:
        errors.add("locks.replicas", "not allowed here: use `ringleader cluster set lock-replicas`")
    errors.raise_if_any()
    node = {"name": identity["node"], "host": "localhost"}
    whole = {**given, "name": identity["cluster"], "consensus": identity["consensus"]}
    whole |= {"shards": 1, "replicas": 1, "nodes": [node]}
    if "bind" in whole:
        node["bind"] = whole.pop("bind")
    config = parse_config(whole, path=str(path), secrets=secrets, is_local=True)
    for key in sorted(config.auto):
        errors.add(f"timing.{key}", "must be a number here, the same as on the other nodes")
    errors.raise_if_any()
    return config
