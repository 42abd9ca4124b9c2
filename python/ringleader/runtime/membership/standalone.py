"""A node's directory that needs no cluster file: how a newcomer gets one, and how it is read."""

from __future__ import annotations

import contextlib
import tomllib
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import msgspec

from ringleader.errors import IdentityError, RingleaderError
from ringleader.runtime.config import node_file
from ringleader.runtime.config.cluster import ClusterConfig, Tls
from ringleader.runtime.config.parse import read_toml
from ringleader.runtime.datadir import addresses, identity
from ringleader.runtime.membership import joining
from ringleader.runtime.membership.map import map_file
from ringleader.runtime.membership.map.cluster_map import ClusterMap
from ringleader.runtime.membership.map.effective import config_at_start, stored_map
from ringleader.runtime.membership.map.interfaces import AgentState
from ringleader.runtime.membership.map.relocation import overridden
from ringleader.runtime.peers.seal import label
from ringleader.storage import durable

_PASSWORD_FILES: Final = ("password", "super_password")


class _Settings(msgspec.Struct):
    identity: dict[str, Any]
    toml: str
    #: The content of `_PASSWORD_FILES`; empty: there is none.
    passwords: tuple[bytes, bytes]


def settings(config: ClusterConfig, directory: Path) -> bytes:
    """What a newcomer takes over from this node.  It has the passwords: send it encrypted."""

    def lines(*passwords: str) -> bytes:
        return "".join(f"{each}\n" for each in passwords if each).encode(errors="surrogateescape")

    passwords = (
        lines(config.password, config.second_password),
        lines(config.super_password, config.second_super_password),
    )
    source = config.password_file or config.password_env
    config = replace(config, password_file=source, password_env="", tls=Tls())
    text = node_file.text(node_file.with_password_files(config, *_PASSWORD_FILES))
    return msgspec.msgpack.encode(_Settings(identity.shared_fields(directory), text, passwords))


def has_joined(directory: Path, key: bytes) -> bool:
    """True if the directory has joined with this secret, False if it can.

    Raises:
        IdentityError: it is in use for something else.
    """
    found = identity.contents(directory) if directory.exists() else []
    if identity.FILE_NAME in found:
        fields = identity.read(directory)
        if fields.get(identity.JOINED) == label(key).hex():
            return True
        raise IdentityError(
            f"{directory}: it belongs to {fields.get('node')} of {fields.get('cluster')}: start "
            "that node with `ringleader serve`, or choose an empty directory"
        )
    if found and not any(name.startswith(joining.FILE_NAME) for name in found):
        raise IdentityError(
            f"{directory}: it has {', '.join(found[:4])}: choose an empty directory"
        )
    return False


def write_directory(
    directory: Path, name: str, key: bytes, map: ClusterMap, given: bytes, tls: Tls, bind: str
) -> None:
    """Write a newcomer's directory from a peer's `settings`.  The identity comes last: until
    then, a join begins again.  Raises OSError."""
    found = joining.decoded(given, _Settings)
    fields = found.identity | {"node": name, identity.DISK: map.nodes[name].disk}
    for file, content in zip(_PASSWORD_FILES, found.passwords, strict=True):
        if content:
            durable.replace(directory / file, content)
    config = node_file.parse(tomllib.loads(found.toml), directory / node_file.FILE_NAME, fields)
    node_file.write(directory, replace(config, tls=tls), bind)
    map_file.write(directory, AgentState(map))
    identity.write_joined(
        directory, fields | {identity.MAPPED: True, identity.JOINED: label(key).hex()}
    )
    (directory / joining.FILE_NAME).unlink()


def load(directory: Path, *, secrets: bool = True) -> tuple[ClusterConfig, str]:
    """The cluster as this directory knows it, and its node's name.

    Raises:
        IdentityError: it is no node's directory, has no map, or its node was removed.
        ClusterFileError: as `parse.load_config`.
    """
    if not (directory / identity.FILE_NAME).exists():
        if (directory / joining.FILE_NAME).exists():
            raise IdentityError(f"{directory}: its join is unfinished: repeat `ringleader join`")
        raise IdentityError(
            f"{directory}: no node's directory: mount its disk, or give --config and --node.  If "
            "the disk is lost for good, run `ringleader cluster replace` on another node"
        )
    fields = identity.read(directory)
    if stored_map(directory) is None:
        raise IdentityError(f"{directory}: it has no cluster map yet: give --config and --node")
    path = directory / node_file.FILE_NAME
    config = node_file.parse(read_toml(path), path, fields, secrets=secrets)
    return config_at_start(config, fields["node"], directory), fields["node"]


def newest_map(config: ClusterConfig) -> ClusterMap | None:
    """Of the nodes in this cluster file's `data_dir`."""
    maps: list[ClusterMap] = []
    for file in Path(config.data_dir).glob(f"*/{identity.FILE_NAME}"):
        with contextlib.suppress(OSError, RingleaderError):  # that node says it when it starts
            if found := stored_map(file.parent):
                maps.append(overridden(found, addresses.read(file.parent).overrides))
    return max(maps, key=lambda each: each.epoch, default=None)


def local_node_names(config: ClusterConfig) -> list[str]:
    """The nodes that belong in this cluster file's `data_dir`, by the newest map there."""
    names = [node.name for node in config.nodes]
    nodes = found.nodes if (found := newest_map(config)) else names
    return [name for name in nodes if name in names or config.directory(name).exists()]
