"""Reads and writes the cluster file: one TOML file that all nodes of a cluster share.

    name = "orders"                     # the cluster's name
    consensus = "raft"                  # or "paxos"
    shards = 24
    replicas = { eu = 2, us = 2, ap = 1 }    # or a number: spread evenly over the datacenters
    leaders = ["eu", "us"]              # preferred datacenters for leaders, best first
    data_dir = "data"                   # a node's data is in data_dir/NAME
    password_file = "password"          # or password_env = "NAME"
    protected_mode = true               # without a password, serve only clients on this machine

    [timing]                            # each "auto" (the default) or milliseconds
    [round_trips]                       # expected ms between datacenters: eu.us = 80
    [wan]                               # the same, simulated by the transport
    [tls]                               # cert, key, ca; clients, peers
    [limits]                            # see `Limits`
    [locks]                             # the lock service; see `Locks`
    [log]                               # level, format

    [[nodes]]
    name = "eu-1"
    dc = "eu"
    zone = "eu-a"
    host = "10.0.1.1"
    port = 6379

The whole file is checked before anything starts: unknown keys, types, ranges, contradictions and
missing files. Paths are relative to the file.
"""

from __future__ import annotations

import os
import re
import tomllib
from collections.abc import Collection, Iterable, Mapping
from dataclasses import fields
from itertools import combinations
from pathlib import Path
from types import MappingProxyType
from typing import Any

from ringleader import limits
from ringleader._internal.text import decoded
from ringleader.errors import ClusterFileError, RingleaderError, nearest
from ringleader.runtime.config.cluster import (
    BIND_PORTS,
    LOCKS_PORT,
    ClusterConfig,
    Limits,
    Locks,
    NodeConfig,
    Tls,
)
from ringleader.runtime.config.layout import Layout
from ringleader.runtime.config.names import (
    DC,
    DC_RULE,
    HOST,
    NAME,
    NAME_RULE,
    WEIGHT_MAX,
    is_host,
    is_reachable_host,
)
from ringleader.runtime.config.password import plain_text
from ringleader.runtime.config.slots import SLOTS
from ringleader.runtime.config.tables import ConfigErrors, TomlTable, kind_of, listed, toml
from ringleader.runtime.config.timing import (
    FAR_ELECTION_MS,
    TICK_MS,
    advisable_election_ms,
    auto_heartbeat_ms,
    expected_quorum_ms,
    in_ticks,
    lease_ms,
    spread_quorum_ms,
    with_lease_ms,
)
from ringleader.runtime.datadir.identity import qualified_name

CONSENSUS = ("raft", "paxos")
LOG_LEVELS = ("debug", "info", "warning", "error")
LOG_FORMATS = ("auto", "json", "console")
AUTO = "auto"

#: Default ports: `port` plus these.
PEER_PORT_OFFSET = 10_000
HTTP_PORT_OFFSET = 20_000

_ENV = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")

#: Commands that wait for a leader are retried at each tick, so their timeout needs several ticks.
_TIMEOUT_TICKS_MIN = 5
#: Lowest and highest value of each limit.
_LIMIT_RANGES: dict[str, tuple[int, int]] = {
    "clients_max": (1, 10**6),
    "clients_bytes_max": (2**20, 2**50),
    "client_output_bytes_max": (2**16, 2**40),
    "client_idle_s_max": (0, 10**9),
    "client_pending_max": (1, 10**7),
    "command_bytes_max": (2**10, limits.COMMAND_BYTES_MAX),
    "command_args_max": (16, limits.COMMAND_ARGS_MAX),
    "value_bytes_max": (1, limits.STORE_VALUE_BYTES_MAX),
    "patience_ms": (100, 10**6),
    "uncommitted_bytes_max": (2**20, 2**40),
    "peer_queue_bytes_max": (2**20, 2**40),
    "memory_bytes_max": (0, 2**50),
}
_LOCKS_RANGES: dict[str, tuple[int, int]] = {
    "replicas": (1, limits.VOTERS_MAX),
    "cache_ms": (500, 60_000),
    "timeout_ms_min": (500, 10**9),
    "timeout_ms_max": (500, 10**9),
    "znodes_max": (1, 10**7),
    "bytes_max": (2**10, 2**31),
    "sessions_max": (1, 10**6),
    "ephemerals_max": (1, 10**7),
    "watches_max": (1, 10**7),
    "clients_max": (1, 10**6),
}


