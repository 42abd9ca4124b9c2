"""Try an installed ringleader as its user would.

Usage: python installed.py library|guide|commands|pure=1|pure=cores
"""

import doctest
import os
import signal
import socket
import subprocess
import sys
import tempfile
from functools import partial
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

import numpy as np

import ringleader

COMMAND = Path(sys.executable).with_name("ringleader")
GUIDE = Path(__file__).resolve().parent.parent / "docs" / "howto" / "log.md"


def library() -> None:
    """NumPy is all that is installed: the core works, and a missing extra says which one it is."""
    from ringleader.consensus.raft import Raft
    from ringleader.sim.runner import Settings, run

    ring = ringleader.HashRing(["a", "b", "c"])
    assert ring["user:1"] == ring["user:42"] == "a"  # tests/vectors/ring.json
    assert ring.names[ring.lookup(np.array([42]))[0]] == "c"
    alone = Raft(1, [1])
    alone.campaign()
    while alone.has_ready:
        alone.advance(alone.ready())
    alone.propose([b"x"])
    while alone.has_ready:
        alone.advance(alone.ready())
    assert (alone.role, alone.last_applied) == ("leader", 2), alone
    assert run(Settings(1, "lan-3", "network")).failure is None
    guide()
    done = subprocess.run([COMMAND, "demo"], capture_output=True, encoding="utf-8")
    assert done.returncode == 2, done
    assert 'pip install "ringleader[demo]"' in done.stderr, done


def guide() -> None:
    """Each example of the log's guide prints what the page shows."""
    failed, tried = doctest.testfile(str(GUIDE), module_relative=False, encoding="utf-8")
    assert (failed, tried > 0) == (0, True)


def partly_compiled(has_kernels: bool) -> None:
    """The installation has only what was asked for, and runs on it without being told."""
    from ringleader.consensus.raft import core

    assert "RINGLEADER_PURE" not in os.environ
    suffix = EXTENSION_SUFFIXES[0]
    folders = {path.parent.name for path in Path(ringleader.__file__).parent.rglob(f"*{suffix}")}
    assert folders == ({"_native"} if has_kernels else set()), folders
    assert core.__file__.endswith(".py")
    assert ringleader.kernels.ring.__file__.endswith(suffix) == has_kernels
    assert ringleader.HashRing(["a", "b", "c"])["user:1"] == "a"


def free_base_port() -> int:
    """Below the ports that the system gives out, and those that tests beside this one take."""
    for base in range(8_000, 10_000, 500):
        try:
            for port in range(base, base + 500, 100):
                socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            continue
        return base
    sys.exit("no free ports")


def commands() -> None:
    """`assign` gives the known owners.  `up` starts a node that stores a value, and stops."""
    assign = [COMMAND, "assign", "-", "--nodes", "a,b,c", "-o", "-"]
    done = subprocess.run(assign, input="user:1\nuser:42\n", capture_output=True, encoding="utf-8")
    assert (done.returncode, done.stdout) == (0, "key,node\nuser:1,a\nuser:42,a\n"), done

    port = free_base_port()
    up = [COMMAND, "up", "--dcs", "eu", "--replicas", "1", "--base-port", str(port)]
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen(up, cwd=folder, stdout=subprocess.PIPE, encoding="utf-8") as process,
    ):
        try:
            assert process.stdout is not None
            assert any("Ready after" in line for line in process.stdout), "it never got ready"
            with socket.create_connection(("127.0.0.1", port), timeout=60) as client:
                client.sendall(b"SET k v\r\nGET k\r\n")
                replies = client.makefile("rb")
                assert [replies.readline() for _ in range(3)] == [b"+OK\r\n", b"$1\r\n", b"v\r\n"]
                client.sendall(b'EVAL "return 6 * 7" 0\r\n')  # it needs the package's Lua files
                assert replies.readline() == b":42\r\n"
        finally:
            process.send_signal(signal.SIGTERM)
            process.communicate(timeout=60)
    assert process.returncode == 0, process.returncode


if __name__ == "__main__":
    assert Path(ringleader.__file__).is_relative_to(sys.prefix), ringleader.__file__
    {
        "library": library,
        "guide": guide,
        "commands": commands,
        "pure=1": partial(partly_compiled, has_kernels=False),
        "pure=cores": partial(partly_compiled, has_kernels=True),
    }[sys.argv[1]]()
