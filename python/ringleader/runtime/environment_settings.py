"""Builds the settings of a node from its environment and its data directory.

Until the node has a cluster map, its `BootstrapRecord` takes the place of a cluster file. From then
on, the node runs as `serve --dir` does, with the environment in the place of `node.toml`.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Final

from ringleader.errors import ClusterFileError
from ringleader.limits import VOTERS_MAX
from ringleader.runtime.config import node_file
from ringleader.runtime.config.cluster import BINDING, ClusterConfig, NodeConfig, rows
from ringleader.runtime.config.environment import (
    Environment,
    default_of,
    naming_variables,
    variable_of,
)
from ringleader.runtime.config.names import is_loopback
from ringleader.runtime.config.parse import read_toml
from ringleader.runtime.datadir import identity
from ringleader.runtime.membership.discovery import BootstrapRecord
from ringleader.runtime.membership.map.effective import ADDRESS, PLACE
from ringleader.runtime.peers.secret_files import tls_in

#: The keys on which the initial nodes must agree.
_CLUSTER: Final = tuple(it.key for it in rows("") if it.not_local and it.variable is not None)
_REPLICAS: Final = 3
#: The timeouts that "auto" derives from the initial nodes, and that then stay as they are.
_TIMEOUTS: Final = tuple(row.name for row in rows("timing") if row.is_auto)
#: The fields of a node's address that may change at a restart: all but those that peers dial.
_CHANGEABLE: Final = tuple(key for key in ADDRESS if key not in ("host", "peer_port"))


def proposal(env: Environment, backup: str = "") -> BootstrapRecord:
    """Return the cluster that this node would create. It knows only the addresses of its peers."""
    defaults = {key: default_of(key) for key in _CLUSTER}
    defaults |= {"leaders": [], "replicas": min(_REPLICAS, len(env.peers))} | env.defaults
    own = {key: value for key, value in _own(env).items() if key not in _binding(env)}
    return BootstrapRecord(
        {key: env.settings.get(key, default) for key, default in defaults.items()},
        [
            own if name == env.name else {"name": name, "host": host, "peer_port": port}
            for name, host, port in sorted(env.peers)
        ],
        backup,
    )


def provisional(env: Environment, *, may_bootstrap: bool) -> ClusterConfig:
    """Validate all variables, and return the settings of a node that knows no cluster yet.

    The other nodes in the result are placeholders.

    Args:
        may_bootstrap: whether the peers must be enough for the replicas.

    Raises:
        ClusterFileError: a variable is invalid. The message names it.
    """
    cluster = proposal(env).cluster
    if isinstance(by_dc := cluster["replicas"], dict):
        if not all(type(count) is int and count > 0 for count in by_dc.values()):
            raise ClusterFileError("RINGLEADER_REPLICAS: write a number, or such as eu=2,us=1")
        cluster["replicas"] = sum(by_dc.values())
    names = [peer.name for peer in env.peers if peer.name != env.name]
    if not may_bootstrap:
        counts = cluster["replicas"], env.settings.get("locks", {}).get("replicas", 1)
        names = [f"placeholder.{at}" for at in range(int(min(max(counts), VOTERS_MAX - 1)))]
    others = [
        {"name": name, "host": f"{at}.invalid", "peer_port": 1} for at, name in enumerate(names)
    ]
    nodes = [_own(env), *others]
    config = env.parse(_local(env) | cluster | {"nodes": nodes}, is_local=True)
    # `is_local` skips the checks of the datacenters, which are unknown, but also that of the ports.
    alone = {"name": "alone", "shards": 1, "replicas": 1, "nodes": [_own(env) | {"weight": 1}]}
    env.parse(alone | {"locks": {}} if config.locks else alone)
    _check_protection(env, config)
    return _finished(env, config)


def bootstrapped(env: Environment, record: BootstrapRecord) -> ClusterConfig:
    """Return the settings of an initial node that has no cluster map yet.

    Raises:
        ClusterFileError: the description does not fit the variables, or cannot be met.
    """
    own = {key: value for key, value in _own(env).items() if key in _CHANGEABLE} | _binding(env)
    nodes = [node | own if node.get("name") == env.name else node for node in record.nodes]
    return _finished(env, env.parse(_local(env) | record.cluster | {"nodes": nodes}))


def mapped(env: Environment) -> ClusterConfig:
    """Return the settings of a node that has a cluster map, without that map applied.

    Raises:
        ClusterFileError: a variable is invalid, or `node.toml` cannot be read.
        IdentityError, OSError: the directory is damaged.
    """
    path, given = env.directory / node_file.FILE_NAME, _local(env) | _binding(env)
    stored, timing = read_toml(path).get("timing", {}), given.get("timing", {})
    given["timing"] = {key: stored[key] for key in _TIMEOUTS if key in stored}
    given["timing"] |= {key: value for key, value in timing.items() if value != "auto"}
    if "locks" in given:
        given["locks"] = {key: it for key, it in given["locks"].items() if key != "replicas"}
    with naming_variables(str(path), env.name):
        return _finished(env, node_file.parse(given, path, identity.read(env.directory)))


def check_unchanged(env: Environment, current: ClusterConfig) -> None:
    """Refuse variables that contradict a node's data, and that a restart cannot change.

    Raises:
        ClusterFileError: the message names the variable and the remedy.
    """
    name = current.name.removeprefix(f"{env.service}/")
    for key, value in (("name", name), ("consensus", current.consensus)):
        if env.settings.get(key, value) != value:
            raise ClusterFileError(
                f"{variable_of(key)}: is {env.settings[key]!r}, but the data in {env.directory} "
                f"has {value!r}, which never changes: set the variable back"
            )
    own = current.node(env.name)
    if (own.host, own.peer_port) == (env.node["host"], env.node["peer_port"]):
        return
    wanted = {name: (host, port) for name, host, port in env.peers}
    wanted[env.name] = env.node["host"], env.node["peer_port"]
    move = ["ringleader", "readdress", "--dir", str(env.directory)]
    for node in current.nodes:
        if (new := wanted.get(node.name)) and new != (node.host, node.peer_port):
            move += [node.name, f"host={new[0]}", f"peer-port={new[1]}"]
    key = "nodes.host" if own.host != env.node["host"] else "nodes.peer_port"
    raise ClusterFileError(
        f"{'RINGLEADER_PEERS' if env.is_initial else variable_of(key)}: puts {env.name} at "
        f"{env.node['host']} port {env.node['peer_port']}, but its data has {own.host} port "
        f"{own.peer_port}. Set the variable back. If the node has moved, run `{shlex.join(move)}` "
        "with the directory of each node. If this is a copy, see `ringleader fork --help`"
    )


def ignored_variables(env: Environment, current: ClusterConfig) -> Iterator[str]:
    """Yield a warning for each variable that only describes a new cluster, and differs from it."""
    replicas = current.replicas if isinstance(current.replicas, int) else dict(current.replicas)
    for key, value, command in (
        ("shards", current.shards, "split --shards"),
        ("replicas", replicas, "set replicas"),
        ("leaders", list(current.leaders), "set leaders"),
    ):
        if env.settings.get(key, value) != value:
            yield (
                f"{variable_of(key)}: only a new cluster uses it, and this one has {value}: to "
                f"change that, use `ringleader cluster {command}`"
            )
    if current.cell and not env.has_locks:
        yield "RINGLEADER_LOCKS: the cluster has a lock service, which cannot be removed"


def changeable_address(own: NodeConfig) -> dict[str, Any]:
    """Return the fields of a node's address that follow its variables at each start."""
    return {key: getattr(own, key) for key in _CHANGEABLE}


