"""docs/reference/cluster-file.md has every key."""

import re
from dataclasses import fields
from pathlib import Path

import pytest

from ringleader.runtime.config.cluster import Limits, Locks
from ringleader.runtime.config.parse import parse_config

DOCS = Path(__file__).resolve().parents[2] / "docs"


@pytest.fixture(scope="module")
def page() -> str:
    return (DOCS / "reference" / "cluster-file.md").read_text(encoding="utf-8")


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
