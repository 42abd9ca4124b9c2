"""The guides to deployment, backups, changes, repairs and upgrades work, as does examples/week.sh.

cluster/datacenters.py says how to run the guides from wheels.
"""

import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from itertools import combinations
from pathlib import Path

import pytest
from cluster import debian, releases, wan
from cluster.datacenters import OUTSIDE, PYTHON, UNIT, Operator, routed
from cluster.machines import RINGLEADER, install, need
from cluster.processes import ROOT, Connection, inside, socket_in, wait_until
from support.needs import give_up

import ringleader
from ringleader.cli.deploy import forecast

sys.path.append(str(ROOT))

from bench.failover import clients

pytestmark = pytest.mark.soak

FIRST = {"eu-1": "10.0.1.1", "us-1": "10.0.2.1", "ap-1": "10.0.3.1"}
MACHINES = {"own": "10.0.4.1", **FIRST}
DCS = [name[:2] for name in FIRST]
INIT = "ringleader init orders eu="
WAIT = "ringleader status --wait 300"
#: The most that the fastest of several commands may take beyond the forecast. A further round
#: trip between any two datacenters would add more.
LATENCY_SLACK_MS = 60
#: A remote for rclone that encrypts, on a WebDAV server on the operator's computer.
RCLONE = """
mkdir vault
systemd-run rclone serve webdav /root/vault --addr 10.0.4.1:8080
rclone --config rclone.conf config create storage webdav url=http://10.0.4.1:8080
rclone --config rclone.conf config create vault crypt remote=storage: password=sesame
"""


@pytest.fixture
def newcomer(tmp_path: Path) -> Iterator[Operator]:
    """A reader without machines, and the round trips of deploy.md."""
    debian.base()
    if reason := wan.missing():
        pytest.skip(reason)
    guides = (f"howto/{it}" for it in ("deploy", "backup", "repair", "change"))
    with Operator(tmp_path, *guides, "upgrade") as it:
        trips = re.findall(r"(\w+)-(\w+)=(\d+)", it.block(INIT))
        assert {frozenset(pair) for *pair, _ in trips} == {*map(frozenset, combinations(DCS, 2))}
        for one, other, ms in trips:
            it.wan.round_trip(one, other, int(ms))
            if one == "eu":
                it.wan.round_trip(OUTSIDE, other, int(ms))
        yield it


@pytest.fixture
def reader(newcomer: Operator) -> Operator:
    """A reader with machines that have the software."""
    for name, host in MACHINES.items():
        newcomer.new_machine(name, host)
    return newcomer


@pytest.fixture
def operator(reader: Operator) -> Operator:
    """A reader who has followed deploy.md."""
    deploy(reader)
    return reader


def deploy(reader: Operator) -> None:
    reader.follow(INIT)
    for name in FIRST:
        hand_out(reader, name)
    # A busy machine gets more time than the page gives.
    reader.follow("ringleader status --wait 60", "eu-1", wait="300")
    reader.follow("cluster user shop", "us-1")
    reader.copy("shop.password", "us-1", "own")
    reader.run("cp orders/clients/ca.pem .")
    own, example = reader.machines["own"], routed(reader.block("import Redis"))
    client = [*inside(own.namespace), sys.executable, "-c", example]  # this Python has redis-py
    subprocess.run(client, cwd=own.home, pass_fds=[own.namespace], check=True)


def hand_out(operator: Operator, name: str) -> None:
    operator.follow_for("scp -r orders/eu-1", name, on="own")
    assert "warning" not in operator.follow_for("ringleader install eu-1", name)


def connect(operator: Operator, name: str, db: int = 0) -> Connection:
    """Connect as the guide's user to a machine's first node, from the same datacenter."""
    machine, home = operator.machines[name], operator.machines["own"].home
    context = ssl.create_default_context(cafile=home / "ca.pem")
    with socket_in(machine.namespace) as sock:
        sock.settimeout(30)
        sock.connect((machine.host, 6379))
        connection = Connection(context.wrap_socket(sock, server_hostname=machine.host))
    password = (home / "shop.password").read_text("utf-8").strip()
    assert connection.call("AUTH", "shop", password) == connection.call("SELECT", db) == b"OK"
    return connection