def place(env: Environment) -> dict[str, Any]:
    """Return the node's datacenter, zone and weight, as far as its variables set them."""
    return {key: env.node[key] for key in PLACE if key in env.node}


def _own(env: Environment) -> dict[str, Any]:
    """Return the node's `[[nodes]]` table, with the default ports."""
    return {key: default_of(f"nodes.{key}") for key in ("port", "http_port")} | env.node


def _binding(env: Environment) -> dict[str, Any]:
    """Return the keys that are the node's own, such as `bind`, and are not in the cluster map."""
    return {key: value for key, value in env.node.items() if key in BINDING}


def _local(env: Environment) -> dict[str, Any]:
    """Return the settings that each node has for itself."""
    given = {key: it for key, it in env.settings.items() if key not in _CLUSTER}
    locks = given.pop("locks", {})
    return given | {"locks": locks} if env.has_locks else given


def _check_protection(env: Environment, config: ClusterConfig) -> None:
    """Refuse a node whose peer port would be open without authentication."""
    if env.secrets and "tls" in env.settings:
        raise ClusterFileError(
            "RINGLEADER_SECRET: cannot be combined with RINGLEADER_TLS_*, because a node has one "
            "certificate: to use your own, unset the secret, and set RINGLEADER_TLS_PEERS=true"
        )
    is_private = is_loopback(env.node["bind"])
    is_alone = env.is_initial and len(env.peers) == 1
    if not (env.secrets or config.tls.peers or (is_private and (is_alone or not config.password))):
        why = "have a password" if is_private else "listen beyond 127.0.0.1"
        raise ClusterFileError(
            f"RINGLEADER_SECRET: is not set, but nodes that {why} need it to authenticate each "
            "other: make one with `ringleader secret`, and give it to all nodes"
        )


def _finished(env: Environment, config: ClusterConfig) -> ClusterConfig:
    """Mark settings as those of the environment, and add the TLS files of the secret."""
    tls = tls_in(env.directory) if env.secrets else config.tls
    return replace(config, tls=tls, is_from_environment=True)