def load_config(path: str | os.PathLike[str], *, secrets: bool = True) -> ClusterConfig:
    """Read and check a cluster file.

    Args:
        secrets: also read the password and check the TLS files, which only nodes need.

    Raises:
        ClusterFileError: the file is missing, is not TOML, or describes no usable cluster. The
            message lists all errors.
    """
    return parse_config(read_toml(path), path=os.fspath(path), secrets=secrets)


def read_toml(path: str | os.PathLike[str]) -> dict[str, Any]:
    """Read and decode a TOML file of bounded size. Raises ClusterFileError if that fails."""
    where = os.fspath(path)
    try:
        with open(where, "rb") as file:
            content = file.read(limits.CLUSTER_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise ClusterFileError(f"{where}: {error.strerror}") from error
    if len(content) > limits.CLUSTER_FILE_BYTES_MAX:
        raise ClusterFileError(
            f"{where}: not a cluster file: larger than {limits.CLUSTER_FILE_BYTES_MAX} bytes"
        )
    try:
        return tomllib.loads(decoded(content))
    except UnicodeDecodeError as error:
        raise ClusterFileError(
            f"{where}: invalid {error.encoding.upper()} at byte {error.start}"
        ) from None
    except tomllib.TOMLDecodeError as error:
        raise ClusterFileError(f"{where}: invalid TOML: {error}") from None
    except RecursionError:
        raise ClusterFileError(f"{where}: not a cluster file: nested too deeply") from None


def parse_config(
    given: Mapping[str, Any],
    *,
    path: str = "cluster.toml",
    secrets: bool = True,
    is_local: bool = False,
    service: str = "",
) -> ClusterConfig:
    """Validate the decoded TOML of a cluster file, and return the cluster's settings.

    Args:
        path: the file's path. Messages name it, and other paths are relative to it.
        secrets: whether to read the passwords and check the TLS files too.
        is_local: whether the content comes from a `node.toml`, so that datacenters are not checked.
        service: the service that owns the shards. Unless that is the store, each node must have a
            `peer_port`, and its other ports are optional.

    Raises:
        ClusterFileError: the content describes no usable cluster. The message lists all errors.
    """
    errors = ConfigErrors(path)
    made = _parsed(given, errors, path, secrets, is_local, service)
    errors.raise_if_any()
    assert made is not None
    return made


def to_toml(config: ClusterConfig) -> str:
    """Return the text of a cluster file with these settings. Passwords are never written."""
    lines = [
        f"name = {toml(config.name)}",
        f"consensus = {toml(config.consensus)}",
        f"shards = {config.shards}",
        f"replicas = {toml(config.replicas)}",
        f"leaders = {toml(list(config.leaders))}",
        f"data_dir = {toml(config.data_dir)}",
    ]
    lines += settings_lines(config)
    for node in config.nodes:
        lines += ["", "[[nodes]]"]
        lines += [
            f"{each.name} = {toml(getattr(node, each.name))}"
            for each in fields(node)
            if getattr(node, each.name) != each.default
        ]
    return "\n".join(lines) + "\n"


def settings_lines(config: ClusterConfig) -> list[str]:
    """Return the TOML lines for all settings that do not concern nodes and shards."""
    lines = []
    for key in ("password_file", "password_env"):
        if value := getattr(config, key):
            lines.append(f"{key} = {toml(value)}")
    if not config.protected_mode:
        lines.append("protected_mode = false")
    lines += ["", "[timing]"]
    for key in ("tick_ms", "heartbeat_ms", "election_ms"):
        lines.append(f"{key} = {toml(AUTO if key in config.auto else getattr(config, key))}")
    lines += [f"{key} = {getattr(config, key)}" for key in ("readonly_bound_ms", "settle_ms")]
    for title, pairs in (("round_trips", config.round_trips), ("wan", config.wan)):
        if pairs:
            lines += ["", f"[{title}]"]
            lines += [
                f"{'.'.join(sorted(pair))} = {toml(pairs[pair])}"
                for pair in sorted(pairs, key=sorted)
            ]
    if explicit := config.explicit_limits:
        lines += ["", "[limits]", *(f"{key} = {toml(value)}" for key, value in explicit.items())]
    for title, table in (("tls", config.tls), ("locks", config.locks)):
        if table is not None and table != Tls():
            lines += ["", f"[{title}]"]
            lines += [
                f"{each.name} = {toml(getattr(table, each.name))}"
                for each in fields(table)
                if getattr(table, each.name) != each.default
            ]
    lines += ["", "[log]", f"level = {toml(config.log_level)}"]
    lines.append(f"format = {toml(config.log_format)}")
    return lines


# --- reading ------------------------------------------------------------------------------------


def _parsed(
    given: Mapping[str, Any],
    errors: ConfigErrors,
    path: str,
    secrets: bool,
    is_local: bool,
    service: str,
) -> ClusterConfig | None:
    """Validate a cluster file's decoded TOML into settings, and add each problem to `errors`.

    Return None if the shards cannot be placed on the nodes.
    """
    folder = Path(path).absolute().parent
    top = TomlTable(given, "", errors)
    name = top.text(
        "name", "", needed='name the cluster, such as name = "orders"', pattern=NAME, of=NAME_RULE
    )
    consensus = top.text("consensus", "raft", among=CONSENSUS)
    shards = top.number(
        "shards", 1, 1, min(limits.SHARDS_MAX, SLOTS),
        needed="set it, for example to 12; shards can be split later, but not merged",
    )  # fmt: skip
    tables = top.take("nodes", needed="add a [[nodes]] table for each node")
    nodes = _nodes(tables, errors, is_store=not service)
    if not is_local:  # the node of a `node.toml` has placeholders for its advertised ports
        _check_distinct(nodes, errors, has_locks="locks" in given)
    dcs = [] if is_local else list(dict.fromkeys(node.dc for node in nodes))
    replicas = _replicas(top, dcs)
    leaders = _leaders(top, dcs)
    data_dir = str(folder / top.text("data_dir", "data"))
    password_file = top.text("password_file")
    password_env = top.text(
        "password_env", pattern=_ENV, of="use the name of an environment variable"
    )
    protected_mode = top.flag("protected_mode", True)
    if "password" in given:
        top.take("password")
        top.error("password", "not allowed here: use password_file or password_env")
    timing = TomlTable(top.take("timing", {}), "timing", errors)
    round_trips = _pairs(top.take("round_trips", {}), "round_trips", dcs, errors)
    wan = _pairs(top.take("wan", {}), "wan", dcs, errors)
    if wan and round_trips:
        errors.add("wan", "cannot be combined with [round_trips]: remove one of them")
    tls = _tls(TomlTable(top.take("tls", {}), "tls", errors), folder, secrets)
    limits_table = TomlTable(top.take("limits", {}), "limits", errors)
    named_limits = frozenset(
        key for key in _LIMIT_RANGES if limits_table.peek(key, None) is not None
    )
    bounds = _limits(limits_table)
    log = TomlTable(top.take("log", {}), "log", errors)
    log_level = log.text("level", "info", among=LOG_LEVELS)
    log_format = log.text("format", "auto", among=LOG_FORMATS)
    log.done()
    password, second = _passwords(top, folder, password_file, password_env) if secrets else ("", "")
    locks_table = TomlTable(top.take("locks", {}), "locks", errors)
    locks = _locks(locks_table, nodes) if "locks" in given else None
    supers = ("", "")
    if secrets and locks and locks.super_file:
        supers = _passwords_in(locks_table, "super_file", folder / locks.super_file)
    times, auto = _timing(timing)
    top.done()
    layout = _layout(nodes, shards, replicas, leaders, errors)
    if layout is None:
        return None
    tick, heartbeat, election = _settled(times, nodes, layout, round_trips or wan, errors)
    if bounds.patience_ms < _TIMEOUT_TICKS_MIN * tick:
        errors.add(
            "limits.patience_ms",
            f"{bounds.patience_ms} ms is less than {_TIMEOUT_TICKS_MIN} ticks of {tick} ms: "
            "raise it, or lower timing.tick_ms",
        )
    return ClusterConfig(
        name=qualified_name(service, name), consensus=consensus, shards=shards,
        replicas=replicas, leaders=leaders,
        nodes=nodes, tick_ms=tick, heartbeat_ms=heartbeat, election_ms=election,
        readonly_bound_ms=times["readonly_bound_ms"], settle_ms=times["settle_ms"],
        wan=wan, round_trips=round_trips,
        limits=bounds, tls=tls, password=password, password_file=password_file,
        password_env=password_env, protected_mode=protected_mode, data_dir=data_dir,
        log_level=log_level, log_format=log_format, auto=auto, path=path,
        locks=locks, second_password=second, is_local=is_local, named_limits=named_limits,
        super_password=supers[0], second_super_password=supers[1],
    )  # fmt: skip


def _nodes(given: Any, errors: ConfigErrors, *, is_store: bool) -> tuple[NodeConfig, ...]:
    """Read the `[[nodes]]` tables."""
    if given is None:
        return ()
    if not isinstance(given, list) or not given:
        errors.add("nodes", "must be [[nodes]] tables, one for each node")
        return ()
    if len(given) > limits.CLUSTER_NODES_MAX:
        errors.add("nodes", f"{len(given)} nodes: the maximum is {limits.CLUSTER_NODES_MAX}")
        return ()
    nodes = []
    for number, each in enumerate(given):
        called = each.get("name") if isinstance(each, Mapping) else None
        where = f"nodes[{called if isinstance(called, str) and called else number}]"
        table = TomlTable(each, where, errors)
        if is_store:
            port = table.number("port", 6379, 1, 65_535)
            peer_port = table.number("peer_port", port + PEER_PORT_OFFSET, 1, 65_535)
            http_port = table.number("http_port", port + HTTP_PORT_OFFSET, 1, 65_535)
        else:
            port = table.number("port", 0, 1, 65_535)
            peer_port = table.number("peer_port", 0, 1, 65_535, needed="set the port for peers")
            http_port = table.number("http_port", 0, 1, 65_535)
        for key, value in (("peer_port", peer_port), ("http_port", http_port)):
            if value > 65_535:
                table.error(key, f"set it: its default, {value}, is not a valid port")
        bind_ports: dict[str, Any] = {key: table.number(key, 0, 1, 65_535) for key in BIND_PORTS}
        nodes.append(
            NodeConfig(
                name=table.text("name", "", needed="name the node", pattern=NAME, of=NAME_RULE),
                dc=table.text("dc", "", pattern=DC, of=DC_RULE),
                zone=table.text("zone", "", pattern=NAME, of=NAME_RULE),
                host=table.text(
                    "host", "", needed="set the address at which others reach the node",
                    pattern=HOST, of="use a host name or address, without a port",
                ),
                port=port,
                peer_port=peer_port,
                http_port=http_port,
                locks_port=table.number("locks_port", LOCKS_PORT, 1, 65_535),
                second_port=table.number("second_port", 0, 1, 65_535),
                weight=table.real("weight", 1.0, 0.0, WEIGHT_MAX),
                bind=table.text("bind", "", pattern=HOST, of="use the address to listen on"),
                client_host=table.text(
                    "client_host", "", pattern=HOST, of="use a host name or address, without a port"
                ),
                **bind_ports,
            )
        )  # fmt: skip
        if (host := nodes[-1].client_host) and not is_reachable_host(host):
            table.error("client_host", f"no client can reach {host!r}: give a host, without a port")
        for key in ("host", "bind"):
            if not is_host(host := getattr(nodes[-1], key)):
                table.error(key, f"invalid host name {host!r}: 1 to 63 characters between dots")
        table.done()
    return tuple(nodes)


def _check_distinct(nodes: Iterable[NodeConfig], errors: ConfigErrors, *, has_locks: bool) -> None:
    """Report nodes that share a name, or a port on one host."""
    names: set[str] = set()
    folded: dict[str, str] = {}
    ports: dict[tuple[str, int], str] = {}
    for node in nodes:
        if node.name and node.name in names:
            errors.add("nodes", f"two nodes are named {node.name!r}: names must be unique")
        elif folded.setdefault(node.name.casefold(), node.name) != node.name:
            errors.add(
                "nodes", f"{node.name!r} and {folded[node.name.casefold()]!r} differ only in case: "
                "some file systems would give both the same directory",
            )  # fmt: skip
        names.add(node.name)
        optional = ["locks_port"] * has_locks + ["second_port"] * bool(node.second_port)
        listening: dict[int, str] = {}
        for kind in ("port", "peer_port", "http_port", *optional):
            port = node.listen_port(kind)
            first = listening.setdefault(port, kind)
            if port and getattr(node, first) != getattr(node, kind):
                errors.add(
                    f"nodes[{node.name}].bind_{kind}",
                    f"the node listens on {port} for its {first} already: choose another port",
                )
            mine = f"{node.name}'s {kind}"
            other = ports.setdefault((node.host, getattr(node, kind)), mine)
            if other is not mine and node.host and getattr(node, kind):
                errors.add(
                    f"nodes[{node.name}].{kind}",
                    f"{node.host}:{getattr(node, kind)} is already {other}",
                )


def _replicas(top: TomlTable, dcs: list[str]) -> int | Mapping[str, int]:
    """Read `replicas`, which is one number or a number for each datacenter."""
    value = top.take("replicas", needed="set it, for example to 3 or { eu = 2, us = 2, ap = 1 }")
    if value is None:
        return 1
    if isinstance(value, Mapping):
        if not value:
            top.error("replicas", "the table is empty: give a number for each datacenter")
            return 1
        table = TomlTable(value, "replicas", top.errors)
        counts = {}
        for dc in list(value):
            counts[dc] = table.number(dc, 1, 1, limits.VOTERS_MAX)
            if dcs and dc not in dcs:
                top.error(f"replicas.{dc}", f"unknown datacenter{nearest(dc, dcs)}: {_there(dcs)}")
        if sum(counts.values()) > limits.VOTERS_MAX:
            top.error("replicas", f"the sum is more than {limits.VOTERS_MAX}")
        return MappingProxyType(counts)
    if isinstance(value, bool) or not isinstance(value, int):
        top.error("replicas", f"must be a number or a table, not {kind_of(value)}")
        return 1
    if not 1 <= value <= limits.VOTERS_MAX:
        top.error("replicas", f"{value} is not between 1 and {limits.VOTERS_MAX}")
        return 1
    return value


def _leaders(top: TomlTable, dcs: list[str]) -> tuple[str, ...]:
    """Read `leaders`, the list of the datacenters that are preferred for leaders."""
    value = top.take("leaders", [])
    if not isinstance(value, list) or not all(isinstance(dc, str) for dc in value):
        top.error("leaders", 'must be a list of datacenters, such as ["eu", "us"]')
        return ()
    for at, dc in enumerate(value):
        if dcs and dc not in dcs:
            top.error("leaders", f"unknown datacenter {dc!r}{nearest(dc, dcs)}: {_there(dcs)}")
        if dc in value[:at]:
            top.error("leaders", f"{dc!r} is listed twice")
    return tuple(value)


def _pairs(
    given: Any, where: str, dcs: list[str], errors: ConfigErrors
) -> Mapping[frozenset[str], float]:
    """Read a table of round trips: `eu.us = 80` becomes {frozenset({"eu", "us"}): 80.0}."""
    table = TomlTable(given, where, errors)
    pairs: dict[frozenset[str], float] = {}
    for one in list(given) if isinstance(given, Mapping) else []:
        inner = TomlTable(table.take(one), f"{where}.{one}", errors)
        others = given[one]
        for other in list(others) if isinstance(others, Mapping) else []:
            value = inner.real(other, 0.0, 0.0, 60_000.0)
            key = f"{where}.{one}.{other}"
            unknown = [dc for dc in (one, other) if dcs and dc not in dcs]
            pair = frozenset((one, other))
            if unknown:
                dc = unknown[0]
                errors.add(key, f"unknown datacenter {dc!r}{nearest(dc, dcs)}: {_there(dcs)}")
            elif len(pair) == 1:
                errors.add(key, "name two different datacenters")
            elif pairs.setdefault(pair, value) != value:
                errors.add(key, f"the other direction says {pairs[pair]:g} ms: remove one")
    if pairs:
        for one, other in combinations(dcs, 2):
            if frozenset((one, other)) not in pairs:
                errors.add(
                    f"{where}.{one}.{other}", "is missing: give every pair a round trip in ms"
                )
    return MappingProxyType(pairs)


def _tls(table: TomlTable, folder: Path, secrets: bool) -> Tls:
    """Read the `[tls]` table. If `secrets` is set, check that its files are readable."""
    files = {key: table.text(key) for key in ("cert", "key", "ca")}
    clients = table.flag("clients", False)
    peers = table.flag("peers", False)
    table.done()
    for key, value in files.items():
        if value:
            files[key] = str(folder / value)
            if secrets:
                _check_readable(table, key, files[key])
        elif (clients or peers) and key != "ca":
            table.error(key, "is missing: name the PEM file")
        elif peers:
            table.error(key, "is missing: nodes check each other's certificates against it")
    if any(files.values()) and not (clients or peers):
        table.error("", "set clients or peers to true, or remove the files")
    return Tls(**files, clients=clients, peers=peers)


def _check_readable(table: TomlTable, key: str, path: str) -> bytes:
    """Return the first bytes of a small file, or report an error if it cannot be read."""
    try:
        with open(path, "rb") as file:
            return file.read(limits.CLUSTER_FILE_BYTES_MAX)
    except OSError as error:
        table.error(key, f"{path}: {error.strerror}")
        return b""


def _limits(table: TomlTable) -> Limits:
    """Read the `[limits]` table, and check that its limits fit together."""
    default = Limits()
    made = Limits(
        **{
            key: table.number(key, getattr(default, key), low, high)
            for key, (low, high) in _LIMIT_RANGES.items()
        }
    )
    table.done()
    needed = made.value_bytes_max + limits.STORE_KEY_BYTES_MAX
    if needed > made.command_bytes_max:
        table.error(
            "command_bytes_max",
            f"{made.command_bytes_max} is less than {needed}, the largest key and value together: "
            "raise it, or lower value_bytes_max",
        )
    if made.clients_bytes_max < 2 * made.command_bytes_max:
        table.error(
            "clients_bytes_max",
            f"{made.clients_bytes_max} is less than twice command_bytes_max: raise it, or lower "
            f"command_bytes_max, which is {made.command_bytes_max}",
        )
    return made


def _locks(table: TomlTable, nodes: tuple[NodeConfig, ...]) -> Locks:
    """Read the `[locks]` table, and check it against the number of nodes."""
    default = Locks()
    made = Locks(
        words=table.text("words", default.words, among=("few", "all")),
        super_file=table.text("super_file"),
        **{
            key: table.number(key, getattr(default, key), low, high)
            for key, (low, high) in _LOCKS_RANGES.items()
        },
    )
    table.done()
    count = sum(node.weight > 0 for node in nodes)
    if made.replicas and (made.replicas % 2 == 0 or made.replicas > count):
        table.error("replicas", f"must be odd, and at most {count}: the nodes that have a weight")
    if made.timeout_ms_min > made.timeout_ms_max:
        table.error("timeout_ms_min", f"is above timeout_ms_max, {made.timeout_ms_max}")
    return made


def _passwords(top: TomlTable, folder: Path, file: str, env: str) -> tuple[str, str]:
    """Return the clients' two accepted passwords, from a file or from the environment.

    The second one is "" unless a password is being rotated.
    """
    if file and env:
        top.error("password_env", "cannot be combined with password_file: remove one of them")
    elif env:
        if env not in os.environ:
            top.error("password_env", f"{env} is not set in the environment")
        return _checked_passwords(top, "password_env", os.environ.get(env, ""))
    elif file:
        return _passwords_in(top, "password_file", folder / file)
    return "", ""


def _passwords_in(table: TomlTable, key: str, path: Path) -> tuple[str, str]:
    """Return the first and second password in a file, or report why it is unusable.

    The second line is optional. It holds another accepted password, for use during a rotation.
    """
    found = _check_readable(table, key, str(path))
    if not table.errors:
        try:
            return _checked_passwords(table, key, found.decode())
        except UnicodeDecodeError:
            table.error(key, "is not valid UTF-8")
    return "", ""


def _checked_passwords(top: TomlTable, key: str, given: str) -> tuple[str, str]:
    """Return the passwords on the first and the optional second line, and report invalid ones."""
    first, _, second = plain_text(given).partition("\n")
    both = plain_text(first), plain_text(second)
    # A stray line of blanks must not become a password.
    if not top.errors and (not both[0] or (second and not all(map(str.strip, both)))):
        top.error(key, "the password is empty")
    if any(len(each.encode(errors="surrogateescape")) > limits.PASSWORD_BYTES_MAX for each in both):
        top.error(key, f"the password is longer than {limits.PASSWORD_BYTES_MAX} bytes")
    if "\n" in second:
        top.error(key, "has more than two lines: at most two passwords are valid at a time")
    if "\0" in given:
        top.error(key, "the password contains a NUL character")
    return both


def _layout(
    nodes: tuple[NodeConfig, ...],
    shards: int,
    replicas: int | Mapping[str, int],
    leaders: tuple[str, ...],
    errors: ConfigErrors,
) -> Layout | None:
    """Place the shards on the nodes. Return None if that fails, or if there are errors already."""
    if errors:
        return None
    try:
        return Layout.of_nodes([node.placed for node in nodes], shards, replicas, leaders)
    except RingleaderError as error:
        errors.add("replicas", str(error))
        return None


# --- timing -------------------------------------------------------------------------------------


def _timing(table: TomlTable) -> tuple[dict[str, int], frozenset[str]]:
    """Read the `[timing]` table. Return the times that it sets, and the keys that are "auto"."""
    times = {}
    auto = set()
    for key, low, high in (
        ("tick_ms", 1, 1_000),
        ("heartbeat_ms", 1, 60_000),
        ("election_ms", 2, 300_000),
    ):
        if table.peek(key, AUTO) == AUTO:
            table.take(key)
            auto.add(key)
        else:
            times[key] = table.number(key, low, low, high, unit="ms")
    times["settle_ms"] = table.number("settle_ms", 2_000, 0, 10**9, unit="ms")
    times["readonly_bound_ms"] = table.number("readonly_bound_ms", 5_000, 1, 10**9, unit="ms")
    table.done()
    return times, frozenset(auto)


def _settled(
    times: Mapping[str, int],
    nodes: tuple[NodeConfig, ...],
    layout: Layout,
    between: Mapping[frozenset[str], float],
    errors: ConfigErrors,
) -> tuple[int, int, int]:
    """Return the tick, heartbeat and election timeout in ms, with "auto" replaced by its value."""
    tick = times.get("tick_ms", TICK_MS)
    expected = expected_quorum_ms({node.name: node.dc for node in nodes}, layout.sets(), between)
    given = in_ticks(times["heartbeat_ms"], tick) if "heartbeat_ms" in times else None
    if "election_ms" in times:
        election = in_ticks(times["election_ms"], tick)
        most = max(1, lease_ms(election, tick) // 2)
        heartbeat = given or in_ticks(min(auto_heartbeat_ms(election, tick), most), tick)
    else:
        if len({node.dc for node in nodes}) > 1 and not between:
            election = with_lease_ms(FAR_ELECTION_MS, expected, given, tick)
        else:
            election = advisable_election_ms(expected, tick, given)
        # Release 0.2.0 stops here. Its nodes must get heartbeats in time during an upgrade.
        heartbeat = given or auto_heartbeat_ms(election, tick)
        spread = spread_quorum_ms({node.dc for node in nodes}, between)
        if spread > expected:
            election = max(election, advisable_election_ms(spread, tick, heartbeat))
    if lease_ms(election, tick) <= heartbeat:
        errors.add(
            "timing.heartbeat_ms",
            f"{heartbeat} ms is not shorter than a leader's lease, {lease_ms(election, tick)} ms "
            f'with election_ms={election} and tick_ms={tick}: lower it, or set it to "auto"',
        )
    elif election // tick > limits.TIMER_TICKS_MAX // 4:
        errors.add("timing.election_ms", f"{election} is {election // tick} ticks: raise tick_ms")
    return tick, heartbeat, election


def _there(dcs: Collection[str]) -> str:
    """Return the end of an error message, which lists the valid datacenters."""
    return f"the datacenters are {listed(dcs)}"