def has_its_data(operator: Operator, name: str) -> None:
    operator.run(WAIT, name)
    with connect(operator, name) as client:
        assert client.call("GET", "greeting") == b"hello"


def takes_as_predicted(operator: Operator, name: str, predicted: dict[str, float]) -> None:
    """Compare the fastest of several commands with the forecast, so that a busy machine passes."""

    def fastest_ms(*command: object) -> float:
        times = []
        for _ in range(5):
            began = time.perf_counter()
            if not isinstance(client.call(*command), Exception):
                times.append(1000 * (time.perf_counter() - began))
        return min(times, default=-1)

    def agrees() -> bool:
        found = {"write_ms": fastest_ms("SET", "probe", 1), "read_ms": fastest_ms("GET", "probe")}
        print(f"{name}: predicted {predicted}, measured {found}")
        return all(0 <= found[key] - ms <= LATENCY_SLACK_MS for key, ms in predicted.items())

    with connect(operator, name) as client:
        wait_until(agrees, f"the latencies at {name} are those of the forecast", 120)


def needs_what_was_predicted(operator: Operator) -> None:
    """Write 20 MB in eu, and compare the traffic to ap and the disk in eu with the forecast."""

    def received_bytes() -> int:
        return int(operator.run("grep wan0 /proc/net/dev", "ap-1").split(":")[1].split()[0])

    before, written = received_bytes(), 0
    with connect(operator, "eu-1", db=9) as client:
        wait_until(lambda: client.call("SET", "first", 1) == b"OK", "the database exists")
        for batch in range(40):
            commands = [("SET", f"{batch:03}:{at:03}", os.urandom(1000)) for at in range(500)]
            client.send(*commands)
            written += sum(1007 for _ in commands if client.reply() == b"OK")
        operator.run(WAIT, "eu-1")
        sent = received_bytes() - before
        used = int(operator.run("du -sB1 /var/lib/ringleader/eu-1", "eu-1").split()[0])
        print(f"written {written}, on the link {sent}, on the disk {used}")
        assert 10**7 < written < sent < written * forecast.TRAFFIC_FACTOR
        assert written < used < forecast.node_used_bytes(written)
        for batch in range(40):
            client.call("DEL", *(f"{batch:03}:{at:03}" for at in range(500)))


def back_up_off_the_site(operator: Operator, keep: int = 48) -> None:
    """Schedule backups with a copy, at a shorter interval than the page's."""
    operator.run(RCLONE)
    operator.follow("cp rclone.conf")
    table = operator.block("[backup]").replace("3600", "20") + operator.block("command = [")
    table = table.replace("48", str(keep))
    operator.run(f"cat >>orders/cluster.toml <<'END'\n{table}END")
    operator.follow("ringleader init orders\n")
    for name in FIRST:
        hand_out(operator, name)
    for name in FIRST:
        operator.follow_for("systemctl restart ringleader@eu-1", name)


def replace_eu(operator: Operator) -> None:
    assert "ringleader cluster replace eu-1 eu-2" in operator.follow("orders --replace eu-1")
    operator.new_machine("eu-2", "10.0.1.2")
    operator.follow_for("scp -r orders/eu-1", "eu-2", on="own")
    printed = operator.follow("cluster replace eu-1", "us-1").splitlines()[-1]
    assert printed.startswith("ringleader install eu-2 --join ")
    operator.run(printed, "eu-2")
    operator.follow("status --watch", "eu-2")
    operator.run(WAIT, "eu-2")


def copied(operator: Operator, name: str) -> list[str]:
    """Return the names of the backups that a node has copied off the site, oldest first."""
    log = operator.run(f"journalctl -o cat -u ringleader@{name} | grep 'backup copied' || :", name)
    return re.findall(r"orders-[\w-]+\.backup", log)


