"""`ringleader init` writes what nodes, clients and tools accept, and loses no secret.

cluster/test_operations.py installs its folders, and compares its forecast with real nodes.
"""

import json
import re
import shutil
import ssl
import subprocess
import tomllib
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from click.testing import CliRunner
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from ringleader.cli.app import app
from ringleader.cli.deploy import certificates as issuing
from ringleader.cli.deploy import editing, forecast
from ringleader.limits import MEMORY_WARNING_PART
from ringleader.node import sizing
from ringleader.runtime.config.parse import load_config
from ringleader.runtime.monitor import certificates, space
from ringleader.runtime.peers import authority

pytestmark = pytest.mark.usefixtures("no_syncs")

DOCS = Path(__file__).resolve().parents[2] / "docs/howto"
MACHINES = "eu=10.0.1.1", "us=10.0.2.1", "ap=10.0.3.1"
TRIPS = "--round-trips", "eu-us=80,us-ap=150,eu-ap=180"
INIT = "init", "orders", *MACHINES, *TRIPS
SECRETS = "password", "ca.key", "eu-1/node.key", "eu-1/password"


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    path = tmp_path_factory.mktemp("init") / "orders"
    result = CliRunner().invoke(app, ["init", str(path), *MACHINES, *TRIPS, "--users=eu"])
    assert (result.exit_code, result.stderr) == (0, "")
    return path


@pytest.fixture
def folder(original, tmp_path):
    return shutil.copytree(original, tmp_path / "orders")


def contents(folder):
    files = (path for path in folder.rglob("*") if path.is_file())
    return {path.relative_to(folder).as_posix(): path.read_bytes() for path in files}


def names_in(path):
    certificate = x509.load_pem_x509_certificate(path.read_bytes())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return [str(name.value) for name in names]


def predicted(run, *words):
    return json.loads(run(*words, "--dry-run", "--json").stdout)


@pytest.mark.ci
def test_every_node_accepts_its_folder_without_a_warning(folder):
    for name in ("eu-1", "us-1", "ap-1"):
        config = load_config(folder / name / "cluster.toml")
        assert (config.tls.clients, config.tls.peers, config.leaders) == (True, True, ("eu", "us"))
        assert config.password == (folder / "password").read_text("ascii").strip()
        assert certificates.check_certificate(config, name) == certificates.CertificateProblems()
        assert config.warnings() == []
    assert certificates.check_certificate(config, "eu-1").fatal


def test_the_key_of_the_authority_stays_with_the_operator(folder):
    files = contents(folder)
    assert [name for name, content in files.items() if files["ca.key"] in content] == ["ca.key"]
    assert len({content for name, content in files.items() if name.endswith(".key")}) == 4
    assert all((folder / name).stat().st_mode & 0o077 == 0 for name in (".", *SECRETS))


def test_the_guide_shows_the_real_output(run):
    page = (DOCS / "deploy.md").read_text("utf-8")
    command, shown = re.findall(
        r"ringleader (init orders eu.*?)```\n\n```text\n(.*?)```", page, re.S
    )[0]
    assert shown in run(*command.replace("\\", "").split()).stdout


def test_clients_get_the_service_of_their_datacenter(folder):
    assert "STORE_SERVICE=orders-eu\n" in (folder / "clients/eu.env").read_text("utf-8")


def test_haproxy_gets_the_configuration_that_the_benchmark_of_failover_runs(folder):
    written = (folder / "clients/eu.haproxy.cfg").read_text("utf-8")
    assert f"# haproxy.cfg\n{written}```" in (DOCS / "failover.md").read_text("utf-8")
    assert (
        "=10.0.3.1:6379,10.0.2.1:6379,10.0.1.1:6379" in contents(folder)["clients/ap.env"].decode()
    )


@pytest.mark.soak
@pytest.mark.needs("haproxy", "promtool")
def test_haproxy_and_prometheus_accept_their_files(run, tmp_path):
    run("init", "orders", "eu=::1,nodes=2", "eu=127.0.0.1", "eu=127.0.0.2", "--shards", "1")
    for place, command in (
        ("clients", "haproxy -c -f eu.haproxy.cfg"),
        ("monitoring", "promtool check config prometheus.yml"),
    ):
        subprocess.run(command.split(), cwd=tmp_path / "orders" / place, check=True)


def test_it_asks_until_the_answers_are_valid(run, tmp_path):
    result = run("init", "orders", *MACHINES, input=b"mars\nap\n80\nfar\n180 ms\n150\n")
    assert (result.exit_code, result.stderr.count("Error")) == (0, 2)
    config = load_config(tmp_path / "orders/eu-1/cluster.toml")
    assert (config.leaders, config.round_trips[frozenset(("eu", "ap"))]) == (("ap", "us"), 180)


