"""`ringleader install` puts files in place, and keeps or refuses what it must.

The machine is a folder, and no program runs. cluster/test_operations.py has real machines.
"""

import os
import shutil
import sys
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

if sys.platform != "linux":
    pytest.skip("The command needs Linux.", allow_module_level=True)

from ringleader.cli.cluster import installed
from ringleader.cli.deploy import folders, installing, units
from ringleader.errors import RefusedError
from ringleader.runtime.config.parse import load_config
from ringleader.runtime.datadir import identity, permit, prior_cluster

pytestmark = pytest.mark.ci

MACHINES = "eu=127.0.0.1,nodes=2", "eu=127.0.0.2", "eu=127.0.0.3"


def prepare(run, name, data):
    run("init", name, *MACHINES, "--shards=2")
    file = Path(name, "cluster.toml")
    file.write_text(file.read_text("utf-8").replace(folders.DATA, str(data)), "utf-8")
    run("init", name)


@pytest.fixture
def machine(no_syncs, run, tmp_path, monkeypatch):
    def call(command, **options):
        found.commands.append(" ".join(command))
        if found.error:
            raise RefusedError(found.error)
        return found.answers.get(command[0], "")

    found = SimpleNamespace(etc=tmp_path / "etc", data=tmp_path / "data", commands=[], error="")
    found.answers = {"systemctl": "SubState=running\nStatusText=ready\n"}
    user = SimpleNamespace(pw_uid=os.getuid(), pw_gid=os.getgid())
    (tmp_path / "units").mkdir()
    monkeypatch.setattr(installed, "SETTINGS", found.etc)
    monkeypatch.setattr(installing, "UNITS", tmp_path / "units")
    monkeypatch.setattr(units, "run", call)
    monkeypatch.setattr(installing.Installation, "_being_user", lambda self: nullcontext())
    monkeypatch.setattr(installing.pwd, "getpwnam", lambda name: user)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    prepare(run, "orders", found.data)
    assert run("install", "orders/eu-1").exit_code == 0
    load_config("orders/eu-1/cluster.toml").check_identity(found.data / "eu-1", "eu-1")
    identity.update(found.data / "eu-1", {identity.STATE: None})
    return found


def test_all_nodes_of_the_machine_are_checked_and_started(machine):
    both = "ringleader@eu-1.service", "ringleader@eu-2.service"
    assert [it.partition(" --node ")[2] or it for it in machine.commands if " show " not in it] == [
        *("eu-1 --check", "eu-2 --check", "systemctl daemon-reload"),
        f"systemctl enable {' '.join(both)}",
        *(f"systemctl reload-or-restart {unit}" for unit in both),
    ]
    modes = {it.name: it.stat().st_mode & 0o777 for it in machine.etc.iterdir()}
    assert (modes["password"], modes["node.key"], modes["cluster.toml"]) == (0o600, 0o600, 0o644)


def test_a_renewal_keeps_a_password_that_was_changed_on_the_machine(run, machine, tmp_path):
    (machine.etc / "password").write_text("changed\n", "utf-8")
    run("init", "orders", "--renew")
    result = run("install", "orders/eu-2")
    assert (result.exit_code, "Installed" in result.output) == (1, False)
    assert f"edited on this machine: {machine.etc / 'password'}" in result.stderr
    assert (machine.etc / "password").read_text("utf-8") == "changed\n"
    assert (machine.etc / "node.pem").read_bytes() == (
        tmp_path / "orders/eu-1/node.pem"
    ).read_bytes()
    for password in ("changed\n", "changed again\n"):  # the operator's folder catches up
        (tmp_path / "orders/password").write_text(password, "utf-8")
        run("init", "orders")
        assert run("install", "orders/eu-1").stderr == ""
        assert (machine.etc / "password").read_text("utf-8") == password


def test_only_the_first_installation_and_new_let_the_nodes_found_a_cluster(run, refused, machine):
    def granted():
        return [permit.is_granted(machine.data / name) for name in ("eu-1", "eu-2")]

    assert granted() == [True, True]
    assert "belongs to a cluster" in refused("install", "orders/eu-1", "--new")
    shutil.rmtree(machine.data)
    assert (run("install", "orders/eu-1").exit_code, granted()) == (0, [False, False])
    assert (run("install", "orders/eu-1", "--new").exit_code, granted()) == (0, [True, True])
    assert "systemctl restart ringleader@eu-1.service" in machine.commands


