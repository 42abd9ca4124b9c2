"""The files of docs/howto/owners.md, on a real PostgreSQL, uvicorn, gunicorn and Celery."""

import os
import re
import shlex
import signal
import socket
import subprocess
import sys
import textwrap
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from http.client import HTTPConnection
from string import Template

import pytest
from click.testing import CliRunner
from cluster import wan
from cluster.cell_servers import cell_of, ready
from cluster.postgres import pgbouncer, postgres
from cluster.processes import ROOT, Cluster, inside, wait_until
from support.needs import give_up
from support.ports import free_ports

from ringleader import errors, live
from ringleader.cli.app import app

pytestmark = pytest.mark.soak

PAGE = (ROOT / "docs/howto/owners.md").read_text("utf-8")
BLOCKS = [textwrap.dedent(each) for each in re.findall(r"```\w+\n(.*?)```", PAGE, re.S)]
FILES = {found[1]: each for each in BLOCKS if (found := re.match(r"# ([\w.]+\.py)", each))}
KEYS = [f"user-{number}" for number in range(100)]
CLONE_NEWNET = 0x40000000


def block(beginning):
    (found,) = [each for each in BLOCKS if each.startswith(beginning)]
    return found


def statement(name):
    return re.search(rf'{name} = """(.*?)"""', FILES["visits.py"], re.S)[1]


def ask(address, method, path):
    with closing(HTTPConnection(address, timeout=30)) as connection:
        connection.request(method, path)
        response = connection.getresponse()
        return response.status, response.read()


@pytest.fixture
def psycopg():
    try:
        import psycopg
    except ImportError:
        give_up("The packages for web services are missing: pip install --group web")
    return psycopg


@pytest.fixture
def database(psycopg):
    with postgres() as url:
        with psycopg.connect(url) as db:
            db.execute(block("CREATE TABLE"))
        yield url


class Service(ExitStack):
    """The guide's servers, and a client that checks each count."""

    def __init__(self, folder, hosts, database):
        super().__init__()
        self.folder, self.hosts, self.servers, self.addresses = folder, hosts, {}, {}
        self.environment = os.environ | {"LOCK_HOSTS": hosts, "DATABASE_URL": database}
        self.environment["HOME"] = str(folder)  # gunicorn makes a socket there
        self.router, self._counts = self.enter_context(live.route(hosts, "/visits")), Counter()
        for name, source in FILES.items():
            (folder / name).write_text(source, "utf-8")

    def start(self, name, file, **variables):
        (port,) = free_ports(1)
        self.addresses[name] = f"127.0.0.1:{port}"
        line = FILES[file].partition("\n")[0].partition(": ")[2]
        variables |= {"WORKER_NAME": name, "WORKER_ADDRESS": self.addresses[name]}
        line = line.replace("0.0.0.0", "127.0.0.1").replace("8000", str(port))
        words = shlex.split(Template(line).substitute(variables))
        self.servers[name] = self.enter_context(
            subprocess.Popen(
                [*inside(), sys.executable, "-m", *words],
                cwd=self.folder,
                env=self.environment | variables,
                start_new_session=True,
            )
        )
        self.callback(self.signal, name, signal.SIGKILL)

    def script(self, name, source):
        """Run Python beside a server, with the same environment, and return what it prints."""
        variables = {"WORKER_NAME": name, "WORKER_ADDRESS": self.addresses[name]}
        return subprocess.check_output(
            [*inside(), sys.executable, "-c", source],
            cwd=self.folder,
            env=self.environment | variables,
            encoding="utf-8",
            timeout=60,
        )

    def signal(self, name, number):
        with suppress(ProcessLookupError):
            os.killpg(self.servers[name].pid, number)

    def readiness(self, name):
        return ask(self.addresses[name], "GET", "/ready")[0]

    def wait_ready(self, *names):
        wait_until(lambda: all(self.readiness(name) == 200 for name in names), "they are ready")

    def owners(self):
        with suppress(errors.EmptyRingError):
            return {self.router.owner(key).name for key in KEYS}
        return set()

    def visit_all(self):
        def visit(key):
            status, body = ask(self.router.owner(key).address, "POST", f"/visits/{key}")
            return status != 421 and body

        for key in KEYS:
            self._counts[key] += 1
            count = wait_until(lambda key=key: visit(key), f"{key} has an owner")
            assert count == b"%d" % self._counts[key]


