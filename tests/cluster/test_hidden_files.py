"""Hidden files in a data directory are ignored and left alone."""

from pathlib import Path

import pytest
from cluster.cells import CellCluster

HIDDEN = (".DS_Store", ".nfs0001", "._identity.json", "._0000000000000001.log", ".snapshot/old")


def scatter(folder: Path) -> list[Path]:
    for path in (paths := [folder / name for name in HIDDEN]):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(b"not ours")
    return paths


@pytest.mark.soak
def test_a_node_is_created_restarted_joined_and_restored_among_them(tmp_path: Path) -> None:
    with CellCluster(tmp_path / "old", {"eu": 1}) as old:
        hidden = scatter(old.directory / "eu-1") + scatter(old.directory / "eu-2")
        old.start()
        old.call("eu-1", "SET", "key", "value")
        old.stop()
        hidden += scatter(old.directory / "eu-1" / "log")
        old.start()
        old.healthy("eu-1")
        old.join("eu-2", "eu-1")
        old.wait_ready("eu-2")
        assert old.run("backup", str(tmp_path / "saved"))[0] == 0
    with CellCluster(tmp_path / "new", {"eu": 1}) as new:
        hidden += scatter(new.directory / "eu-1")
        assert new.run("restore", str(tmp_path / "saved"), "--node", "eu-1")[0] == 0
        new.nodes["eu-1"].lives = 1  # or it would be started as a new node
        new.start()
        assert new.call("eu-1", "GET", "key") == b"value"
    assert {path.read_bytes() for path in hidden} == {b"not ours"}
