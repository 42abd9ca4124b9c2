"""A PostgreSQL with its default settings, and a PgBouncer, from Debian's packages."""

import os
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from cluster.processes import wait_until
from support.needs import give_up
from support.ports import free_ports


def programs() -> Path:
    """The folder of PostgreSQL's programs."""
    initdb = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    if initdb is None:
        give_up("Programs are missing: sudo apt-get install postgresql")
    return initdb.parent


@contextmanager
def postgres() -> Iterator[str]:
    """The URL of an empty database."""
    installed, (port,) = programs(), free_ports(1)
    user = "postgres" if os.geteuid() == 0 else None  # it refuses to run as root
    with tempfile.TemporaryDirectory() as folder:  # pytest's folders are closed to that user
        if user:
            shutil.chown(folder, user)
        options = {"user": user, "cwd": folder, "stdout": subprocess.DEVNULL}
        initdb = [installed / "initdb", "-N", "-A", "trust", "-U", "postgres", "data"]
        subprocess.run(initdb, check=True, **options)
        address = ["-h", "127.0.0.1", "-p", str(port)]
        command = [installed / "postgres", "-D", "data", "-k", "", *address]
        with subprocess.Popen(command, **options) as server:
            try:
                probe = [installed / "pg_isready", "-q", *address]
                wait_until(lambda: subprocess.call(probe) == 0, "PostgreSQL has started")
                yield f"postgresql://postgres@127.0.0.1:{port}/postgres"
            finally:
                server.send_signal(signal.SIGQUIT)


@contextmanager
def pgbouncer(url: str) -> Iterator[str]:
    """The URL of a pool in front of that database, which shares connections by transactions."""
    theirs, (port,) = urlsplit(url).port, free_ports(1)
    user = "postgres" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)
        Path(folder, "users").write_text('"postgres" ""\n', "utf-8")
        Path(folder, "pool.ini").write_text(
            f"[databases]\npostgres = host=127.0.0.1 port={theirs}\n[pgbouncer]\n"
            f"listen_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
            "auth_type = trust\nauth_file = users\npool_mode = transaction\n",
            "utf-8",
        )
        with subprocess.Popen(["pgbouncer", "pool.ini"], cwd=folder, user=user) as server:
            try:
                address = "127.0.0.1", port
                wait_until(lambda: not socket.create_connection(address).close(), "it listens")
                yield url.replace(f":{theirs}/", f":{port}/")
            finally:
                server.kill()