def test_the_latencies_follow_from_the_round_trips(run, tmp_path):
    found = predicted(run, *INIT, "--users", "all")
    assert found["leaders"] == ["us", "eu"]
    assert found["latency"]["ap"] == {"read_ms": 150, "write_ms": 230}
    assert found["latency_after_loss"]["ap"] == {"read_ms": 180, "write_ms": 360}
    assert found["survives"] == {"machines": 1, "datacenters": 1}
    assert not [*tmp_path.iterdir()]


def test_two_datacenters_survive_the_loss_of_neither(run):
    words = "eu=10.0.1.1", "us=10.0.2.1", "--users=eu", "--round-trips=eu-us=80"
    found = predicted(run, "init", "orders", *words)
    assert found["survives"] == {"machines": 0, "datacenters": 0}
    assert found["latency_after_loss"]["us"]["write_ms"] is None
    assert "add a third datacenter" in str(found["warnings"])


@pytest.mark.parametrize("data", [10**8, 4 * 10**9, 10**11])
def test_the_needs_are_the_least_without_a_warning(run, folder, data):
    needs = predicted(run, *INIT, "--users=eu", f"--data={data}")["machines"]["eu-1"]
    config = load_config(folder / "eu-1/cluster.toml")
    for part, is_enough in ((1, True), (0.97, False)):
        fitted = sizing.fit(config, round(needs["memory_bytes"] * part * 0.75))
        assert (fitted.chosen["memory_bytes_max"] * MEMORY_WARNING_PART >= data) == is_enough
        total = round(needs["disk_bytes"] * part)
        ample = space.ample_bytes(total, space.reserve_bytes(total, [data]))
        assert (total - forecast.node_used_bytes(data) >= ample) == is_enough


@pytest.mark.parametrize("data", [1000, 4 * 10**9])
@pytest.mark.parametrize("nodes", [1, 4])
def test_the_memory_is_shown_with_its_parts(run, data, nodes):
    words = "init", "orders", *(f"eu=10.0.1.{n},nodes={nodes}" for n in (1, 2, 3)), f"--data={data}"
    words += (f"--shards={3 * nodes}",)
    needs = predicted(run, *words)["machines"]["eu-1"]
    assert sum(needs["memory_parts"].values()) == needs["memory_bytes"]
    assert needs["memory_parts"]["data"] == needs["data_bytes"]
    assert min(needs["memory_parts"].values()) > 0
    assert "operating system" in run(*words, "--dry-run").stdout


def test_a_new_datacenter_gets_a_warning(run, folder):
    assert run("init", "orders", "--add=us=10.0.2.2").stderr == ""
    said = run("init", "orders", "--add=uss=10.0.2.3").stderr
    assert "uss is a new datacenter (did you mean 'us'?)" in said
    assert "--remove uss-1" in said


def test_comments_outlast_a_replacement_and_a_restore(run, folder):
    file = folder / "cluster.toml"
    text = file.read_text("utf-8").replace("shards = 1", "shards = 1 # few")
    for name in ("eu-1", "us-1"):
        text = text.replace(
            f'[[nodes]]\nname = "{name}"', f'# rack {name}\n[[nodes]]\nname = "{name}"'
        )
    text += '\n# hourly\n[backup]\nnodes = [\n  # near\n  "eu-1",\n]  # who\ndir = "/srv/saved"\n'
    file.write_text(text, "utf-8")
    run("init", "orders", "--replace=eu-1=10.0.1.2")
    run("init", "orders", "--for-restore", "--shards=6")
    now = (folder / "eu-2/cluster.toml").read_text("utf-8")
    assert now.endswith('# hourly\n[backup]\n# near\nnodes = ["eu-2"]  # who\ndir = "/srv/saved"\n')
    assert "shards = 6  # few\n" in now
    assert '# rack us-1\n[[nodes]]\nname = "us-1"' in now
    assert "eu-1" not in now


@pytest.mark.parametrize(
    "text",
    [
        'backup = { nodes = ["a"], dir = "#x" } # note\n[[nodes]]\nname = "a"\n',
        'backup.nodes = ["a"] # note\r\nbackup.dir = "#x"\r\n[[nodes]]\r\nname = "a"',
        'nodes = [{ name = "a" }]\n[backup] # note\ndir = """\n#x"""\n"nodes" = ["a"]\n',
        '# note\n[[nodes]]\nname = "a"\n',
    ],
)
def test_any_way_to_write_the_file_keeps_its_comments(text):
    settings = {"backup": {"nodes": ["b"], "dir": "#x"}, "nodes": [{"name": "a"}, {"name": "b"}]}
    result = editing.edited(text, settings)
    assert (tomllib.loads(result), result.count("# note")) == (settings, 1)