@pytest.mark.daily
def test_only_new_discards_the_evidence_of_a_prior_cluster(run, machine):
    config, directory = load_config("orders/eu-1/cluster.toml"), machine.data / "eu-1"
    cluster_id = config.identity().cluster_id
    prior_cluster.write_marker(directory, cluster_id)
    for folder in (directory, machine.etc):
        shutil.rmtree(folder)
    assert run("install", "orders/eu-1").exit_code == 0
    config.check_identity(directory, "eu-1")
    assert "eu-1.grown" in prior_cluster.evidence(directory, cluster_id)
    identity.update(directory, {identity.PRIOR_CLUSTER: "eu-9 saw another disk"})
    assert run("install", "orders/eu-1", "--new").exit_code == 0
    assert prior_cluster.evidence(directory, cluster_id) == ""


def test_backups_show_that_a_machine_has_been_installed_before(run, machine, tmp_path, monkeypatch):
    monkeypatch.setattr(folders.Sources, "_unit", lambda *_: "")  # it refuses backups in /tmp
    with open("orders/cluster.toml", "a", encoding="utf-8") as file:
        file.write(f'[backup]\nnodes = ["eu-1"]\ndir = "{tmp_path}/saved"\n')
    run("init", "orders")
    (tmp_path / "saved/eu-1").mkdir(parents=True)
    (tmp_path / "saved/eu-1/orders-20261228T010000Z-0123abcd.backup").touch()
    for folder in (machine.data, machine.etc):
        shutil.rmtree(folder)
    assert run("install", "orders/eu-1", "--overwrite").exit_code == 0
    assert [permit.is_granted(machine.data / name) for name in ("eu-1", "eu-2")] == [False, True]


def test_the_files_of_an_earlier_setup_are_replaced_only_on_request(run, refused, machine):
    shutil.rmtree(machine.data)
    (machine.etc / folders.RECORD).unlink()
    (machine.etc / "password").write_bytes(b"old")
    assert "give --overwrite" in refused("install", "orders/eu-1")
    assert "Installed eu-1, eu-2." in run("install", "orders/eu-1", "--overwrite").stdout
    assert (machine.etc / "password").read_bytes() == Path("orders/password").read_bytes()
    old = machine.etc / "password.old"
    assert (old.read_bytes(), old.stat().st_mode & 0o777) == (b"old", 0o600)


def test_the_error_of_a_node_that_fails_is_shown(run, machine):
    machine.answers["systemctl"] = "SubState=auto-restart\nStatusText=\n"
    machine.answers["journalctl"] = "Started.\nError: no port\nringleader@eu-1.service: Failed.\n"
    result = run("install", "orders/eu-1")
    assert (result.exit_code, result.stdout) == (1, "")
    assert "eu-1 has failed: no port\neu-2 has" in result.stderr


def test_the_operators_own_files_are_installed_as_secrets(run, refused, machine):
    Path("orders/extra").mkdir()
    Path("orders/extra/rclone.conf").write_bytes(b"key")
    run("init", "orders")
    run("install", "orders/eu-1")
    path = machine.etc / "rclone.conf"
    assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b"key", 0o600)
    Path("orders/extra/node.key").touch()
    assert "another name" in refused("init", "orders")


def test_files_that_a_node_refuses_are_not_installed(run, refused, machine):
    run("init", "orders", "--renew")
    machine.error = "it belongs to another cluster"
    assert machine.error in refused("install", "orders/eu-1")


def test_a_mistake_changes_nothing(run, refused, machine):
    prepare(run, "other", machine.data)
    for line, error in {
        "orders": "is no machine's folder",
        "orders/eu-9": "is no machine's folder",
        "orders/eu-3": "this machine has eu-1",
        "other/eu-1": "is of another cluster",
        "orders/eu-1 --join 127.0.0.1:1": "needs --secret",
        "orders/eu-1 --join 127.0.0.1:1 --secret s": "leave out --join",
        "orders/eu-1 --restore orders/ca.pem": "ca.pem",
    }.items():
        assert error in refused("install", *line.split())


def test_an_added_node_must_join_on_its_own_machine(run, refused, machine):
    (machine.data / "eu-1/identity.json").unlink()
    run("init", "orders", "--remove", "eu-1")
    run("init", "orders", "--add", "eu=127.0.0.1", "--add", "eu=192.0.2.1")
    assert "eu-5 must join" in refused("install", "orders/eu-5")
    assert "Is this its machine?" in refused("install", "orders/eu-6")


def test_a_key_is_not_installed_in_a_public_file(refused, machine):
    with open("orders/eu-1/node.pem", "ab") as file:
        file.write(Path("orders/eu-1/node.key").read_bytes())
    assert "has a private key" in refused("install", "orders/eu-1")
