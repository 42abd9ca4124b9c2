"""Every key of the cluster file changes something: it arrives, and somebody outside reads it."""

import ast
import copy
import subprocess
import sys
from dataclasses import fields
from pathlib import Path
from typing import Any

import pytest

import ringleader
from ringleader.runtime.config.cluster import (
    PORTS,
    SETTINGS,
    BackupSchedule,
    ClusterConfig,
    Limits,
    Locks,
    NodeConfig,
    Tls,
)
from ringleader.runtime.config.parse import parse_config

SOURCE = Path(ringleader.__file__).parent
CONFIG = [SOURCE / "runtime" / "config" / name for name in ("cluster.py", "parse.py")]

PLAIN: dict[str, Any] = {
    "name": "orders",
    "shards": 4,
    "replicas": 3,
    "nodes": [{"name": f"eu-{n}", "dc": "eu", "host": f"h{n}"} for n in range(4)],
    "locks": {},
    "backup": {"nodes": ["eu-1"], "dir": "backups"},
}
PEM = {"cert": "pem", "key": "pem", "ca": "pem", "clients": True, "peers": True}
#: Each key with a value that is not its default, and what else it needs.
VALUES: dict[str, Any] = {
    "name": "other",
    "consensus": "paxos",
    "shards": 5,
    "replicas": 1,
    "leaders": ["eu"],
    "data_dir": "elsewhere",
    "password_file": "secret",
    "password_env": "RINGLEADER_TEST_SECRET",
    "protected_mode": False,
    "timing.tick_ms": 20,
    "timing.heartbeat_ms": 20,
    "timing.election_ms": 900,
    "timing.settle_ms": 3000,
    "timing.readonly_bound_ms": 77,
    "tls.cert": "other.pem",
    "tls.key": "other.pem",
    "tls.ca": "other.pem",
    "tls.clients": False,
    "tls.peers": False,
    "tls.allow_plain": True,
    "tls.peer_cert": "other.pem",
    "tls.peer_ca": "other.pem",
    "log.level": "debug",
    "log.format": "json",
    "nodes.name": "eu-9",
    "nodes.dc": "us",
    "nodes.zone": "z",
    "nodes.host": "i",
    "nodes.port": 7999,
    "nodes.peer_port": 7998,
    "nodes.http_port": 7997,
    "nodes.locks_port": 7996,
    "nodes.second_port": 7995,
    "nodes.weight": 2.0,
    "nodes.bind": "0.0.0.0",
    **{f"nodes.bind_{key}": 7994 for key in PORTS},
    "nodes.client_host": "outside",
    **{f"limits.{each.name}": each.default + 2**18 for each in fields(Limits)},  # type: ignore[operator]
    "limits.command_args_max": 2**19,
    "limits.command_bytes_max": 2**26 - 1,
    "limits.value_bytes_max": 2**20,
    **{f"locks.{each.name}": 5000 for each in fields(Locks)},
    "locks.replicas": 1,
    "locks.address": "locks.shop.svc:2181",
    "locks.words": "all",
    "locks.super_file": "secret",
    "backup.nodes": ["eu-2"],
    "backup.dir": "elsewhere",
    "backup.command": ["cp", "{file}", "copy"],
    "backup.command_timeout_s": 60,
    **dict.fromkeys(("backup.interval_s", "backup.offset_s", "backup.keep"), 60),
    **dict.fromkeys(("backup.with_locks", "backup.freeze"), False),
}
#: Tables that are read elsewhere than at the top: their keys count, not they.
TABLES = {"nodes", "round_trips", "wan"}


@pytest.fixture(autouse=True)
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("pem", "other.pem", "secret"):
        (tmp_path / name).write_text("hush", encoding="utf-8")
    monkeypatch.setenv("RINGLEADER_TEST_SECRET", "hush")


def tls_for(key: str | None) -> dict[str, Any]:
    has_two = key in ("tls.peer_cert", "tls.peer_ca")
    return PEM | ({"peer_cert": "pem", "peer_ca": "pem"} if has_two else {})


def parsed(folder: Path, key: str | None = None) -> ClusterConfig:
    given = copy.deepcopy(PLAIN)
    table, _, name = (key or "").rpartition(".")
    if table == "tls":
        given["tls"] = tls_for(key)
    if key:
        where = given["nodes"][0] if table == "nodes" else given.setdefault(table, {})
        (where if table else given)[name] = VALUES[key]
        given.pop("", None)
    return parse_config(given, path=str(folder / "cluster.toml"))


def test_all_keys_are_tried_here() -> None:
    assert SETTINGS.keys() - TABLES == VALUES.keys()


@pytest.mark.ci
@pytest.mark.daily(every=11)
@pytest.mark.parametrize("key", VALUES)
def test_each_key_arrives(key: str, tmp_path: Path) -> None:
    with_it = parsed(tmp_path, key)
    without = parse_config(
        {**PLAIN, **({"tls": tls_for(key)} if key.startswith("tls.") else {})},
        path=str(tmp_path / "cluster.toml"),
    )
    assert with_it != without


@pytest.mark.ci
def test_somebody_reads_each_setting() -> None:
    """A setting that only `CONFIG` reads has no effect, unless that function is called."""
    used: set[str] = set()
    for path in SOURCE.rglob("*.py"):
        if path not in CONFIG:
            used |= read_in(ast.parse(path.read_text(encoding="utf-8")), ast.Attribute)
    functions = {
        node.name: node
        for path in CONFIG
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        if isinstance(node, ast.FunctionDef)
    }
    waiting = [name for name in functions if name in used]
    while waiting:
        node = functions.pop(waiting.pop(), None)
        if node is not None:
            inner = read_in(node, ast.Attribute)
            used |= inner
            waiting += (inner | read_in(node, ast.Name)) & functions.keys()
    kinds = (ClusterConfig, Limits, Tls, NodeConfig, BackupSchedule)
    settings = {each.name for kind in kinds for each in fields(kind)}
    assert len(settings) > 40
    assert not settings - used


@pytest.mark.ci
def test_a_new_setting_needs_one_row() -> None:
    program = Path(__file__).with_name("new_setting.py")
    done = subprocess.run([sys.executable, program], capture_output=True, encoding="utf-8")
    assert (done.stdout, done.stderr) == ("all readers know the new rows\n", "")


def read_in(tree: ast.AST, kind: type[ast.Attribute] | type[ast.Name]) -> set[str]:
    """The attributes, or the plain names, that are read somewhere below."""
    return {
        node.attr if isinstance(node, ast.Attribute) else node.id
        for node in ast.walk(tree)
        if isinstance(node, kind) and isinstance(node.ctx, ast.Load)
    }
