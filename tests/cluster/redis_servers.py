"""A real Redis on a port of 127.0.0.1."""

import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cluster.processes import Connection, inside, wait_until
from support.needs import needs
from support.ports import free_ports


def connect(port: int) -> Connection:
    return Connection(socket.create_connection(("127.0.0.1", port), 30))


@contextmanager
def redis_on_port(folder: Path, *options: str, port: int = 0) -> Iterator[int]:
    """The port of a server that saves nothing. RINGLEADER_REDIS_SERVER names another program than
    redis-server, such as valkey-server."""
    if not (program := os.environ.get("RINGLEADER_REDIS_SERVER")):
        needs(program := "redis-server")
    port = port or free_ports(1)[0]
    command = [*inside(), program, "--port", str(port), "--bind", "127.0.0.1", "--save", ""]
    with subprocess.Popen([*command, *options], cwd=folder, stdout=subprocess.DEVNULL) as process:
        try:
            wait_until(lambda: connect(port), "Redis listens").close()
            yield port
        finally:
            process.kill()
