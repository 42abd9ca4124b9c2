"""Databases in a backup file: their policies, copies for one datacenter, restores and salvage."""

import hashlib
import json
import struct
import time
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest
from click.testing import CliRunner
from node.test_backup_file import FROZEN, quiet

from ringleader.cli.app import app
from ringleader.cli.cluster.backup import writing
from ringleader.errors import FormatError, SettingError
from ringleader.node.backup.file import Backup
from ringleader.node.backup.placement import place
from ringleader.node.backup.salvage import salvage
from ringleader.runtime.backup.file import DATABASE_GROUPS
from ringleader.runtime.backup.policies import LockPolicy, Policies
from ringleader.runtime.config.parse import load_config
from ringleader.runtime.datadir import identity
from ringleader.runtime.membership.map import restored
from ringleader.runtime.membership.map.cluster_map import DatabasePolicy

#: One shard, databases 1 and 2, and a lock service. Database N has one key, with "value of N".
DATABASES = FROZEN.with_name("backup-4.bin")
POLICIES = Policies(
    {1: DatabasePolicy(leaders=("us",)), 2: DatabasePolicy({"eu": 2}, memory_bytes=10**9)},
    LockPolicy({"eu": 1}),
)
NAMES = ("eu-1", "eu-2", "us-1")
TOKEN = int(time.time())


def run(*words: object, code: int = 0) -> str:
    done = CliRunner().invoke(app, [*map(str, words)], catch_exceptions=False)
    assert done.exit_code == code, done.output
    return " ".join(done.output.split())


def cluster_file(folder: Path, names: tuple[str, ...] = NAMES) -> Path:
    lines = ['name = "test"', "shards = 1", f"replicas = {len(names)}", 'data_dir = "."', "[locks]"]
    for name in names:
        lines += ["[[nodes]]", f'name = "{name}"', f'dc = "{name[:2]}"', f'host = "{name}.example"']
    (path := folder / "cluster.toml").write_text("\n".join(lines), encoding="utf-8")
    return path


def restore(file: Path, config: Path, name: str, *options: object, code: int = 0) -> str:
    words = ("restore", file, "--config", config, "--node", name, "--token", TOKEN)
    return run(*words, *options, code=code)


def stored(directory: Path) -> list[int]:
    """Return the databases whose values are in any file of a directory."""
    data = b"".join(path.read_bytes() for path in directory.rglob("*") if path.is_file())
    return [number for number in range(3) if b"value of %d" % number in data]


def test_version_4_opens_with_its_policies() -> None:
    assert Backup(DATABASES).manifest.policies == POLICIES
    summary = json.loads(run("backup", DATABASES, "--verify", "--json"))
    assert [(it["number"], it["keys"]) for it in summary["databases"]] == [(1, 1), (2, 1)]


@pytest.mark.ci
def test_a_node_gets_only_what_the_policies_allow_also_from_a_copy(tmp_path: Path) -> None:
    config, copy = cluster_file(tmp_path), tmp_path / "copy"
    run("backup", copy, "--copy-of", DATABASES, "--for-dc", "us")
    assert stored(tmp_path) == [0, 1]
    assert "lacks" in restore(copy, config, "eu-1", code=2)
    for name in NAMES:
        restore(copy if name == "us-1" else DATABASES, config, name)
    assert [stored(tmp_path / name) for name in NAMES] == [[0, 1, 2], [0, 1, 2], [0, 1]]
    assert len({identity.restored(tmp_path / name) for name in NAMES}) == 1

    def salvaged(file: str, *options: object, code: int = 0) -> str:
        words = ("backup", tmp_path / file, "--from-dir", tmp_path / "us-1", "--accept-loss")
        return run(*words, *options, code=code)

    assert "no directory holds database 2" in salvaged("lacking", code=2)
    salvaged("filled", "--fill-from", DATABASES)
    filled = Backup(tmp_path / "filled")
    assert filled.manifest.policies == POLICIES
    assert filled.parts[DATABASE_GROUPS + 2].count == 1
    salvaged("one", "--db", 1, "--no-locks")
    assert [*Backup(tmp_path / "one").parts] == [DATABASE_GROUPS + 1]
    with writing(tmp_path / "plain") as writer:
        options = {"with_locks": True, "older": None, "allow_empty": False, "databases": [0]}
        writer.finish(salvage([tmp_path / it for it in NAMES], writer, quiet, **options), quiet)  # type: ignore[arg-type]
    assert Backup(tmp_path / "plain").manifest.omitted == (DATABASE_GROUPS + 2,)


@pytest.mark.ci
def test_a_confined_database_that_was_left_out_is_restored_empty_and_confined(tmp_path):
    config, file = cluster_file(tmp_path), tmp_path / "from-us"
    restore(DATABASES, config, "us-1")
    words = ("--from-dir", tmp_path / "us-1", "--accept-loss", "--db", 0, "--no-locks")
    assert "database 2: keys left out, replicas eu=2" in run("backup", file, *words)
    (new := tmp_path / "new").mkdir()
    config, token = cluster_file(new), int(time.time())
    for name in NAMES:
        run("restore", file, "--config", config, "--node", name, "--token", token)
        assert stored(new / name) == [0]
        placed = restored.read(new / name)
        assert placed.policy.cell_replicas == {"eu": 1}
        (database,) = (it for it in placed.groups if it.database)
        assert database.database.number == 2
        assert {it.node for it in database.replicas} == {"eu-1", "eu-2"}


@pytest.mark.ci
def test_a_policy_that_cannot_be_met_is_refused_before_anything_is_written(tmp_path: Path) -> None:
    config = cluster_file(tmp_path, ("ap-1", "eu-1"))
    said = restore(DATABASES, config, "ap-1", code=2)
    assert "database 2 needs 2 nodes in eu" in said
    assert "--reset-placement 1 --reset-placement 2" in said
    assert "no such database" in restore(DATABASES, config, "ap-1", "--db", 3, code=2)
    assert "no such database" in restore(DATABASES, config, "ap-1", "--reset-placement=3", code=2)
    assert [each.name for each in tmp_path.iterdir()] == ["cluster.toml"]
    restore(DATABASES, config, "ap-1", "--db", 2, "--reset-placement", 2)
    restore(DATABASES, config, "eu-1", "--db", 0)
    assert (stored(tmp_path / "ap-1"), stored(tmp_path / "eu-1")) == ([2], [0])
    assert identity.restored(tmp_path / "ap-1") != identity.restored(tmp_path / "eu-1")


def test_a_manifest_with_other_policies_is_refused_or_usable(tmp_path: Path) -> None:
    data, random = DATABASES.read_bytes(), Random(1)
    size = struct.unpack("<I", data[-36:-32])[0]
    body, text = data[: -36 - size], data[-36 - size : -36]
    config, refused = load_config(cluster_file(tmp_path)), 0
    for at in random.choices(range(text.index(b'"policies"'), size), k=300):
        changed = text[:at] + bytes([random.choice(b'019-a"')]) + text[at + 1 :]
        tail = struct.pack("<I", size) + hashlib.sha256(changed).digest()
        (tmp_path / "b").write_bytes(body + changed + tail)
        try:
            backup = Backup(tmp_path / "b")
        except FormatError:
            refused += 1
            continue
        with suppress(SettingError):
            assert all(it.replicas for it in place(backup.manifest.policies, config).groups)
    assert 0 < refused < 300


@pytest.mark.parametrize("words", ["--for-dc=us", "--verify --db=1", "--db=16"])
def test_options_that_do_not_fit_are_refused(words: str) -> None:
    run("backup", DATABASES, *words.split(), code=2)
