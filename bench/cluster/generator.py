"""Runs bench/cluster/load.c, the load generator that drives all stores and checks each reply."""

import json
import os
import socket
import struct
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import Any, Literal

from cluster.processes import START_SECONDS_MAX, inside, socket_in
from cluster.wan import Wan

from bench.support import yardstick
from bench.support.cases import scaled
from bench.support.programs import compiled

KEY_BYTES = len("key:00000000")
VALUE_BYTES = 100
KEYS = scaled(10_000, 200)
#: How long a store may take to get over the loss of its leader.
PAUSE_SECONDS_MAX = 10.0
#: How long it is written to before.
WARM_SECONDS = 0.5
#: A steady load opens a connection whenever all others wait for an answer, up to this number.
STEADY_CONNECTIONS_MAX = 64

Operation = Literal["put", "get", "local", "fill"]


class NoPauseError(RuntimeError):
    """Writes went on after a strike, so it has hit a member that no longer led."""


@dataclass(frozen=True)
class Work:
    """What clients do: each of `connections` keeps `depth` requests in flight."""

    operation: Operation
    connections: int
    depth: int = 1


@dataclass(frozen=True)
class Sample:
    """What one turn measured. The last two are 0 where they were not measured."""

    rate: float  # operations a second
    p50_ms: float
    p99_ms: float
    count: int
    p999_ms: float = 0.0
    cpu_s: float = 0.0  # of the servers, without their handshakes

    @classmethod
    def of(cls, waits_s: Sequence[float], seconds: float | None = None) -> Sample:
        """Sum up operations that took `seconds` together, or that ran one after another."""
        waits_ms, count = sorted(1e3 * wait_s for wait_s in waits_s), len(waits_s)
        rate = count / (seconds or sum(waits_s))
        return cls(rate, waits_ms[count // 2], waits_ms[count * 99 // 100], count)


@cache
def c_program(source: Path, has_tls: bool) -> Path:
    """Return the program of one C file, which uses OpenSSL if `has_tls`.

    Raises:
        RuntimeError: it does not compile here.
    """
    compiler = yardstick.compiler()
    if compiler is None:
        raise RuntimeError("no C compiler (cc, gcc, clang) was found")
    tls = ["-DWITH_TLS", "-lssl", "-lcrypto"] * has_tls
    built = compiled(
        source.stem + "-tls" * has_tls,
        [source],
        lambda target: [*compiler, "-O2", "-std=gnu11", str(source), *tls, "-o", str(target)],
    )
    if isinstance(built, str):
        raise RuntimeError(built)
    return Path(built[0])


def load_program(has_tls: bool = False) -> Path:
    """bench/cluster/load.c, compiled."""
    return c_program(Path(__file__).resolve().with_name("load.c"), has_tls)


@dataclass(frozen=True)
class Place:
    """Where a client is: on this machine's loopback, or in a datacenter of an emulated network."""

    network: Wan | None = None
    dc: str = ""

    @property
    def namespace(self) -> int:
        return self.network.namespace(self.dc) if self.network else -1

    def popen(self, command: Sequence[str], **options: Any) -> subprocess.Popen[Any]:
        """Start a process here. It is killed when this process ends."""
        fds = [self.namespace] if self.network else []
        return subprocess.Popen([*inside(self.namespace), *command], pass_fds=fds, **options)

    def socket(self) -> socket.socket:
        return socket_in(self.namespace) if self.network else socket.socket()


HERE = Place()


def run_load(
    protocol: str, endpoints: Sequence[str], work: Work, seconds: float, place: Place = HERE
) -> Sample:
    """Load a store for so many seconds.

    Raises:
        RuntimeError: the generator broke off, or a reply was wrong.
    """
    return _run(protocol, endpoints, work, f"{seconds:f}s", KEYS, place)


def fill(
    protocol: str,
    *endpoints: str,
    keys: int = KEYS,
    place: Place = HERE,
    value_bytes: int = VALUE_BYTES,
) -> None:
    """Write each key once, so that reads find their values."""
    _run(protocol, endpoints, Work("fill", 9, 64), str(keys), keys, place, value_bytes)


def steady_waits(
    protocol: str, endpoint: str, rate: int, value_bytes: int, seconds: float
) -> list[float]:
    """Write at a fixed rate, and return the seconds from when each write was due to its answer.

    Raises:
        RuntimeError: the generator broke off, or a write failed.
    """
    words = (STEADY_CONNECTIONS_MAX, rate, "steady-put", value_bytes, KEYS, 1)
    command = [str(load_program()), protocol, endpoint, *map(str, words)]
    with tempfile.TemporaryFile() as output:  # a full pipe would stop the load
        with HERE.popen(command, stdin=subprocess.PIPE, stdout=output) as process:
            while process.poll() is None and not os.fstat(output.fileno()).st_size:
                time.sleep(0.02)  # the time counts once the load is under way
            time.sleep(seconds)
        output.seek(0)
        rows = list(struct.iter_unpack("3d", output.read()))
    if process.returncode or any(has_failed for _, _, has_failed in rows):
        raise RuntimeError("a steady load broke off, or one of its writes failed")
    return [wait_s for _, wait_s, _ in rows]


def _run(
    protocol: str,
    endpoints: Sequence[str],
    work: Work,
    amount: str,
    keys: int,
    place: Place,
    value_bytes: int = VALUE_BYTES,
) -> Sample:
    words = (work.connections, amount, work.operation, value_bytes, keys, work.depth)
    program = load_program("tls" in protocol.split(","))
    command = [str(program), protocol, ",".join(endpoints), *map(str, words)]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "encoding": "utf-8"}
    with place.popen(command, **pipes) as process:
        output, complaint = process.communicate()
    if process.returncode != 0:
        raise RuntimeError(complaint.strip() or f"load ended with {process.returncode}")
    said = json.loads(output)
    if said["failed"]:
        raise RuntimeError(f"{said['failed']} of {said['count']} replies were wrong. {complaint}")
    count = said["count"]
    p50_ms, p99_ms, p999_ms = (said[f"{it}_us"] / 1e3 for it in ("p50", "p99", "p999"))
    return Sample(count / said["seconds"], p50_ms, p99_ms, count, p999_ms, said["cpu_s"])


def pause_after(
    protocol: str,
    endpoints: Sequence[str],
    strike: Callable[[], object],
    *,
    place: Place | None = None,
    gap_seconds: float = 0.06,
) -> float:
    """`pause_of` the writes of one key at `endpoints`."""
    command = [
        *(str(load_program()), protocol, ",".join(endpoints), str(len(endpoints))),
        *("0", "probe", str(VALUE_BYTES), "1"),
    ]
    return pause_of(command, strike, place, gap_seconds)


def pause_of(
    command: Sequence[str],
    strike: Callable[[], object],
    place: Place | None = None,
    gap_seconds: float = 0.06,
) -> float:
    """Seconds from `strike` until the writes of a probe go on.

    The probe prints the time of each acknowledgement.  The result is the end of the first gap of
    `gap_seconds`, because the old leader's last answers may arrive after the strike.  That
    gap must begin within `gap_seconds` of the strike's end, because a later one has another cause.

    Raises:
        NoPauseError: the writes went on.
        RuntimeError: no write was acknowledged before the strike, or none for a long time after.
    """
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "encoding": "utf-8"}
    with (place or HERE).popen(command, **pipes) as probe:
        assert probe.stdout is not None
        assert probe.stdin is not None
        os.set_blocking(probe.stdout.fileno(), False)
        times: list[float] = []

        def read() -> None:
            assert probe.stdout is not None
            while line := probe.stdout.readline():
                times.append(float(line))

        until = time.monotonic() + START_SECONDS_MAX
        while time.monotonic() < (times[0] + WARM_SECONDS if times else until):
            read()
            time.sleep(0.02)
        if not times:
            probe.stdin.close()
            raise RuntimeError("no write was acknowledged before the strike")
        struck = time.monotonic()  # a strike may return when the pause is over
        strike()
        paused_by = time.monotonic() + gap_seconds
        while time.monotonic() < struck + PAUSE_SECONDS_MAX:
            read()
            for before, at in pairwise([struck, *(at for at in times if at > struck)]):
                if at - before > gap_seconds:
                    probe.stdin.close()
                    return at - struck
                if at > paused_by:
                    probe.stdin.close()
                    raise NoPauseError("writes went on, so the strike has missed the leader")
            time.sleep(0.02)
        probe.stdin.close()
    raise RuntimeError(
        f"no end of a pause within {PAUSE_SECONDS_MAX:g} s of the strike; "
        f"{sum(at > struck for at in times)} writes were acknowledged in that time"
    )