@pytest.fixture
def service(tmp_path, database):
    with cell_of(tmp_path / "cell", 1) as hosts, Service(tmp_path, ready(hosts), database) as made:
        yield made


@pytest.mark.ci
def test_a_new_owner_fences_a_write_that_has_begun_to_wait(psycopg, database):
    store, write, token = statement("STORE_TOKEN"), statement("WRITE"), 2**62
    with (
        ThreadPoolExecutor() as pool,
        psycopg.connect(database, autocommit=True) as old,
        psycopg.connect(database, autocommit=True) as new,
    ):
        old.execute(store, (0, token))
        assert old.execute(write, ("key", 1, 0, token)).rowcount == 1
        with new.transaction():
            new.execute(store, (0, token + 1))
            late = pool.submit(old.execute, write, ("key", 99, 0, token))
            waiting = "SELECT FROM pg_locks WHERE NOT granted"
            wait_until(lambda: late.done() or new.execute(waiting).rowcount, "the write waits")
        assert late.result().rowcount == 0
        old.execute(store, (0, token))  # a paused `on_gain` cannot lower the token either
        assert new.execute(write, ("key", 2, 0, token + 1)).rowcount == 1


@pytest.mark.ci("asgi.py")
@pytest.mark.parametrize("file", ["asgi.py", "wsgi.py"])
def test_a_server_hands_over_although_a_request_is_open(service, file):
    service.start("a", file)
    service.start("b", "wsgi.py")
    service.wait_ready("a", "b")
    service.visit_all()
    slow = f"\n@app.get('/slow')\ndef slow():\n    open({str(service.folder / 'gate')!r}).read()\n"
    (service.folder / file).write_text(f"{FILES[file]}{slow}    return 'done'\n", "utf-8")
    os.mkfifo(service.folder / "gate")
    service.start("c", file)
    service.wait_ready("c")
    with ThreadPoolExecutor() as pool:
        request = pool.submit(ask, service.addresses["c"], "GET", "/slow")
        with open(service.folder / "gate", "wb"):  # the request has begun, and ends with this block
            service.servers["c"].terminate()
            wait_until(lambda: service.owners() == {"a", "b"}, "c has left", 20)
            service.visit_all()
        assert request.result()[0] == 200
    service.servers["c"].wait(60)


@pytest.mark.ci
@pytest.mark.needs("pgbouncer")
def test_a_worker_behind_pgbouncer_serves_unless_newer_tokens_are_stored(
    psycopg, database, tmp_path, capfd
):
    with (
        pgbouncer(database) as url,
        cell_of(tmp_path / "cell", 1) as hosts,
        Service(tmp_path, ready(hosts), url) as service,
        psycopg.connect(database, autocommit=True) as db,
    ):
        db.execute("INSERT INTO tokens SELECT generate_series(0, 63), %s", [2**62])
        service.start("a", "wsgi.py")
        wait_until(lambda: "a new lock service?" in capfd.readouterr().err, "it says why")
        assert service.readiness("a") == 503
        db.execute("DELETE FROM tokens")
        service.wait_ready("a")
        service.visit_all()


@pytest.mark.ci
@pytest.mark.needs("nft", "ip", "unshare")
def test_a_worker_serves_again_after_a_failover(psycopg, tmp_path):
    """In a network of its own, the open connections lose all packets, and new ones work."""

    def fail_over():
        assert wan.libc.unshare(CLONE_NEWNET) == 0  # for this thread, and all that it starts
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        with (
            postgres() as url,
            cell_of(tmp_path / "cell", 1) as hosts,
            Service(tmp_path, ready(hosts), url) as service,
            psycopg.connect(url, autocommit=True) as db,
        ):
            db.execute(block("CREATE TABLE"))
            service.start("a", "wsgi.py")
            service.wait_ready("a")
            service.visit_all()
            found = db.execute("SELECT client_port FROM pg_stat_activity WHERE client_port > 0")
            ports = ",".join(str(port) for (port,) in found)
            rules = f"tcp sport {{{ports}}} drop; tcp dport {{{ports}}} drop;"
            table = (
                f"table ip lost {{ chain in {{ type filter hook input priority 0; {rules} }}; }}"
            )
            subprocess.run(["nft", table], check=True)
            visit = partial(ask, service.addresses["a"], "POST", "/visits/new")
            assert visit()[0] == 500
            wait_until(lambda: visit() == (200, b"1"), "it serves again", 40)
            service.visit_all()

    if reason := wan.missing():
        give_up(reason)
    with ThreadPoolExecutor() as pool:
        pool.submit(fail_over).result()


