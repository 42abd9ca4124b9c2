"""Users of real clusters: one change reaches all nodes, and the status shows what differs."""

import json
import shutil
import signal
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from cluster.cells import CellCluster, rest
from cluster.processes import Cluster, Connection, wait_until

from ringleader import locks
from ringleader.errors import AccessDenied
from ringleader.runtime.config.password import hashed

pytestmark = pytest.mark.soak

SETTINGS = {"shards": 2, "timing": {"election_ms": 1500}}
APP = ("on", ">app-secret", "~app:*", "+@all", "-@dangerous", "locks=/app", "console")


class Guarded(CellCluster):
    """A cluster whose password file has `password`, with which `connect` logs in."""

    password = "apple"

    def __init__(self, directory: Path, count: int = 3) -> None:
        settings = {**SETTINGS, "password_file": "password", "locks": {}}
        super().__init__(directory, {"eu": count}, settings)
        self.write_passwords("apple")

    def write_passwords(self, *passwords: str, name: str = "password") -> str:
        (self.directory / name).write_text("\n".join(passwords), encoding="utf-8")
        return str(self.directory / name)

    def connect(self, name: str, **more: Any) -> Connection:
        connection = super().connect(name, **more)
        connection.call("AUTH", self.password)
        return connection

    def stranger(self, name: str) -> Connection:
        return super().connect(name)

    def accepting(self, *login: str) -> list[str]:
        """Return the running nodes that accept a login."""
        found = []
        for node in self.up():
            with self.stranger(node.name) as connection:
                found += [node.name] * (connection.call("AUTH", *login) == b"OK")
        return found

    def console(self, url: str, user: str, password: str) -> str:
        path, _, query = url.partition("?")
        with self.dial("eu-1", "http_port") as sock:
            login = f"Ringleader-User: {user}\r\nRingleader-Password: {password}"
            headers = f"{login}\r\nRingleader-Query: {query}"
            sock.sendall(f"GET /console/{path} HTTP/1.0\r\n{headers}\r\n\r\n".encode())
            return rest(sock).decode().partition("\r\n\r\n")[2]


def says(cluster: CellCluster, words: str) -> None:
    wait_until(lambda: words in " ".join(cluster.run("status", "--json")[1].split()), words, 40, 1)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Guarded]:
    with Guarded(tmp_path / "c") as made:
        made.start()
        made.healthy("eu-1")
        yield made
        for word in ("Traceback", "apple", "berry", "app-secret"):
            assert not any(word in it.log.read_text("utf-8") for it in made.nodes.values())


def test_a_password_is_rotated_under_load_and_no_client_fails(cluster: Guarded) -> None:
    cluster.join("eu-4", "eu-1")
    cluster.wait_ready("eu-4")
    cluster.healthy("eu-1")
    rounds, is_over = Counter[tuple[str, str]](), threading.Event()

    def work(name: str) -> int:
        """Count on a connection that stays, and on a new one each time."""
        count = 0
        with cluster.connect(name) as pooled:
            while not is_over.wait(0.005):
                password = cluster.password
                with cluster.stranger(name) as fresh:
                    assert fresh.call("AUTH", password) == b"OK"
                    assert fresh.call("INCR", name) == count + 1
                count += 2
                assert pooled.call("INCR", name) == count
                rounds[name, password] += 1
        return count

    def let_all_work() -> None:
        wanted = {name: rounds[name, cluster.password] + 20 for name in cluster.nodes}
        wait_until(
            lambda: (
                any(it.done() for it in workers)
                or all(rounds[name, cluster.password] >= it for name, it in wanted.items())
            ),
            "all clients work",
        )

    with ThreadPoolExecutor(4) as pool:
        workers = [pool.submit(work, name) for name in cluster.nodes]
        try:
            let_all_work()
            both = cluster.write_passwords("apple", "berry", name="next")
            cluster.admin("eu-2", "user", "default", "--password-file", both)
            cluster.password = "berry"
            let_all_work()
            cluster.healthy("eu-1")
            assert cluster.call("eu-4", "ACL", "SETUSER", "default", "<apple") == b"OK"
            assert cluster.accepting("apple") == []
            let_all_work()
        finally:
            is_over.set()
        counts = [it.result() for it in workers]
    assert [int(cluster.call("eu-1", "GET", name)) for name in cluster.nodes] == counts
    says(cluster, "password file has no password of the user default")


