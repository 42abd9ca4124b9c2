"""`ringleader serve --class` and `ringleader token`, and the web application that uses both."""

import contextlib
import json
import logging
import os
import shutil
import signal
import socket
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from replicated.client_cluster import HOST, Counter
from runtime.counter import wait_for
from support.ports import free_ports
from support.startup import python_path

from ringleader.cli.app import app
from ringleader.replicated import TlsFiles, client_token, connect, new_secret, replicate
from ringleader.runtime.membership.map.effective import stored_map
from ringleader.runtime.peers.authority import Authority

TESTS = Path(__file__).parents[1]
EXAMPLE = TESTS.parent / "examples" / "web_counter"
COUNTER = "replicated.client_cluster:Counter"
SECRET = new_secret()
Start = Callable[..., subprocess.Popen[bytes]]


@pytest.fixture(autouse=True)
def _own_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", sys.path.copy())
    monkeypatch.delenv("RINGLEADER_SECRET", raising=False)
    yield
    sys.modules.pop("shop", None)


def invoke(line: str, **env: str) -> Result:
    return CliRunner().invoke(app, line.split(), env=env)


def test_the_token_comes_from_a_file_or_the_environment() -> None:
    Path("secret").write_text(f"{SECRET}\n{new_secret()}\n", "utf-8")
    result = invoke("token --secret-file secret")
    assert result.stdout == client_token(SECRET) + "\n"
    assert "the first of two secrets" in result.stderr
    assert not invoke("token", RINGLEADER_SECRET=SECRET).stderr
    printed = invoke("token --json", RINGLEADER_SECRET=SECRET).stdout
    assert json.loads(printed)["token"] == client_token(SECRET)
    assert "--secret-file or RINGLEADER_SECRET" in invoke("token").stderr
    assert "RINGLEADER_SECRET: a secret is" in invoke("token", RINGLEADER_SECRET="").stderr
    refusal = invoke(f"token --secret-file {SECRET}").stderr
    assert "takes the name of a file" in refusal
    assert SECRET not in refusal


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("--class shop", "like shop:Counter"),
        ("--class shop.py:Counter", "like shop:Counter"),
        ("--class shops:Counter", "there is no module shops"),
        ("--class shop:Plane", "Plain"),
        ("--class shop:number", "number is not a class"),
        ("--class shop:Plain", "Plain"),
        ("--class broken:Counter", 'broken.py", line 1'),
        (f"--class {COUNTER} --member a", "like a=10.0.0.1:7000"),
        (f"--class {COUNTER} --member a=127.0.0.1:1", "--node is missing"),
        (f"--class {COUNTER} --node a --member a=127.0.0.1:1", "--dir is missing"),
        (f"--class {COUNTER} --node a --member a=192.0.2.1:1 --dir d", "as --secret-file to"),
        (f"--class {COUNTER} --secret-file none", "none: No such file"),
        (f"--class {COUNTER} --tls-ca ca", "all of --tls-ca"),
        (f"--class {COUNTER} --tls-ca ca --tls-cert own --tls-key own --dir d", "own"),
        (f"--class {COUNTER} --client-ca ca --dir d", "--client-ca needs --port and --tls-cert"),
        (f"--class {COUNTER} --join --dir d", "--join: members must have"),
        (f"--class {COUNTER} --replaces b --dir d", "pass --join as well"),
        (f"--class {COUNTER} --refetch-label= --dir d", "--refetch-label must be a label"),
        (f"--class {COUNTER} --refetch", "--refetch-label"),
        ("--shards 0", "--shards is only for --class"),
    ],
)
def test_a_wrong_command_line_is_refused(line: str, message: str) -> None:
    Path("shop.py").write_text("number = 1\nclass Plain: pass\n", "utf-8")
    Path("broken.py").write_text("import a_missing_package\n", "utf-8")
    result = invoke(f"serve {line}")
    assert (result.exit_code, result.stdout) == (2, "")
    assert message in result.stderr
    assert not Path("d").exists()


def test_check_starts_nothing() -> None:
    handlers = logging.getLogger().handlers.copy()
    result = invoke(f"serve --class {COUNTER} --dir d --check")
    assert (result.exit_code, Path("d").exists()) == (0, False)
    assert logging.getLogger().handlers == handlers