#: Imports a module, and prints how many workers are announced meanwhile.
IMPORTS = """
import {}, visits
from ringleader import locks
print(len(locks.connect(visits.HOSTS).children("/visits/members")))
"""


@pytest.mark.parametrize("module", ["asgi", "wsgi"])
def test_a_script_that_imports_the_application_takes_nothing(service, module):
    service.start("a", f"{module}.py")
    service.wait_ready("a")
    assert service.script("a", IMPORTS.format(module)) == "1\n"
    service.visit_all()


@pytest.mark.ci
def test_celery_counts_each_visit_and_hands_over(service, psycopg, database, tmp_path):
    def visit_all(total, how="tasks.send(key)"):
        service.script("a", f"import tasks\nfor key in {KEYS}: {how}")
        counted = "SELECT count(*) FROM counts WHERE count = %s"
        wait_until(lambda: db.execute(counted, [total]).fetchone()[0] == len(KEYS), "all count")

    with (
        Cluster(tmp_path / "broker", {"eu": 1}, {"shards": 1}) as broker,
        psycopg.connect(database, autocommit=True) as db,
    ):
        broker.start()
        service.environment["BROKER_URL"] = f"redis://127.0.0.1:{broker.nodes['eu-1'].port}"
        for name in "ab":
            service.start(name, "tasks.py")
        wait_until(lambda: service.owners() == {"a", "b"}, "both own keys")
        assert service.script("a", IMPORTS.format("tasks")) == "2\n"
        visit_all(1)
        visit_all(2, f"tasks.visit.apply_async([key], queue={service.addresses['b']!r})")
        service.servers["b"].terminate()
        assert service.servers["b"].wait(60) == 0
        assert service.script("a", IMPORTS.format("tasks")) == "1\n"
        visit_all(3)
        service.servers["a"].terminate()
        assert service.servers["a"].wait(60) == 0


FORKS = """
import os

@app.post("/fork")
def fork():
    if not (child := os.fork()):
        signal.raise_signal(signal.SIGTERM)
        os._exit(0)
    os.waitpid(child, 0)
"""


def test_sigterm_to_a_forked_child_does_not_stop_uvicorn(service):
    (service.folder / "asgi.py").write_text(FILES["asgi.py"] + FORKS, "utf-8")
    service.start("a", "asgi.py")
    service.wait_ready("a")
    assert ask(service.addresses["a"], "POST", "/fork")[0] == 200
    service.visit_all()
    assert service.readiness("a") == 200


def test_a_pause_a_kill_and_a_sick_server_lose_no_visit(service):
    for name, file in (("a", "asgi.py"), ("b", "wsgi.py"), ("c", "asgi.py")):
        service.start(name, file)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        service.wait_ready(*"abc")
        url = f"postgresql://127.0.0.1:{closed.getsockname()[1]}"
        service.start("sick", "wsgi.py", DATABASE_URL=url)
        wait_until(lambda: service.readiness("sick"), "it has started")
        for name, number in (("a", signal.SIGSTOP), ("b", signal.SIGKILL)):
            service.visit_all()
            service.signal(name, number)
            wait_until(lambda name=name: name not in service.owners(), "its session has expired")
            service.visit_all()
            service.signal(name, signal.SIGCONT)
            assert service.readiness("sick") == 503
    service.wait_ready("a")
    service.visit_all()


def test_another_number_of_partitions_keeps_all_counts(service):
    service.start("a", "asgi.py")
    service.wait_ready("a")
    service.visit_all()
    service.servers["a"].terminate()
    service.servers["a"].wait(60)
    for line in block("ringleader cell rm").splitlines():
        done = CliRunner().invoke(app, [*line.split()[1:], "--hosts", service.hosts])
        assert done.exit_code == 0, done.output
    with pytest.raises(errors.SettingError, match="Change the number of partitions"):
        live.own(service.hosts, "/visits", "old", partitions=64)
    script = service.folder / "repartition.py"
    subprocess.run([sys.executable, script], env=service.environment, check=True)
    (service.folder / "visits.py").write_text(FILES["visits.py"].replace("64", "256"), "utf-8")
    service.start("b", "wsgi.py")
    service.wait_ready("b")
    service.visit_all()