def next_copy(operator: Operator, name: str) -> str:
    """Wait until a node has copied a backup that began after this call, and return its name."""
    after = f"orders-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime(time.time() + 1))}"
    newer = lambda: [it for it in copied(operator, name) if it > after]  # noqa: E731
    return wait_until(newer, f"{name} has copied a backup", 300, step=2)[0]


def restore(operator: Operator, names: list[str], backup: str) -> None:
    """Restore a remote copy, after the data and the local backups are gone."""
    for name in names:
        operator.follow_for("us-1.old", name)
        operator.run("rm -rf /var/backups/ringleader/*", name)
    assert backup in operator.follow("lsf vault:")
    assert "verified" in operator.run(
        re.sub(r"orders-\S+\.backup", backup, operator.block("copyto"))
    )
    operator.follow("--for-restore")
    for name in names:
        operator.follow_for("scp -r orders/eu-1", name, on="own")
        operator.copy("orders.backup", "own", name)
    token = re.findall(r"--token (\d+)", operator.follow("install us-1 --restore", "us-1"))[0]
    for name in (it for it in names if it != "us-1"):
        operator.follow_for("orders.backup --token", name, token=token)
    for name in names:
        operator.follow_for("systemctl start ringleader@us-1", name)


def test_a_datacenter_is_lost_and_replaced_and_a_remote_copy_is_restored(
    operator: Operator,
) -> None:
    def runs_jobs() -> None:
        def has_run_more() -> bool:
            celery.keep_worker()
            return sum(when > since for when in celery.noted("ran").values()) >= 5

        since = time.time()
        wait_until(has_run_more, "the worker runs jobs", 180, step=0.25)

    if reason := clients.missing(["celery"]):
        give_up(reason)
    home = operator.machines["own"].home
    expected = json.loads(operator.run(f"{operator.block(INIT).strip()} --dry-run --json"))
    for name in FIRST:
        takes_as_predicted(operator, name, expected["latency"][name[:2]])
    needs_what_was_predicted(operator)
    back_up_off_the_site(operator)

    hosts, files = [*map(routed, FIRST.values())], {"ca.pem": (home / "ca.pem").read_text("ascii")}
    password = (home / "shop.password").read_text("ascii").strip()
    celery = clients.Application("celery", operator.folder / "celery", hosts, files, password)
    with closing(celery):
        celery.start(operator.wan.namespace(OUTSIDE))
        runs_jobs()
        operator.wan.cut("eu")
        operator.machines.pop("eu-1").cut_power()
        runs_jobs()
        for name in ("us-1", "ap-1"):
            takes_as_predicted(operator, name, expected["latency_after_loss"][name[:2]])
        operator.wan.heal()
        replace_eu(operator)
        takes_as_predicted(operator, "eu-2", expected["latency"]["eu"])
        runs_jobs()
        celery.stop_writer()

        def has_run_all() -> bool:
            celery.keep_worker()
            # Celery can lose the job that its worker was taking when the connection broke.
            return len(celery.noted("acknowledged").keys() - celery.noted("ran").keys()) <= 1

        wait_until(has_run_all, "the worker has run the acknowledged jobs", 300, step=0.25)

    with connect(operator, "eu-2") as client:
        assert client.call("SET", "last", "after the replacement") == b"OK"
    backup = next_copy(operator, "eu-2")
    stored = [path.read_bytes() for path in (home / "vault").iterdir()]
    assert stored
    assert not any(b"greeting" in content for content in stored)
    restore(operator, ["eu-2", "us-1", "ap-1"], backup)
    assert b"greeting" in (home / "orders.backup").read_bytes()
    has_its_data(operator, "ap-1")
    with connect(operator, "eu-2") as client:
        assert client.call("GET", "last") == b"after the replacement"
    operator.follow("--renew")
    for words in ("orders.backup --verify", "--copy-of"):
        operator.follow(words)
    for words in ("ringleader backup orders.backup\n", "systemctl disable"):
        operator.block(words)  # the next tests have these
    operator.block("rediss://staging")  # test_transfer_redis.py runs it
    assert operator.unused["deploy"] == operator.unused["backup"] == set()