@pytest.mark.parametrize(
    ("words", "shards"),
    [
        ((*MACHINES, *TRIPS, "--users=eu"), 1),
        (("eu=10.0.1.1", "us=10.0.2.1,nodes=4", "ap=10.0.3.1", *TRIPS, "--users=us"), None),
        (("eu=10.0.1.1", "eu=10.0.1.2", "eu=10.0.1.3"), 1),
        (("eu=10.0.1.1", "eu=10.0.1.2", "eu=10.0.1.3", "--replicas=1"), None),
        (("eu=10.0.1.1", "eu=10.0.1.2", "eu=10.0.1.3", "eu=10.0.1.4"), None),
        ((*MACHINES, *TRIPS, "--users=eu", "--shards=6"), 6),
    ],
)
def test_a_cluster_gets_one_shard_unless_nodes_would_be_idle(run, words, shards):
    result = run("init", "orders", *words, "--dry-run")
    assert f"and {shards} shard" in result.stdout if shards else "--shards is" in result.stderr
    assert ("MGET is not atomic" in result.stdout + result.stderr) == (shards != 1)


def test_several_nodes_share_a_machine_but_no_shard(run, tmp_path):
    words = [f"eu=db{n}.example.com,nodes=3" for n in (1, 2, 3)] + ["--shards=9"]
    assert predicted(run, "init", "big", *words)["survives"] == {"machines": 1, "datacenters": 0}
    run("init", "big", *words, "--tls-name", "store.example.com", "--tls-name", "10.9.9.9")
    own = tmp_path / "big/eu-4"
    hosts = ["db2.example.com", "store.example.com", "10.9.9.9"]
    assert names_in(own / "node.pem") == ["eu-4", "eu-5", "eu-6", *hosts]
    assert "MemoryMax=25%" in (own / "ringleader@.service").read_text("utf-8")
    assert load_config(own / "cluster.toml").node("eu-6").port == 6383


def test_renewing_changes_only_the_certificates(run, folder):
    before = contents(folder)
    assert "up to date" in run("init", "orders").stdout
    run("init", "orders", "--renew", "--dry-run")
    assert contents(folder) == before
    run("init", "orders", "--tls-name", "store.example.com", "--days", "3650")
    changed = {name for name, content in contents(folder).items() if content != before[name]}
    assert changed == {"nodes.toml", "eu-1/node.pem", "us-1/node.pem", "ap-1/node.pem"}
    run("init", "orders", "--renew")
    assert "store.example.com" in names_in(folder / "us-1/node.pem")
    ssl.create_default_context().load_cert_chain(folder / "us-1/node.pem", folder / "us-1/node.key")


def certificate(path):
    return x509.load_pem_x509_certificate(path.read_bytes())


def days_left(path):
    return round((certificate(path).not_valid_after_utc - datetime.now(UTC)) / timedelta(days=1))


def test_certificates_last_as_long_as_their_authority_unless_the_folder_has_days(run, folder):
    assert days_left(folder / "eu-1/node.pem") == days_left(folder / "ca.pem") == 3650
    run("init", "orders", "--days", "820")
    assert days_left(folder / "eu-1/node.pem") == 820
    run("init", "orders", "--renew", "--add=eu=10.0.1.2")
    assert days_left(folder / "eu-1/node.pem") == days_left(folder / "eu-2/node.pem") == 820
    assert b"days" not in contents(folder)["eu-1/nodes.toml"]  # 0.13.0 would not install it
    run("init", "orders", "--days", "3650")
    assert days_left(folder / "eu-1/node.pem") == 3650


@pytest.mark.parametrize(("given", "shown"), [(820, 820), (1, 1), (365, None), (3650, None)])
def test_a_certificate_shows_the_days_that_a_rebuild_keeps(run, folder, given, shown):
    run("init", "orders", "--days", str(given))
    assert issuing.chosen_days((folder / "eu-1/node.pem").read_bytes()) == shown


def test_the_days_of_another_issuer_are_not_kept(folder):
    end_the_authority(folder, 999, authority.common_name("own"))
    signer = issuing.Signer((folder / "ca.key").read_bytes(), (folder / "ca.pem").read_bytes())
    assert issuing.chosen_days(signer.issue(issuing.new_key(), ["eu-1"], 90)) is None