def environment(**more: str) -> dict[str, str]:
    return {**os.environ, "PYTHONPATH": python_path(TESTS, *sys.path), **more}


@pytest.mark.ci
def test_a_restored_member_serves_until_sigterm_and_keeps_its_data(start: Start) -> None:
    with replicate(Counter) as member:
        member.get().add(10)
        member.backup("backup")
    [port] = free_ports(1)
    line = (
        f"-m ringleader serve --class {COUNTER} --dir data --restore backup --port {port}".split()
    )
    with connect(Counter, f"{HOST}:{port}", token=client_token(SECRET)) as client:
        for total in (11, 12):
            process = start(*line, env=environment(RINGLEADER_SECRET=SECRET))
            assert client.get(timeout=60).add(1) == total
            process.send_signal(signal.SIGTERM)
            log = process.communicate(timeout=60)[1].decode()
            assert process.returncode == 0, log
            assert "Traceback" not in log


VERSION_2 = """
from dataclasses import dataclass
from replicated.client_cluster import Counter

@dataclass
class Counter2(Counter):
    limit: int = 100

    @classmethod
    def upgrade(cls, old: Counter) -> "Counter2":
        return cls(total=10 * old.total)
"""


@pytest.mark.soak
def test_upgrade_converts_the_objects(start: Start) -> None:
    [port] = free_ports(1)
    Path("shop.py").write_text(VERSION_2, "utf-8")
    line = f"-m ringleader serve --dir data --port {port} --class".split()
    with connect(Counter, f"{HOST}:{port}") as client:
        counter = client.get(timeout=60)
        process = start(*line, COUNTER, env=environment())
        assert counter.add(4) == 4
        process.send_signal(signal.SIGINT)
        assert process.wait(60) == 0
        start(*line, "shop:Counter2", "--upgrade", env=environment())
        wait_for(lambda: counter.value() == 40, "the upgrade")


@pytest.mark.soak
def test_a_port_in_use_has_the_exit_code_for_a_later_attempt(start: Start) -> None:
    [port] = free_ports(1)
    with socket.create_server((HOST, port)):
        line = f"-m ringleader serve --class {COUNTER} --port {port}"
        process = start(*line.split(), env=environment())
        assert b"cannot listen" in process.communicate(timeout=60)[1]
    assert process.returncode == 1


@pytest.mark.soak
def test_the_web_application_outlasts_each_member(start: Start, tmp_path: Path) -> None:
    for package in ("fastapi", "uvicorn"):
        pytest.importorskip(package, reason="FastAPI and uvicorn: pip install --group web")
    web, *ports = free_ports(7)
    members = ",".join(f"{name}={HOST}:{port}" for name, port in zip("abc", ports, strict=False))

    def serve(at: int) -> subprocess.Popen[bytes]:
        line = f"-m ringleader serve --class counter:Counter --member {members} --node {'abc'[at]}"
        own = ["--dir", str(tmp_path / "abc"[at]), "--port", str(ports[3 + at])]
        return start(*line.split(), *own, cwd=EXAMPLE, env=environment(RINGLEADER_SECRET=SECRET))

    def request(method: str, query: str = "") -> tuple[int, object]:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        url = f"http://{HOST}:{web}/counters/visits{query}"
        try:
            with opener.open(urllib.request.Request(url, method=method), timeout=30) as response:
                return response.status, json.load(response)
        except urllib.error.HTTPError as error:
            with error:
                return error.code, json.load(error)

    def is_up() -> bool:
        with contextlib.suppress(OSError):
            return request("GET") == (200, 0)
        return False

    def listens(port: int) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((HOST, port)) == 0

    processes = [serve(at) for at in range(3)]
    addresses = ",".join(f"{HOST}:{port}" for port in ports[3:])
    env = environment(COUNTER_ADDRESSES=addresses, RINGLEADER_TOKEN=client_token(SECRET))
    start(*f"-m uvicorn app:app --host {HOST} --port {web}".split(), cwd=EXAMPLE, env=env)
    wait_for(is_up, "the web application")
    assert request("POST", "?number=0")[0] == 422
    for at, number in enumerate([signal.SIGTERM, signal.SIGKILL, signal.SIGKILL]):
        processes[at].send_signal(number)
        assert request("POST", "?number=5") == (200, 5 * at + 5)
        assert processes[at].wait(30) == (0 if number == signal.SIGTERM else -number)
        if at < 2:
            processes[at] = serve(at)
            # After the next kill, the start of this member would count toward a call's timeout.
            wait_for(partial(listens, ports[3 + at]), "the restarted member")
    assert request("GET") == (200, 15)