def test_a_node_that_missed_a_revocation_keeps_nobody_in(cluster: Guarded) -> None:
    cluster.call("eu-1", "ACL", "SETUSER", "app", *APP)
    cluster.stop("eu-3")
    cluster.call("eu-1", "ACL", "SETUSER", "app", "resetpass", ">other")
    cluster.stop("eu-1", "eu-2")
    cluster.launch("eu-3")
    with wait_until(lambda: cluster.stranger("eu-3"), "eu-3 listens") as thief:
        assert thief.call("AUTH", "app", "app-secret") == b"OK"
        cluster.start("eu-1", "eu-2")
        with pytest.raises(ConnectionError):
            thief.reply()
    assert cluster.accepting("app", "app-secret") == []
    assert cluster.accepting("app", "other") == [*cluster.nodes]


def test_a_revoked_password_admits_no_peer(cluster: Guarded) -> None:
    cluster.call("eu-1", "ACL", "SETUSER", "default", ">berry", "<apple")
    cluster.password, node = "berry", cluster.nodes["eu-3"]
    cluster.stop("eu-3")
    shutil.rmtree(node.directory)
    cluster.launch("eu-3", options=["--refetch"])
    wait_until(lambda: "share no password" in node.log.read_text("utf-8"), "eu-3 is refused")
    cluster.kill("eu-3")
    assert not (node.directory / "admin.key").exists()
    cluster.write_passwords("berry")
    for name in ("eu-1", "eu-2"):
        cluster.signal(name, signal.SIGHUP)
    cluster.launch("eu-3", options=["--refetch"])
    cluster.wait_ready("eu-3")
    cluster.healthy("eu-3")


def test_only_the_admin_key_admits_a_peer_while_default_is_off(cluster: Guarded) -> None:
    assert cluster.call("eu-1", "ACL", "SETUSER", "default", "off") == b"OK"
    says(cluster, "the user default is off")
    cluster.stop("eu-2")
    cluster.launch("eu-2")
    cluster.healthy("eu-2")
    cluster.stop("eu-3")
    shutil.rmtree((node := cluster.nodes["eu-3"]).directory)
    cluster.launch("eu-3", options=["--refetch"])
    wait_until(lambda: "share no password" in node.log.read_text("utf-8"), "eu-3 is refused")
    assert not (node.directory / "admin.key").exists()
    cluster.admin("eu-1", "user", "default", "on")
    cluster.healthy("eu-3")


def test_a_first_password_closes_the_peer_ports_too(tmp_path: Path) -> None:
    with Cluster(tmp_path, settings=SETTINGS) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        with cluster.connect("eu-1") as admin:
            assert admin.call("ACL", "SETUSER", "default", ">apple") == b"OK"
        cluster.stop("eu-2")
        cluster.launch("eu-2")
        cluster.healthy("eu-2")  # the admin key admits it
        cluster.stop("eu-3")
        shutil.rmtree((node := cluster.nodes["eu-3"]).directory)
        cluster.launch("eu-3")
        wait_until(lambda: "has a password" in node.log.read_text("utf-8"), "eu-3 is refused")
        assert not (node.directory / "admin.key").exists()


