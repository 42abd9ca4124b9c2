"""Real memcached servers on 127.0.0.1, for tests and benchmarks."""

import os
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from support.ports import free_ports

Address = tuple[str, int]


@contextmanager
def memcached_servers(count: int) -> Iterator[dict[Address, subprocess.Popen[bytes]]]:
    """Start so many servers, and yield the process of each address once all of them listen."""
    command = ["memcached", "-l", "127.0.0.1", "-U", "0", "-t", "1", "-m", "8", "-c", "64"]
    if os.geteuid() == 0:
        command += ["-u", "nobody"]  # memcached refuses to run as root
    with ExitStack() as stack:
        servers = {}
        for port in free_ports(count):
            process = stack.enter_context(subprocess.Popen([*command, "-p", str(port)]))
            stack.callback(process.kill)
            servers["127.0.0.1", port] = process
        for address, process in servers.items():
            _wait_for(address, process)
        yield servers


def _wait_for(address: Address, process: subprocess.Popen[bytes]) -> None:
    deadline = time.monotonic() + 30
    while process.poll() is None and time.monotonic() < deadline:
        try:
            socket.create_connection(address).close()
        except ConnectionRefusedError:
            time.sleep(0.005)
        else:
            return
    raise RuntimeError(f"memcached does not listen on port {address[1]}.")
