"""Our clients in the workers of gunicorn and uWSGI, which load the application first."""

import os
import signal
import ssl
import subprocess
import sys
from contextlib import contextmanager, suppress
from types import ModuleType
from urllib.request import ProxyHandler, build_opener

import pytest
from cluster.cell_servers import cell_of, ready, secure
from cluster.processes import inside, wait_until
from support.ports import free_ports

from ringleader import kernels, live
from ringleader.replicated import replicate

pytestmark = pytest.mark.soak

APPLICATION = """
import os, ssl
from ringleader import live, locks

tls = ssl.create_default_context(cafile={ca!r}) if {ca!r} else None
ring = live.from_cell({hosts!r}, {path!r}, tls=tls)
{more}

def application(environment, start):
    with locks.connect({hosts!r}, tls=tls) as cell, cell.lock({path!r} + "-lock") as held:
        start("200 OK", [])
        return [f"{{os.getpid()}} {{bool(held)}} {{ring.stale}} {{' '.join(ring.names)}}".encode()]
"""
COUNTER = """
from dataclasses import dataclass
from ringleader.replicated import command

@dataclass
class Counter:
    total: int = 0

    @command
    def add(self) -> int:
        self.total += 1
        return self.total
"""
CLIENT = """
import uwsgi
import ringleader
uwsgi.post_fork_hook = lambda: said.append("hooked")

from counter import Counter
from ringleader.replicated import connect

client = connect(Counter, ["127.0.0.1:{port}"])
said = [str(client.get("x").add())]

def application(environment, start):
    start("200 OK", [])
    return [" ".join([*said, str(client.get("x").add())]).encode()]
"""
UWSGI = ["-c", "import pyuwsgi, sys; pyuwsgi.run(sys.argv[1:])", "--processes=2", "--module=shop"]
GUNICORN = ["-m", "gunicorn", "--workers=2", "--preload", "shop"]
#: For each server: its arguments, and more code of the application.
SERVERS = {
    "gunicorn": (GUNICORN, ""),
    "gunicorn-gevent": ([*GUNICORN, "-k", "gevent"], ""),
    "uwsgi": (UWSGI, ""),
    "uwsgi-master": ([*UWSGI, "--master"], ""),
    "uwsgi-decorators": ([*UWSGI, "--master"], "import uwsgidecorators"),
    "uwsgi-python-hooks": ([*UWSGI, "--master", "--py-call-uwsgi-fork-hooks"], ""),
}


@pytest.fixture(scope="module", params=["plain", "tls"])
def cell(request, tmp_path_factory):
    """The hosts, the context for TLS, and the file of its authority."""
    folder, settings, tls, ca = tmp_path_factory.mktemp("cell"), {}, None, ""
    if request.param == "tls":
        settings["tls"], ca = secure(folder), str(folder / "ca.pem")
        tls = ssl.create_default_context(cafile=ca)
    with cell_of(folder, 1, **settings) as hosts:
        # A name, and a second host that is down, make the client look up and probe.
        yield f"{ready(hosts, tls)},localhost:{free_ports(1)[0]}", tls, ca


@contextmanager
def serving(arguments, folder):
    """Returns a function that makes a request, and returns the words of the reply."""
    (port,) = free_ports(1)
    flag = "--bind" if "gunicorn" in arguments else "--http-socket"
    command = [*inside(), sys.executable, *arguments, flag, f"127.0.0.1:{port}"]
    environment = os.environ | {"HOME": str(folder)}  # gunicorn makes a socket there
    opener = build_opener(ProxyHandler({}))

    def ask():
        with suppress(OSError), opener.open(f"http://127.0.0.1:{port}", timeout=30) as reply:
            return reply.read().decode().split()

    with subprocess.Popen(command, cwd=folder, env=environment, start_new_session=True) as process:
        try:
            yield ask
        finally:
            os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.ci("tls-gunicorn-gevent", "tls-uwsgi-master")
@pytest.mark.parametrize("name", SERVERS)
def test_each_worker_takes_locks_and_follows_the_ring(cell, tmp_path, name):
    hosts, tls, ca = cell
    (arguments, more), path, current = SERVERS[name], f"/{name}", set()
    program = APPLICATION.format(hosts=hosts, path=path, ca=ca, more=more)
    (tmp_path / "shop.py").write_text(program, "utf-8")

    def both_follow():
        pid, *state = ask() or [""]
        if state == ["True", "False", "new"]:
            current.add(pid)
        return len(current) == 2

    with live.announce(hosts, path, "old", tls=tls) as old, serving(arguments, tmp_path) as ask:
        assert wait_until(ask, "the server answers", 30, 0.25)[1::2] == ["True", "old"]
        with live.announce(hosts, path, "new", tls=tls):
            old.close()
            wait_until(both_follow, "both workers have the new ring", step=0.01)


#: Its thread has the GIL nearly all the time, as ours have while a ring changes.
BUSY = """
import os, threading
from ringleader import live, locks

connected = {connect}

def spin():
    while True:
        pass

threading.Thread(target=spin, daemon=True).start()

def application(environment, start):
    start("200 OK", [])
    return [b"%d" % os.getpid()]
"""


@pytest.mark.skipif(kernels.PURE, reason="Plain Python cannot guard uWSGI's forks.")
@pytest.mark.ci("locks")
@pytest.mark.parametrize(
    "connect", ["locks.connect(", "live.from_cell(path='/busy', hosts="], ids=["locks", "ring"]
)
def test_uwsgi_replaces_workers_while_a_thread_has_the_gil(tmp_path, connect):
    with cell_of(tmp_path / "cell", 1) as hosts:
        program = BUSY.format(connect=f"{connect}{ready(hosts)!r})")
        (tmp_path / "shop.py").write_text(program, "utf-8")
        with serving([*UWSGI, "--master", "--forkbomb-delay=0"], tmp_path) as ask:
            for _ in range(4):
                (pid,) = wait_until(ask, "a worker answers", 30)
                os.kill(int(pid), signal.SIGKILL)


MOUNTED = """
from ringleader import locks

cell = locks.connect({hosts!r})

def application(environment, start):
    with locks.connect({hosts!r}) as own, own.lock("/job") as held:
        start("200 OK", [])
        return [str(bool(held)).encode()]
"""


@pytest.mark.ci
def test_uwsgi_serves_a_second_app_in_another_interpreter(tmp_path):
    with cell_of(tmp_path / "cell", 1) as hosts:
        (tmp_path / "shop.py").write_text(MOUNTED.format(hosts=ready(hosts)), "utf-8")
        with serving([*UWSGI, "--master", "--mount=/second=shop.py"], tmp_path) as ask:
            assert wait_until(ask, "a worker answers", 30) == ["True"]


@pytest.mark.ci
def test_a_client_of_replicated_objects_goes_on_under_uwsgi(tmp_path, monkeypatch):
    """The application has also replaced our hook between two of its imports."""
    port, peer_port = free_ports(2)
    (tmp_path / "counter.py").write_text(COUNTER, "utf-8")
    (tmp_path / "shop.py").write_text(CLIENT.format(port=port), "utf-8")
    monkeypatch.setitem(sys.modules, "counter", module := ModuleType("counter"))
    exec(COUNTER, vars(module))
    members = {"a": f"127.0.0.1:{peer_port}"}
    with (
        replicate(module.Counter, me="a", members=members, directory=tmp_path / "data", port=port),
        serving([*UWSGI, "--master"], tmp_path) as ask,
    ):
        assert wait_until(ask, "the server answers", 60, 0.25) == ["1", "hooked", "2"]