def test_a_user_in_the_store_the_locks_the_console_and_a_backup(
    cluster: Guarded, tmp_path: Path
) -> None:
    cluster.admin("eu-1", "user", "app", *APP[:4], "locks=/app", "console")
    cluster.call("eu-2", "ACL", "SETUSER", "app", "-@dangerous")
    cluster.call("eu-2", "MSET", "app:1", "visible", "other", "hidden")
    for name in cluster.nodes:  # the script's leader is another node for two of them
        with cluster.stranger(name) as app:
            assert app.call("AUTH", "app", "app-secret") == b"OK"
            assert "NOPERM" in str(app.call("GET", "other"))
            script = "return redis.call(unpack(ARGV))"
            assert app.call("EVAL", script, 1, "app:1", "GET", "app:1") == b"visible"
            assert "ACL failure" in str(app.call("EVAL", script, 1, "app:1", "GET", "{app:1}"))
    assert '"access denied"' in cluster.nodes["eu-1"].log.read_text("utf-8")

    hosts = f"127.0.0.1:{cluster.nodes['eu-2'].locks_port}"
    with (
        locks.connect(hosts, user="app", password="app-secret") as own,
        locks.connect(hosts, password="apple") as admin,
        own.lock("/app/job"),
        admin.lock("/payroll"),
    ):
        with pytest.raises(AccessDenied), own.lock("/elsewhere"):
            pass
        cluster.cell_leader()
        listed = json.loads(cluster.console("locks?part=", "app", "app-secret"))
        assert "locks" in listed, listed
        assert ([it["path"] for it in listed["locks"]], listed["hidden"]) == (["/app/job"], 1)
    assert "visible" in cluster.console("key?key=app:1", "app", "app-secret")
    assert "may not read" in cluster.console("key?key=other", "app", "app-secret")
    shown = [cluster.page("eu-1", it) for it in ("/status", "/layout", "/metrics")]
    shown += [json.dumps(cluster.admin("eu-1", "status", codes=(0, 1)))]
    assert not any(hashed(it) in "".join(shown) for it in (b"app-secret", b"apple"))

    assert cluster.run("backup", str(tmp_path / "file"))[0] == 0
    cluster.call("eu-1", "ACL", "SETUSER", "app", "noconsole")
    assert "lacks the rule" in cluster.console("key?key=app:1", "app", "app-secret")
    with cluster.stranger("eu-3") as app:
        app.call("AUTH", "app", "app-secret")
        app.send(("BLPOP", "app:list", 0))
        cluster.admin("eu-1", "user", "app", "--delete")
        with pytest.raises(ConnectionError):
            app.reply()
    cluster.stop()
    with Guarded(tmp_path / "restored", 1) as new:
        words = ("restore", str(tmp_path / "file"), "--node", "eu-1", "--token")
        code, said = new.run(*words, str(int(time.time())))
        assert code == 0, said
        new.start()
        wait_until(lambda: new.accepting("app", "app-secret"), "the user is restored")


def test_the_status_shows_settings_that_are_not_in_effect(tmp_path: Path) -> None:
    with Guarded(tmp_path, 1) as cluster:
        cluster.start()
        cluster.healthy("eu-1")
        cluster.write_passwords("berry")
        says(cluster, "other settings than its files (the password): reload it")
        cluster.write_passwords("apple")
        cluster.write_config(password_file="")
        code, said = cluster.run("serve", "--node", "eu-1", "--check-reload")
        assert (code, "only a restart turns the password off" in said) == (2, True)
        cluster.signal("eu-1", signal.SIGHUP)
        says(cluster, "refused to reload")
        assert cluster.run("status", "--check")[0] == 1
        cluster.write_config(limits={"patience_ms": 7777})
        cluster.signal("eu-1", signal.SIGHUP)
        says(cluster, "(limits): restart it")
        assert cluster.run("status", "--check")[0] == 0

        cluster.call("eu-1", "ACL", "SETUSER", "default", ">berry")
        cluster.write_passwords("berry")
        cluster.signal("eu-1", signal.SIGHUP)
        wait_until(lambda: cluster.run("status", "--check")[0] == 1, "the check fails", 40, 1)
        cluster.stop()
        cluster.start()
        says(cluster, "has a password that its password file lacks")
        assert cluster.run("status", "--check")[0] == 1