def shown(operator: Operator, name: str, key: str) -> str:
    """Return a property of a node's unit."""
    return operator.run(f"systemctl show --value -p {key} ringleader@{name}", name).strip()


def reboot_all(operator: Operator) -> None:
    operator.machines["eu-1"].reboot()
    has_its_data(operator, "eu-1")
    for name in FIRST:
        operator.machines[name].cut_power()
    for name in FIRST:
        operator.machines[name].boot()
    has_its_data(operator, "us-1")


def lose_a_machine(operator: Operator) -> None:
    operator.machines["ap-1"].cut_power()
    operator.new_machine("ap-1", FIRST["ap-1"])
    hand_out(operator, "ap-1")
    has_its_data(operator, "ap-1")


def lose_all_disks(operator: Operator) -> None:
    """The nodes wait until they are told to begin anew, and even then keep the old backups."""
    for name in FIRST:
        operator.run(f"systemctl stop ringleader@{name}; rm -r /var/lib/ringleader/*", name)
    backups = operator.run("ls /var/backups/ringleader/eu-1", "eu-1").split()
    for name in FIRST:
        operator.machines[name].reboot()
    assert "its data is gone" in operator.run("ringleader install us-1", "us-1")
    said = operator.run("ringleader status --wait 15", "eu-1", code=1)
    assert all(f"ringleader install {name} --new" in said for name in FIRST)
    for name in FIRST:
        operator.run(f"ringleader install {name} --new", name)
    operator.run(WAIT, "eu-1")
    assert "belongs to a cluster" in operator.run("ringleader install eu-1 --new", "eu-1", code=2)
    next_copy(operator, "eu-1")  # the deletions come before the copy
    assert {*backups} < {*operator.run("ls /var/backups/ringleader/eu-1", "eu-1").split()}
    assert "of an earlier cluster" in operator.run("ringleader status", "us-1")


def test_machines_are_rebooted_and_wiped_and_a_backup_is_restored(operator: Operator) -> None:
    back_up_off_the_site(operator, keep=1)
    reboot_all(operator)
    lose_a_machine(operator)
    backup = next_copy(operator, "eu-1")
    lose_all_disks(operator)
    restore(operator, [*FIRST], backup)
    has_its_data(operator, "ap-1")
    operator.follow("systemctl disable", "eu-1")
    left = "find / -xdev -name '*ringleader*' ! -name '*.whl' ! -path '/opt/clone/*' -prune | sort"
    assert operator.run(left, "eu-1").split() == ["/var/backups/ringleader", "/var/lib/ringleader"]
    operator.run("pgrep -u ringleader", "eu-1", code=1)


def freeze_a_node(operator: Operator) -> None:
    """The watchdog restarts a frozen node, but spares one that starts slowly or runs."""
    assert shown(operator, "us-1", "WatchdogUSec") == "1min"
    # The node's start waits for its password, which comes through a pipe.
    operator.run(
        """systemctl stop ringleader@us-1
        cd /etc/systemd/system; mkdir ringleader@.service.d
        printf '[Service]\\nWatchdogSec=20\\n' >ringleader@.service.d/short.conf
        cd /etc/ringleader; mv password real; mkfifo pipe; ln pipe password
        systemctl daemon-reload; systemctl start ringleader@us-1
        exec 3>pipe; sleep 22; mv real password; cat password >&3""",
        "us-1",
    )
    has_its_data(operator, "us-1")
    time.sleep(22)
    assert [shown(operator, "us-1", key) for key in ("NRestarts", "WatchdogUSec")] == ["0", "20s"]
    operator.run(f"kill -STOP {shown(operator, 'us-1', 'MainPID')}", "us-1")
    wait_until(lambda: shown(operator, "us-1", "NRestarts") == "1", "it is restarted", 120, step=1)
    has_its_data(operator, "us-1")