@pytest.mark.parametrize("days", ["0", "true", '"820"', "3651"])
def test_bad_days_in_the_folder_are_refused(refused, folder, days):
    path = folder / "nodes.toml"
    path.write_text(f"days = {days}\n{path.read_text('utf-8')}", "utf-8")
    assert "days: must be a number from 1 to 3650" in refused("init", "orders")


def end_the_authority(folder, days, name=None):
    """Give the folder's authority this many more days, and perhaps another name."""
    key = load_pem_private_key((folder / "ca.key").read_bytes(), None)
    name, now = name or certificate(folder / "ca.pem").subject, datetime.now(UTC)
    valid = now - timedelta(days=99), now + timedelta(days=days)
    (folder / "ca.pem").write_bytes(authority.sign(key, name, key.public_key(), name, 1, valid))
    return certificate(folder / "ca.pem")


@pytest.mark.parametrize("days", [5, -5])
def test_renewing_extends_the_authority_and_keeps_the_other_ones(run, folder, days):
    old, earlier = end_the_authority(folder, days), certificate(folder / "eu-1/node.pem")
    other = issuing.new_authority("other", issuing.new_key())
    (folder / "ca.pem").write_bytes(other + (folder / "ca.pem").read_bytes())
    said = run("init", "orders", "--renew").stdout
    assert f"valid only until {old.not_valid_after_utc:%F}" in said
    trusted = contents(folder)["clients/ca.pem"]
    assert trusted == contents(folder)["us-1/ca.pem"] == contents(folder)["ca.pem"]
    assert trusted.startswith(other)
    _, new = x509.load_pem_x509_certificates(trusted)
    assert days_left(folder / "eu-1/node.pem") == 3650
    # The machines and the clients may get their files in any order.
    earlier.verify_directly_issued_by(new)
    certificate(folder / "eu-1/node.pem").verify_directly_issued_by(old)


def test_an_authority_of_the_user_is_not_extended(run, refused, folder):
    own = end_the_authority(folder, 100, authority.common_name("the company"))
    assert "extended" not in run("init", "orders", "--renew").stdout
    assert (certificate(folder / "ca.pem"), days_left(folder / "eu-1/node.pem")) == (own, 100)
    end_the_authority(folder, 20)
    before = contents(folder)
    assert "put a later certificate of it" in refused("init", "orders", "--renew")
    assert contents(folder) == before


def test_an_edit_reaches_all_machines_without_the_key_of_the_authority(run, refused, folder):
    (folder / "ca.key").unlink()
    with (folder / "cluster.toml").open("a", encoding="utf-8") as file:
        file.write('# hourly\n[backup]\nnodes = ["eu-1"]\ndir = "/srv/saved"\n')
    assert "eu-1, us-1, ap-1" in run("init", "orders").stdout
    assert b"# hourly" in contents(folder)["ap-1/cluster.toml"]
    assert b"=/var/lib/ringleader -/srv/saved\n" in contents(folder)["eu-1/ringleader@.service"]
    assert "put the authority's key back" in refused("init", "orders", "--renew")


