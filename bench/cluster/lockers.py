"""Python clients that take and release locks: the load of bench_locks.py.

    python lockers.py LIBRARY HOSTS CA_FILE USER:SECRET THREADS own|shared|probe

Each thread has a session. It has a lock of its own, or shares one with the threads of all sibling
processes. The process says "ready". For each line of its input, it takes locks for that many
seconds, and prints the times at which each thread began and finished them. A probe prints the time
of each lock at once. The process ends when its input does.
"""

import json
import logging
import os
import random
import ssl
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

#: Takes a lock and releases it.  With every library, it returns when the server has confirmed both.
Once = Callable[[], None]


def ours(hosts: str, ca: str, login: str, path: str, is_probe: bool) -> Once:
    from ringleader import locks

    user, _, password = login.partition(":")
    tls = ssl.create_default_context(cafile=ca)
    cell = locks.connect(hosts, user=user, password=password, tls=tls)

    def once() -> None:
        if not cell.lock(path).release():
            raise RuntimeError("the cell has not confirmed the release")

    return once


def kazoo(hosts: str, ca: str, login: str, path: str, is_probe: bool) -> Once:
    from kazoo.client import KazooClient

    at_once = {"max_tries": -1, "delay": 0.01, "backoff": 1}
    client = KazooClient(
        hosts,
        connection_retry=at_once,
        command_retry=at_once,
        auth_data=[("digest", login)],
        use_ssl=True,
        ca=ca,
    )
    client.start()
    lock = client.Lock(path)

    def once() -> None:
        with lock:
            pass

    return once


def etcd(hosts: str, ca: str, login: str, path: str, is_probe: bool) -> Once:
    """Its server's own Lock and Unlock.  The messages are so small that they are written here."""
    import grpc

    own = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]
    tls = grpc.ssl_channel_credentials(Path(ca).read_bytes())
    channel = grpc.secure_channel(hosts.partition(",")[0], tls, own)
    token = [("token", login.partition(":")[2])]
    number = random.getrandbits(48) | 2**48
    lease = b"\x10" + bytes(number >> at & 127 | (128 if at < 42 else 0) for at in range(0, 49, 7))
    grant = channel.unary_unary("/etcdserverpb.Lease/LeaseGrant")
    grant(b"\x08\xd8\x04" + lease, metadata=token)  # for 600 s
    # A request to a dead leader would wait for seconds.
    lock, unlock = (
        partial(
            channel.unary_unary(f"/v3lockpb.Lock/{name}"),
            timeout=0.1 if is_probe else None,
            metadata=token,
        )
        for name in ("Lock", "Unlock")
    )
    request = b"\x0a" + bytes([len(path)]) + path.encode() + lease

    def once() -> None:
        reply = lock(request)
        unlock(b"\x0a" + reply[reply[1] + 3 :])  # the key follows the header

    return once


def repeat(once: Once, seconds: float) -> list[float]:
    times = [time.monotonic()]
    while times[-1] < times[0] + seconds:
        once()
        times.append(time.monotonic())
    return times


def probe(once: Once) -> None:
    while True:
        with suppress(Exception):  # each library has its own errors for a lost leader
            once()
            print(time.monotonic(), flush=True)
        time.sleep(0.002)


def main(library: str, hosts: str, ca: str, login: str, threads: int, locks: str) -> None:
    logging.disable()
    connect: Any = {"ours": ours, "kazoo": kazoo, "etcd": etcd}[library]
    paths = [f"/lock-{os.getpid()}-{number}" for number in range(threads)]
    if locks == "shared":
        paths = [f"/lock-{library}"] * threads
    clients = [connect(hosts, ca, login, path, locks == "probe") for path in paths]
    for once in clients:
        once()
    if locks == "probe":
        threading.Thread(target=probe, args=clients, daemon=True).start()
        sys.stdin.read()
    else:
        print("ready", flush=True)
        pool = ThreadPoolExecutor(threads)
        for line in sys.stdin:
            times = pool.map(repeat, clients, [float(line)] * threads)
            print(json.dumps(list(times)), flush=True)
    os._exit(0)  # the sessions expire by themselves


if __name__ == "__main__":
    main(*sys.argv[1:5], int(sys.argv[5]), sys.argv[6])