def start_haproxy(operator: Operator) -> None:
    operator.run(
        """cp orders/clients/eu.haproxy.cfg /etc/haproxy/haproxy.cfg
        cp orders/clients/ca.pem /etc/haproxy/; systemctl restart haproxy"""
    )
    assert operator.run("pgrep -c -u haproxy haproxy") == "1\n"
    login = "--no-auth-warning --user shop --pass $(cat shop.password)"
    assert operator.run(f"redis-cli {login} get greeting") == "hello\n"


def lose_the_folder(operator: Operator) -> None:
    """A rebuilt folder renews the certificates, and no node restarts."""
    pids = [shown(operator, name, "MainPID") for name in FIRST]
    operator.run("rm -r orders")
    assert "warning" not in operator.follow("--rebuild", "ap-1")
    operator.copy("orders", "ap-1", "own")
    for name in FIRST:
        operator.follow_for("scp -r orders/eu-1", name, on="own")
        assert "--keep-certificate" in operator.run(f"ringleader install {name}", name, code=2)
        operator.run(f"ringleader install {name} --keep-certificate", name)
    operator.run("cp orders/clients/ca.pem .")
    for name in FIRST:
        operator.run(f"ringleader install {name}", name)
        has_its_data(operator, name)
    renew(operator)
    assert [shown(operator, name, "MainPID") for name in FIRST] == pids
    # From here on, the client trusts only the new authority.
    operator.run("sed -i '1,/END CERTIFICATE/d' ca.pem")
    operator.follow_for("systemctl restart ringleader@eu-1", "eu-1")
    has_its_data(operator, "eu-1")


def test_haproxy_the_watchdog_and_a_lost_folder(operator: Operator) -> None:
    for part in (start_haproxy, lose_the_folder, freeze_a_node):
        part(operator)


def test_install_says_why_a_node_cannot_run(reader: Operator) -> None:
    names = {name: f"{name[:2]}.test" for name in FIRST}
    init = reader.block(INIT)
    for name, host in FIRST.items():
        init = init.replace(host, names[name])
        lines = (f"{'127.0.1.1' if it == name else FIRST[it]} {names[it]}" for it in FIRST)
        reader.run("".join(f"echo {line} >>/etc/hosts\n" for line in lines), name)
    reader.run(init)
    reader.follow_for("scp -r orders/eu-1", "eu-1", on="own")
    assert "loopback address 127.0.1.1" in reader.run("ringleader install eu-1", "eu-1", code=2)
    reader.run(
        """sed -i '/^host = /a bind = "0.0.0.0"' orders/cluster.toml; ringleader init orders"""
    )
    reader.follow_for("scp -r orders/eu-1", "eu-1", on="own")
    reader.run("systemd-run -u other --socket-property ListenStream=6379 true", "eu-1")
    said = reader.run("ringleader install eu-1", "eu-1", code=1)
    assert "address already in use" in said
    assert "Installed" not in said
    reader.run("systemctl stop other.socket", "eu-1")
    for name in FIRST:
        hand_out(reader, name)
    reader.run(WAIT, "eu-1")


def renew(operator: Operator) -> None:
    def certificate() -> bytes:
        with connect(operator, "us-1") as client:
            return client.sock.getpeercert(binary_form=True)

    before = certificate(), shown(operator, "us-1", "MainPID")
    operator.follow("--renew")
    hand_out(operator, "us-1")
    wait_until(lambda: certificate() != before[0], "the node has its new certificate")
    assert shown(operator, "us-1", "MainPID") == before[1]


