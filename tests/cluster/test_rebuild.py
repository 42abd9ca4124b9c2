"""`ringleader init --rebuild` describes a running cluster that was made by hand.

test_operations.py installs a rebuilt folder on real machines.
"""

from pathlib import Path

import pytest
from click.testing import CliRunner
from cluster.cells import CellCluster
from cluster.processes import wait_until
from support.certificates import Authority

from ringleader.cli.app import app
from ringleader.cli.deploy import certificates
from ringleader.cli.deploy.inventory import Inventory
from ringleader.runtime.config.parse import load_config
from ringleader.runtime.membership.map.effective import stored_map
from ringleader.runtime.monitor.certificates import require_certificate


def init(*words: object) -> str:
    result = CliRunner().invoke(app, ["init", *map(str, words)])
    assert result.exit_code == 0, result.output
    return result.output


@pytest.mark.soak
@pytest.mark.parametrize("has_tls", [True, False])
def test_the_folder_has_the_settings_and_the_present_nodes(tmp_path: Path, has_tls: bool) -> None:
    settings: dict[str, object] = {"shards": 1, "replicas": 2, "timing": {"election_ms": 1000}}
    if has_tls:
        ca = Authority(tmp_path / "tls")
        cert = ca.issue(
            "all", "subjectAltName=DNS:eu-1,DNS:eu-2,DNS:eu-3,DNS:store.test,IP:127.0.0.1"
        )
        files = {"cert": str(cert), "key": str(cert.with_suffix(".key")), "ca": str(ca.pem)}
        (password := tmp_path / "secret").write_text("sesame\n", "utf-8")
        settings |= {"tls": files | {"peers": True}, "password_file": str(password)}
    folder = tmp_path / "folder"
    with CellCluster(tmp_path / "c", settings=settings) as cluster:
        cluster.config.write_text(f"# by hand\n{cluster.config.read_text('utf-8')}", "utf-8")
        cluster.launch()
        cluster.healthy("eu-1")
        cluster.admin("eu-1", "remove", "eu-3")
        left = [cluster.nodes[name].directory for name in ("eu-1", "eu-2")]
        wait_until(lambda: all("eu-3" in stored_map(it).removed for it in left), "all know it")
        said = init(folder, "--rebuild", "--config", cluster.config)
    assert ("--keep-certificate --overwrite" in said) == has_tls
    old, new = load_config(cluster.config), load_config(folder / "eu-1/cluster.toml")
    for key in ("name", "nodes", "replicas", "election_ms", "password", "data_dir", "locks"):
        assert getattr(new, key) == getattr(old, key)
    assert (folder / "cluster.toml").read_text("utf-8").startswith("# by hand\n")
    inventory = Inventory.read(folder / "nodes.toml")
    assert (inventory.machines[0].nodes, inventory.removed) == (old.nodes[:2], ("eu-3",))
    assert "up to date" in init(folder)
    assert "cluster add eu-4" in init(folder, "--renew", "--add", "eu=127.0.0.2")
    require_certificate(new, "eu-2")
    if has_tls:
        assert inventory.tls_names == ("store.test",)
        assert certificates.is_signed_by(cert.read_bytes(), (folder / "ca.pem").read_bytes())