@pytest.mark.soak
def test_members_with_their_own_certificates_join_refetch_and_replace(start: Start) -> None:
    members, clients = Authority(os.urandom(32)), Authority(os.urandom(32))
    Path("ca").write_bytes(members.certificate())
    Path("clients").write_bytes(clients.certificate())
    Path("web.pem").write_bytes(clients.issue("web"))
    ports = dict(zip("abcdABCD", free_ports(8), strict=True))

    def serve(name: str, listed: str, more: str = "") -> subprocess.Popen[bytes]:
        Path(f"{name}.pem").write_bytes(members.issue(name))
        line = (
            f"-m ringleader serve --class {COUNTER} --node {name} --dir {name} --tls-ca ca "
            f"--tls-cert {name}.pem --tls-key {name}.pem --client-ca clients {more} "
            f"--port {ports[name.upper()]} --member "
        )
        line += ",".join(f"{each}={HOST}:{ports[each]}" for each in listed)
        return start(*line.split(), env=environment())

    def add_at(name: str) -> int:
        tls = TlsFiles(ca="ca", cert="web.pem", key="web.pem")
        with connect(Counter, f"{HOST}:{ports[name.upper()]}", tls=tls) as client:
            return client.get(timeout=60).add(1)

    def kill(process: subprocess.Popen[bytes]) -> None:
        process.kill()
        process.wait()

    def logs(process: subprocess.Popen[bytes], text: bytes) -> bool:
        assert process.stderr is not None
        return any(text in line for line in process.stderr)

    a, b, c = (serve(name, "abc") for name in "abc")
    assert add_at("c") == 1
    for name in "abc":
        wait_for(Path(name, "admin.key").exists, "the cluster map")
    kill(c)
    shutil.rmtree("c")
    c = serve("c", "abc")
    assert logs(c, b"votes in all its shards"), "it fetches its data by itself"
    kill(c)
    c = serve("c", "abc", "--refetch-label disk")
    assert logs(c, b"votes in all its shards")
    kill(b)
    assert add_at("c") == 2
    refused = serve("d", "da", "--join --replaces nobody")
    assert b"nobody" in refused.communicate(timeout=60)[1]
    assert refused.returncode == 2
    serve("d", "da", "--join --replaces b")
    assert add_at("d") == 3
    wait_for(lambda: "b" not in stored_map(Path("d")).nodes, "the end of the replacement")
    kill(a)
    assert add_at("d") == 4


def test_the_environment_configures_a_member_and_flags_win() -> None:
    Path("secret").write_text(SECRET, "utf-8")
    given = {"CLASS": COUNTER, "PEERS": "a.set,b.set", "NODE": "a", "DIR": "data"}
    given |= {"SECRET_FILE": "secret", "CLIENT_PORT": "7001", "PASSWORD": "unused"}
    env = {f"RINGLEADER_{key}": value for key, value in given.items()}
    checked = invoke("serve --check", **env)
    assert checked.exit_code == 0, checked.stderr
    assert "a.set:7001" in checked.stdout
    assert "warning: RINGLEADER_PASSWORD" in checked.stdout
    assert "b.set:7002" in invoke("serve --check --port 7002 --node b", **env).stdout
    assert invoke("token", **env).stdout == client_token(SECRET) + "\n"
    for flags, changed, named in (
        ("--join", {}, "RINGLEADER_PEERS"),
        ("", {"RINGLEADER_SECRET_FILE": ""}, "RINGLEADER_SECRET"),
        ("", {"RINGLEADER_REPLICAS": "3"}, "RINGLEADER_REPLICAS"),
    ):
        refused = invoke(f"serve {flags}", **env | changed)
        assert (refused.exit_code, named in refused.stderr) == (2, True)
    assert not Path("data").exists()