def repair_a_node(operator: Operator) -> None:
    operator.follow("ap-1.lost", "ap-1")
    by_hand = operator.block("--refetch").strip()
    operator.run(
        f"""systemctl stop ringleader@ap-1
        {by_hand} 2>>ap-1.log &
        {WAIT}
        kill $!; wait $! || true
        systemctl start ringleader@ap-1""",
        "ap-1",
    )
    has_its_data(operator, "ap-1")
    operator.run("systemctl stop ringleader@ap-1", "ap-1")
    operator.follow("later.backup", "ap-1")
    operator.run("mkdir -p /mnt/snapshot && cp -a /var/lib/ringleader/ap-1 /mnt/snapshot", "ap-1")
    operator.follow("snapshot.backup", "ap-1")
    operator.run("rm -r /var/lib/ringleader /etc/ringleader", "ap-1")
    hand_out(operator, "ap-1")
    has_its_data(operator, "ap-1")


def change(operator: Operator) -> None:
    operator.follow("cluster drain", "eu-1")
    operator.run("ringleader cluster drain us-1 --for 0", "eu-1")
    said = operator.follow("orders --add us=", add="us=10.0.2.2,nodes=2")
    operator.new_machine("us-2", "10.0.2.2")
    operator.follow_for("scp -r orders/eu-1", "us-2", on="own")
    first, second = re.findall(r"ringleader cluster add .*", said)
    assert first.startswith(operator.block("cluster add us-2").strip())
    for invitation in (first, second):
        operator.run(operator.run(invitation, "eu-1").splitlines()[-1], "us-2")
        operator.follow("status --watch", "us-2")
    assert "MemoryMax=37%" in operator.run(f"cat {UNIT}", "us-2")
    operator.follow("cluster split", "us-2")
    operator.run("ringleader cluster remove us-3", "eu-1")
    operator.follow("cluster remove us-2", "eu-1")
    operator.follow("orders --remove us-2")
    has_its_data(operator, "eu-1")
    for name in ("eu-1", "us-2"):
        assert operator.run("find /var/lib/ringleader ! -user ringleader", name) == ""
    operator.machines.pop("us-2").cut_power()


def lose_the_majority(operator: Operator) -> None:
    for name in ("us-1", "ap-1"):
        operator.machines.pop(name).cut_power()
    operator.follow("ringleader status\n", "eu-1")
    for words in ("ap-1 --dry-run", "ap-1 --accept-loss"):
        operator.follow(words, "eu-1")
    has_its_data(operator, "eu-1")
    assert "the loss of one node can stop" in operator.run("ringleader status", "eu-1")
    operator.run("systemctl stop ringleader@eu-1", "eu-1")
    operator.follow("rescued.backup --accept-loss", "eu-1")


def test_the_guides_to_changing_and_repairing(operator: Operator) -> None:
    operator.follow("ringleader backup orders.backup\n", "ap-1")
    assert operator.run("systemd-analyze verify ringleader@us-1.service", "us-1") == ""
    for part in (renew, repair_a_node, change, lose_the_majority):
        part(operator)
    # Other tests have these, `change` runs the printed form of --join, and the tests of copies
    # have the new addresses.
    elsewhere = r"init orders\n|systemctl restart|replace eu-1|--join|--rebuild|host=10\."
    unused = operator.unused["change"] | operator.unused["repair"]
    assert [it for it in unused if not re.search(elsewhere, it)] == []


def build_last_release(own: debian.Debian, sources: Path) -> None:
    """Write the last release's wheels to `old/wheels`, as plain Python."""
    releases.check_out(releases.LAST, sources)
    pip = sys.executable, "-m", "pip", "--quiet"
    build = "wheel", "--no-deps", "--no-build-isolation", "."
    subprocess.run(
        [*pip, *build], cwd=sources, env=os.environ | {"RINGLEADER_PURE": "1"}, check=True
    )
    (wheel,) = sources.glob("*.whl")
    fetch = "download", "--only-binary", ":all:", f"{wheel}[node]"
    subprocess.run([*pip, *fetch, "--dest", own.home / "old/wheels"], check=True)


