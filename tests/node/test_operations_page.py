"""The example in docs/howto/deploy.md is a valid cluster file, and docs/reference/cluster-file.md
has every key."""

from __future__ import annotations

import re
import tomllib
from dataclasses import fields
from pathlib import Path

import pytest

from ringleader.runtime.config.cluster import Limits, Locks
from ringleader.runtime.config.parse import load_config, parse_config

DOCS = Path(__file__).resolve().parents[2] / "docs"


@pytest.fixture(scope="module")
def page() -> str:
    return (DOCS / "reference" / "cluster-file.md").read_text(encoding="utf-8")


def test_the_cluster_file_is_one(tmp_path: Path) -> None:
    page = (DOCS / "howto" / "deploy.md").read_text(encoding="utf-8")
    first, _, tls = re.findall(r"```toml\n(.*?)```", page, re.DOTALL)
    path = tmp_path / "cluster.toml"
    path.write_text(first, encoding="utf-8")
    (tmp_path / "password").write_text("x\n", encoding="utf-8")
    config = load_config(path)
    assert config.password == "x"
    assert config.directory("eu-1") == Path("/var/lib/ringleader/eu-1")
    assert (config.node("eu-1").peer_port, config.node("eu-1").http_port) == (16379, 26379)
    for name in tomllib.loads(tls)["tls"].values():
        if isinstance(name, str):
            (tmp_path / name).write_text("pem", encoding="utf-8")
    path.write_text(first + tls, encoding="utf-8")
    assert load_config(path).tls.peers


def test_every_key_is_told(page: str) -> None:
    given = {
        "name": "a", "shards": 1, "replicas": 1, "zzz": 1, "nodes": [{"name": "a", "host": "h"}],
    }  # fmt: skip
    known = {each.name for each in (*fields(Limits), *fields(Locks))}
    for wrong in (
        given,
        *({**given, table: {"zzz": 1}} for table in ("timing", "tls", "log")),
        {**given, "nodes": [{"name": "a", "host": "h", "zzz": 1}]},
    ):
        with pytest.raises(ValueError, match="unknown key") as caught:
            parse_config(wrong, secrets=False)
        for line in str(caught.value).splitlines():
            listed = line.partition("the keys are ")[2].partition(" and ")[0]
            known |= {name for name in listed.split(", ") if name}
    assert len(known) > 35
    missing = [name for name in known if name not in page]
    assert missing == []


def test_defaults_of_limits_are_right(page: str) -> None:
    page = page.partition("## Locks")[0]
    rows = dict(re.findall(r"^\| `limits\.(\w+)` \| ([^|]+) \|", page, re.MULTILINE))
    default = Limits()
    for name in ("clients_max", "client_pending_max", "patience_ms"):
        assert int(rows[name]) == getattr(default, name)
    for name in (
        "clients_bytes_max",
        "client_output_bytes_max",
        "value_bytes_max",
        "uncommitted_bytes_max",
    ):
        assert rows[name] == f"{getattr(default, name) // 2**20} MiB"
