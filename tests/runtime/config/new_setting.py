"""Adds rows to the source of the table of settings, and checks that all readers know them.

`test_settings.py` runs this in a process of its own, because it replaces a module.
"""

import importlib.util
import sys
import tomllib
from pathlib import Path
from unittest import mock

import pytest
from click.testing import CliRunner

ROOT = Path(__file__).resolve().parents[3]
#: The first is the example of CONTRIBUTING.md. Each goes before the line that its key begins.
ROWS = {
    "    patience_ms:": 'keys_max: int = setting(1_000, (1, 10**6), "The number of keys in one command.")',  # noqa: E501
    "    client_host:": 'backlog: int = setting(5, (1, 99), "The queue.", join="--backlog", is_own=True)',  # noqa: E501
    "    round_trips:": 'is_loud: bool = setting(False, (), "Whether the node says more.")',
}


def add_rows() -> None:
    spec = importlib.util.find_spec("ringleader.runtime.config.cluster")
    assert spec is not None
    source = Path(str(spec.origin)).read_text("utf-8")
    for before, row in ROWS.items():
        assert source.count(f"\n{before}") == 1
        source = source.replace(f"\n{before}", f"\n    {row}\n{before}")
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    exec(source, vars(module))


def check_readers() -> None:
    from generators import settings
    from ringleader.cli.cluster import join
    from ringleader.errors import ClusterFileError
    from ringleader.runtime.config import environment, node_file
    from ringleader.runtime.config.parse import parse_config
    from ringleader.runtime.lifecycle.environment import provisional

    def values(config):
        return config.limits.keys_max, config.node("a").backlog, config.is_loud

    node = {"name": "a", "host": "h"}
    plain = {"name": "c", "shards": 1, "replicas": 1, "nodes": [node]}
    assert values(parse_config(plain)) == (1_000, 5, False)
    more = {"limits": {"keys_max": 7}, "is_loud": True, "nodes": [node | {"backlog": 8}]}
    config = parse_config(plain | more)
    assert values(config) == (7, 8, True)
    with pytest.raises(ClusterFileError, match=r"limits\.keys_max: 0 is not between 1 and 1000000"):
        parse_config(plain | {"limits": {"keys_max": 0}})

    saved = tomllib.loads(node_file.text(config, config.node("a").binding))
    identity = {"node": "a", "cluster": "c", "consensus": "raft"}
    assert values(node_file.parse(saved, Path("node.toml"), identity)) == (7, 8, True)

    def from_variables(**given):
        given |= {"PEERS": "a", "NODE": "a", "DIR": "/nowhere", "BIND": "127.0.0.1"}
        env = environment.read({f"RINGLEADER_{key}": value for key, value in given.items()})
        assert not env.warnings
        return provisional(env, may_bootstrap=True)

    assert values(from_variables(LIMITS_KEYS_MAX="7", BACKLOG="8", IS_LOUD="yes")) == (7, 8, True)
    with pytest.raises(ClusterFileError, match="RINGLEADER_BACKLOG: 100 is not between 1 and 99"):
        from_variables(BACKLOG="100")

    assert "The queue." in CliRunner().invoke(join.join, ["--help"]).output
    words = ["h:1", "--secret", "s", "--dir", "/nowhere", "--no-serve", "--backlog", "8"]
    with (
        mock.patch.object(join, "_join") as joined,
        mock.patch("ringleader.runtime.peers.secret.key_of"),
    ):
        CliRunner().invoke(join.join, words, catch_exceptions=False)
    assert {"backlog": 8} in joined.call_args.args

    line = "| `limits.keys_max` | 1000 | The number of keys in one command. |"
    assert line in settings.CLUSTER_FILE["limits"]()
    assert "| `BACKLOG` | 5 | The queue. |" in settings.ENVIRONMENT["node"]()


if __name__ == "__main__":
    assert ROWS["    patience_ms:"] in (ROOT / "CONTRIBUTING.md").read_text("utf-8")
    sys.path.append(str(ROOT / "docs"))
    add_rows()
    check_readers()
    print("all readers know the new rows")