def test_the_guide_to_an_upgrade_and_its_rollback(newcomer: Operator) -> None:
    def on(python: str, clone: str, words: str) -> str:
        """Return a block as it runs with this Python in this clone."""
        return f"cd {clone}\n{it.block(words).replace(PYTHON, python)}"

    def switch(clone: str, *names: str) -> None:
        it.run(f"{PYTHON} -m venv --clear /opt/ringleader")
        it.run(f"/opt/ringleader/bin/pip install --no-index {clone}/wheels/*.whl")
        it.run("ringleader init orders")
        for name in names:
            it.run(on(PYTHON, clone, "ringleader-trial").replace("eu-1", name), name)
            hand_out(it, name)
            has_its_data(it, name)

    def upgraded() -> list[str]:
        status = it.run("ringleader status", "us-1")
        return re.findall(rf"^(\w\w-1) .* {re.escape(ringleader.__version__)}\b", status, re.M)

    it = newcomer
    for name, host in MACHINES.items():
        it.empty_machine(name, host)
    build_last_release(it.machines["own"], it.folder / "released")
    it.run(f"mkdir new\n{on(PYTHON, 'new', 'pip wheel')}")
    for name in FIRST:
        it.copy("old new", "own", name)
    for name in MACHINES:
        it.run(on(PYTHON, "old", "-m venv /opt/ringleader"), name)
    deploy(it)
    it.follow("before-upgrade.backup", "eu-1")

    pid = shown(it, "eu-1", "MainPID")
    missing = it.run(on("python3.99", "new", "ringleader-trial"), "eu-1", code=127)
    assert "python3.99: command not found" in missing
    too_old = it.run(on("python3", "new", "ringleader-trial"), "eu-1", code=1)
    assert re.search("requires a different Python|not a supported wheel", too_old)
    assert shown(it, "eu-1", "MainPID") == pid

    switch("new", "eu-1")
    assert upgraded() == ["eu-1"]
    switch("old", "eu-1")
    assert upgraded() == []
    switch("new", "eu-1", "us-1")
    # The last node starts as in a cluster that `init` has not made.
    it.run(on(PYTHON, "new", "ringleader-trial").replace("eu-1", "ap-1"), "ap-1")
    files = "python/ringleader/cli/deploy/files"
    shutil.copytree(ROOT / files, it.machines["ap-1"].home / "new" / files)
    it.run(on(PYTHON, "new", "install -m 644").replace("eu-1", "ap-1"), "ap-1")
    assert sorted(upgraded()) == sorted(FIRST)
    it.follow("--finish", "eu-1")
    has_its_data(it, "ap-1")
    assert it.unused["upgrade"] == set()


def test_a_week(tmp_path: Path) -> None:
    need("ip", "openssl", "redis-cli", "mkfs.ext4")
    if not os.access("/dev/loop-control", os.W_OK):
        pytest.skip("Loop devices need write access to /dev/loop-control.")
    install(tmp_path / "bin", {"ringleader": RINGLEADER})
    env = os.environ | {"PATH": f"{tmp_path / 'bin'}:{os.environ['PATH']}"}
    command = ["bash", str(ROOT / "examples" / "week.sh"), str(tmp_path / "week")]
    done = subprocess.run(command, env=env, stdout=subprocess.PIPE, encoding="utf-8", timeout=400)
    logs = "".join(log.read_text("utf-8") for log in sorted(tmp_path.glob("week/*/log")))
    print(logs, done.stdout)
    assert done.returncode == 0
    counts = [int(count) for count in re.findall(r"all (\d+) acknowledged", done.stdout)]
    assert len(counts) == 8
    assert 0 < counts[0] < counts[5] <= counts[7]
    assert re.search(rf"eu-1.test:6379 +{ringleader.__version__} ", done.stdout)
    assert "Traceback" not in logs
    assert '"exception"' not in logs
