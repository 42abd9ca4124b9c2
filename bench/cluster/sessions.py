"""Many sessions of ZooKeeper's protocol that do nothing but ping."""

import resource
import socket
import time

from bench.cluster.machine import CpuMeter
from bench.support.cases import scaled
from ringleader.locks import jute

IDLE_SESSIONS = scaled(10_000, 30)
IDLE_TIMEOUT_MS = 10_000
IDLE_PING_MS = scaled(IDLE_TIMEOUT_MS // 3, 100)
#: If all sessions were opened at once, the first could expire before the last one is open.
OPENING_INTERVALS = 3


def idle_shares(leader: int, ports: list[int], rounds: int) -> list[float]:
    """Return the percent of a core that the process `leader` uses in each round.

    The sessions are spread over the ports, and ping as often as clients do. They are opened in the
    first intervals, ping once to settle, and are then measured for two intervals.
    """
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    hello = jute.buffer(jute.CONNECT.pack(0, 0, IDLE_TIMEOUT_MS, 0) + jute.buffer(bytes(16)))
    ping = jute.buffer(jute.REQUEST.pack(jute.Xid.PING, jute.Op.PING))
    step_s, round_steps = IDLE_PING_MS / 1000 / IDLE_SESSIONS, 2 * IDLE_SESSIONS // rounds
    sockets: dict[int, socket.socket] = {}
    shares, began_s = [], time.monotonic()

    def take_step(step: int) -> None:
        if (ahead_s := began_s + step * step_s - time.monotonic()) > 0:
            time.sleep(ahead_s)
        interval, number = divmod(step, IDLE_SESSIONS)
        age = interval - number // len(ports) % OPENING_INTERVALS
        port = ports[number % len(ports)]
        if age == 0:
            sockets[number] = socket.create_connection(("127.0.0.1", port), 10)
            sockets[number].sendall(hello)
        elif age > 0:
            reply = sockets[number].recv(4096)
            if age == 1:
                is_right = int.from_bytes(reply[8:12]) == IDLE_TIMEOUT_MS
            else:
                is_right = (reply[4:8], reply[16:]) == (ping[4:8], bytes(4))
            assert is_right, f"port {port} answered {reply!r} in interval {interval}"
            sockets[number].sendall(ping)

    try:
        first = (OPENING_INTERVALS + 1) * IDLE_SESSIONS
        for step in range(first):
            take_step(step)
        for start in range(first, first + 2 * IDLE_SESSIONS, round_steps):
            meter = CpuMeter([leader])
            for step in range(start, start + round_steps):
                take_step(step)
            shares.append(100 * meter.share())
    finally:
        for sock in sockets.values():
            sock.close()
    return shares
