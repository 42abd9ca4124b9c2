"""The library works in a program that has changed what belongs to its process."""

import subprocess
import sys
from pathlib import Path

import pytest
from support.ports import free_ports

pytestmark = [
    pytest.mark.ci,
    pytest.mark.skipif(sys.platform == "win32", reason="limits and signals of POSIX"),
]

UNUSUAL = {
    "1,100 open files": """
import resource
resource.setrlimit(resource.RLIMIT_NOFILE, (2048, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
files = [os.open(os.devnull, os.O_RDONLY) for _ in range(1100)]
""",
    "closed standard streams": "os.closerange(0, 3)",
    "a timeout for all sockets, no umask, small stacks and frequent signals": """
socket.setdefaulttimeout(0.001)
os.umask(0)
threading.stack_size(256 * 1024)
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.005, 0.005)
""",
}
IMPORTS = """
import os, signal, socket, threading, time
from dataclasses import dataclass
from pathlib import Path
from ringleader.replicated import command, connect, replicate
from ringleader.storage.directory import Directory

@dataclass
class Counter:
    total: int = 0

    @command
    def add(self, number: int) -> int:
        self.total += number
        return self.total
"""


def run(source: str, folder: Path) -> None:
    (folder / "program.py").write_text(IMPORTS + source, "utf-8")
    done = subprocess.run(
        [sys.executable, "program.py"], cwd=folder, capture_output=True, timeout=300
    )
    assert done.returncode == 0, done.stderr.decode()


@pytest.mark.parametrize("change", UNUSUAL)
def test_a_member_and_its_client_work(change: str, tmp_path: Path) -> None:
    (port,) = free_ports(1)
    source = f"""
{UNUSUAL[change]}
with replicate(Counter, directory="data", port={port}) as member:
    with connect(Counter, ["127.0.0.1:{port}"]) as client:
        totals = member.get().add(5), client.get(timeout=100).add(2)
signal.setitimer(signal.ITIMER_REAL, 0)
Path("totals").write_text(str(totals))
"""
    run(source, tmp_path)
    assert (tmp_path / "totals").read_text("utf-8") == "(5, 7)"


def test_a_stray_message_does_not_reach_the_files_of_a_directory(tmp_path: Path) -> None:
    source = """
os.closerange(0, 3)
with Directory("data", segment_bytes=0) as disk:
    for name in "abc":
        disk.create(name)
    for fd in range(3):
        os.write(fd, b"stray")
"""
    run(source, tmp_path)
    assert not any(b"stray" in path.read_bytes() for path in (tmp_path / "data").iterdir())


def test_a_directory_stays_where_it_is_when_the_program_moves(tmp_path: Path) -> None:
    (tmp_path / "other/data").mkdir(parents=True)
    source = """
with Directory("data", segment_bytes=0) as disk:
    os.chdir("other")
    disk.create("file")
"""
    run(source, tmp_path)
    assert list(tmp_path.glob("**/file")) == [tmp_path / "data/file"]


def test_no_thread_that_writes_to_a_connection_dies_of_sigpipe(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    source = f"""
from concurrent.futures import Future
from ringleader.replicated.client import _DISPATCHERS
from ringleader.locks.options import checked
from ringleader.locks.session import _Connector

def write_to_a_closed_connection(done):
    ours, theirs = socket.socketpair()
    theirs.close()
    try:
        ours.send(b"x")
    except BrokenPipeError:
        done.set_result(None)

signal.signal(signal.SIGPIPE, signal.SIG_DFL)
with replicate(Counter, port={port}) as member, connect(Counter, ["127.0.0.1:{port}"]) as client:
    client.get(timeout=100).add(1)
    for loop in (member._node.loop, next(iter(_DISPATCHERS)).loop):
        loop.call_soon_threadsafe(write_to_a_closed_connection, done := Future())
        done.result(100)

# The client of the lock service also writes on its caller's thread.
with socket.create_server(("127.0.0.1", 0)) as server:
    options = checked(f"127.0.0.1:{{server.getsockname()[1]}}", 60, 0, None, None)
    connector = _Connector(options, threading.RLock())
    accepted, _ = server.accept()
    accepted.recv(1)
    with connector.mutex:
        connector.abort()
        connector.write(b"x")
    time.sleep(0.1)
"""
    run(source, tmp_path)
