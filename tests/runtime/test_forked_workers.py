"""A forked worker keeps neither the lock of its parent's log nor its ports."""

import asyncio
import os
import socket
import subprocess
import sys
import warnings
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from ringleader.errors import StorageError
from ringleader.replicated import new_secret
from ringleader.runtime.base.loop import new_loop
from ringleader.runtime.host import Host
from ringleader.runtime.net.sockets import listening_sockets
from ringleader.storage.directory import Directory

pytestmark = pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")

KILLED = """
import os, signal, sys
from ringleader.storage.directory import Directory

disk = Directory(sys.argv[1])
if os.fork():
    os.kill(os.getpid(), signal.SIGKILL)
print("the worker runs", flush=True)
sys.stdin.read()
os._exit(0)
"""
MEMBER = """
import dataclasses, os, signal, sys
from ringleader.replicated import command, replicate

@dataclasses.dataclass
class Counter:
    total: int = 0

    @command
    def add(self) -> int:
        self.total += 1
        return self.total

members = {"a": f"127.0.0.1:{sys.argv[1]}"}
with replicate(Counter, me="a", members=members, directory="data", secret=sys.argv[2]) as member:
    total = member.get().add()
    if os.fork():
        os.kill(os.getpid(), signal.SIGKILL)
    print(total, flush=True)
    sys.stdin.read()
    os._exit(0)
"""


@contextmanager
def worker(closes: Directory | None = None) -> Iterator[None]:
    """A forked child has begun to run, and lives until the end of the block."""
    ours, its = socket.socketpair()
    with ours, its:
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            pid = os.fork()
        if not pid:
            try:
                ours.close()
                if closes is not None:
                    closes.close()
                its.send(b"!")
                its.recv(1)
            finally:
                os._exit(0)
        its.close()
        assert ours.recv(1)
        yield
    os.waitpid(pid, 0)


def test_a_closed_directory_opens_again(tmp_path: Path) -> None:
    disk = Directory(tmp_path)
    with worker():
        disk.close()
        Directory(tmp_path).close()


def test_a_worker_cannot_unlock_the_directory(tmp_path: Path) -> None:
    locked = pytest.raises(StorageError, match="another process")
    with Directory(tmp_path) as disk, worker(closes=disk), locked:
        Directory(tmp_path)


def test_a_killed_program_starts_again(tmp_path: Path) -> None:
    command = [sys.executable, "-W", "ignore", "-c", KILLED, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        assert program.stdout is not None
        assert program.stdout.readline() == b"the worker runs\n"
        assert program.wait() < 0
        Directory(tmp_path).close()


@pytest.mark.parametrize("make_loop", [new_loop, asyncio.SelectorEventLoop])
def test_the_ports_are_free_once_the_parent_has_closed_them(make_loop: type) -> None:
    async def listen() -> None:
        server = await Host().listen(asyncio.Protocol, "127.0.0.1", 0)
        (plain,) = listening_sockets(["127.0.0.1"], 0, 1)
        addresses = [server.sockets[0].getsockname(), plain.getsockname()]
        with worker():
            for address in addresses:
                with pytest.raises(OSError, match="in use"):
                    socket.create_server(address)
            server.close()
            plain.close()
            await server.wait_closed()
            for address in addresses:
                socket.create_server(address).close()

    with asyncio.Runner(loop_factory=make_loop) as runner:
        runner.run(listen())


@pytest.mark.ci
def test_a_killed_member_starts_again_beside_its_worker(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    (tmp_path / "member.py").write_text(MEMBER, encoding="utf-8")
    command = [sys.executable, "-W", "ignore", "member.py", str(port), new_secret()]
    with ExitStack() as programs:
        for total in b"1\n", b"2\n":
            program = programs.enter_context(
                subprocess.Popen(
                    command, cwd=tmp_path, stdin=subprocess.PIPE, stdout=subprocess.PIPE
                )
            )
            assert program.stdout is not None
            assert program.stdout.readline() == total
            assert program.wait() < 0
