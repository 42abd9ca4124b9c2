"""Runs clients.c, whose requests time out and are tried again as an application's are."""

import os
import subprocess
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from bench.cluster.generator import HERE, c_program

#: One row for each attempt, as `record_t` in clients.c. `outcome` is an index into `OUTCOMES`.
ATTEMPT = np.dtype([("arrived_s", "f8"), ("ended_s", "f8"), ("number", "i4"), ("outcome", "i4")])
OUTCOMES = ("answered", "error", "closed", "timeout", "pool empty")
ANSWERED = OUTCOMES.index("answered")


class Target(NamedTuple):
    """A server's port, and a request for it.

    Attributes:
        good, end: the texts with which a good reply begins and ends.
    """

    port: int
    request: bytes
    good: str
    end: str = ""
    has_tls: bool = False


class Retries(NamedTuple):
    """How often a request is tried, the bound of its first random pause, and how that grows."""

    attempts: int
    pause_ms: int
    growth: int


#: "redis-py" has the defaults of its version 8.
RETRIES = {"few": Retries(4, 200, 1), "redis-py": Retries(11, 20, 2)}


@dataclass(frozen=True)
class Clients:
    """The clients of one target, and the cores on which they run."""

    target: Target
    cores: set[int]
    retries: Retries

    def capacity(self, count: int, seconds: float) -> float:
        """Return the answers per second of `count` clients that each wait for their answer.

        Raises:
            RuntimeError: a client got an error or was closed, so the system is set up wrongly.
        """
        attempts = self._run("closed", count, seconds)
        if refused := {"error", "closed"} & {OUTCOMES[it] for it in attempts["outcome"]}:
            raise RuntimeError(f"Without any overload, some attempts have ended as {refused}.")
        in_time = (attempts["outcome"] == ANSWERED) & (attempts["ended_s"] < seconds)
        return int(in_time.sum()) / seconds

    def send(self, phases: Sequence[tuple[float, float]]) -> NDArray[Any]:
        """Send requests at each rate for its seconds, and return all attempts."""
        return self._run("open", *(number for phase in phases for number in phase))

    def _run(self, *load: object) -> NDArray[Any]:
        target = self.target
        program = c_program(Path(__file__).with_name("clients.c"), target.has_tls)
        with tempfile.NamedTemporaryFile() as request, tempfile.TemporaryFile() as output:
            request.write(target.request)
            request.flush()
            words = (target.port, request.name, target.good, target.end, int(target.has_tls))
            command = [str(word) for word in (program, *words, *self.retries, *load)]
            on_cores = partial(os.sched_setaffinity, 0, self.cores)
            if status := HERE.popen(command, stdout=output, preexec_fn=on_cores).wait():
                raise subprocess.CalledProcessError(status, program)
            output.seek(0)
            return np.frombuffer(output.read(), ATTEMPT)