def test_a_replacement_gets_a_new_name_and_the_duties_of_the_old_node(run, folder):
    with (folder / "cluster.toml").open("a", encoding="utf-8") as file:
        file.write('[backup]\nnodes = ["eu-1"]\ndir = "/srv/saved"\n')
    assert "cluster replace eu-1 eu-2" in run("init", "orders", "--replace=eu-1=10.0.1.2").stdout
    assert "cluster replace eu-2 eu-3" in run("init", "orders", "--replace=eu-2=10.0.1.2").stdout
    assert "cluster add us-2 --dc us" in run("init", "orders", "--add=us=10.0.2.2").stdout
    assert "cluster remove us-1" in run("init", "orders", "--remove=us-1").stdout
    assert (
        "10.0.1.2:6381,10.0.2.2:6379,10.0.3.1:6379" in contents(folder)["clients/eu.env"].decode()
    )
    assert {it.name for it in (folder / "removed").iterdir()} == {"eu-1", "eu-2", "us-1"}
    config = load_config(folder / "eu-3/cluster.toml")
    assert ([it.name for it in config.nodes], config.backup.nodes) == (
        ["eu-1", "us-1", "ap-1"],
        ("eu-3",),
    )
    run("init", "orders", "--for-restore", "--shards=6")
    settings = tomllib.loads(contents(folder)["ap-1/cluster.toml"].decode())
    assert [it["name"] for it in settings["nodes"]] == ["ap-1", "eu-3", "us-2"]
    assert settings["shards"] == 6


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("orders eu=10.0.1.1", "may have the secrets"),
        ("orders/eu-1", "no operator's folder"),
        ("new", "also name its machines"),
        ("a/.. eu=10.0.1.1", "the cluster gets this name"),
        ("new 10.0.1.1", "DATACENTER=HOST"),
        ("new eu=h,size=2", "DATACENTER=HOST"),
        ("new e_u=h", "name the datacenter"),
        ("new eu=h,nodes=0", "1 to 25 nodes"),
        *((f"new eu={it}", "no IP address") for it in ("", "h:1", "0.0.0.0", "10.0.1.256", "ü")),
        ("new eu=h us=H", "has the node eu-1 already"),
        ("new eu=h --replicas 3", "replicas"),
        ("new eu=h --tls-name eu-1", "could pose as"),
        ("new eu=h --data much", "invalid amount"),
        ("new eu=h --renew", "for an existing folder"),
        ("new eu=a us=b", "give --users"),
        ("new eu=a us=b --users eu", "give --round-trips"),
        ("new eu=a us=b --users ue", "no datacenter 'ue'"),
        ("new eu=a us=b ap=c --users eu --round-trips eu-us=1", "no round trip for ap-eu"),
        ("new eu=a us=b --users eu --round-trips eu-us=nan", "a number of ms"),
        ("orders --rebuild", "is not empty"),
        ("new --rebuild eu=h", "leave them out"),
        ("new --rebuild --renew", "does not go with --rebuild"),
        ("new --config orders/cluster.toml", "needs --rebuild"),
        ("new --rebuild --config orders/cluster.toml", "has a cluster map"),
        ("orders --users eu", "for a new cluster"),
        ("orders --add eu=10.0.2.1", "has the node us-1 already"),
        ("orders --replace eu-1", "also give the new host"),
        ("orders --replace eu-1=10.0.1.1", "Install its folder on the empty machine"),
        ("orders --remove eu-2", "no machine 'eu-2'"),
        ("orders --remove eu-1 --for-restore", "unknown datacenter"),
    ],
)
def test_bad_input_changes_nothing(refused, folder, line, error):
    assert error in refused("init", *line.split())


@pytest.mark.parametrize(
    ("name", "text", "error"),
    [
        ("cluster.toml", "round_trips = { eu.us = 1 }\n", "move it above the file's first [table]"),
        ("nodes.toml", "prot = 1\n", "unknown key"),
        ("password", "a\nb\n", "more than two lines"),
    ],
)
def test_a_wrong_edit_is_not_passed_on(refused, folder, name, text, error):
    with (folder / name).open("a", encoding="utf-8") as file:
        file.write(text)
    assert error in refused("init", "orders")


def test_the_key_of_another_authority_signs_nothing(refused, folder):
    (folder / "ca.key").write_bytes((folder / "eu-1/node.key").read_bytes())
    assert "no authority in ca.pem" in refused("init", "orders", "--renew")


def test_the_authoritys_key_reaches_no_machine(refused, folder):
    key, cert = ((folder / name).read_bytes() for name in ("ca.key", "ca.pem"))
    for content in (cert + key, b""):
        (folder / "ca.pem").write_bytes(content)
        assert "and no key" in refused("init", "orders")
    (folder / "ca.pem").write_bytes(cert)
    (folder / "extra").mkdir()
    (folder / "extra/ca.key.old").write_bytes(key)
    assert "has the authority's key" in refused("init", "orders")


def test_backups_do_not_end_unnoticed(run, refused, folder):
    text = (folder / "cluster.toml").read_text("utf-8") + '[backup]\nnodes = ["eu-1"]\n'
    (folder / "cluster.toml").write_text(text + 'dir = "/var/tmp/backups"\n', "utf-8")
    assert "outside /tmp" in refused("init", "orders")
    (folder / "cluster.toml").write_text(text + 'dir = "/srv/backups"\n', "utf-8")
    assert run("init", "orders").stderr == ""
    assert "takes no backups" in run("init", "orders", "--remove", "eu-1").stderr


def test_a_restore_may_have_other_datacenters_than_the_first_start(run, refused, folder):
    run("init", "orders", "--add", "sa=10.0.4.1")
    assert "round_trips.eu.sa" in refused("init", "orders", "--for-restore")
    file, table = folder / "cluster.toml", "[round_trips]\n"
    trips = "sa = { eu = 190, us = 120, ap = 300 }\n"
    file.write_text(file.read_text("utf-8").replace(table, table + trips), "utf-8")
    assert run("init", "orders", "--for-restore").exit_code == 0
    assert load_config(folder / "sa-1/cluster.toml").node("sa-1").dc == "sa"
