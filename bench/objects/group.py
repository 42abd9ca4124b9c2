"""Starts three processes of `bench.objects.member` on loopback, and asks them."""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from cluster.processes import wait_until
from support.ports import free_ports

from bench.cluster.machine import real_disk
from ringleader.replicated import new_secret


class Process:
    """One member, which answers each request with one line."""

    def __init__(self, library: str, directory: Path, program: str) -> None:
        directory.mkdir(0o700)
        self.library = library
        self.popen = subprocess.Popen(
            [sys.executable, "-m", f"bench.objects.{program}", library, str(directory)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            encoding="utf-8",
            env={**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
        )

    def send(self, method: str, *arguments: object) -> None:
        print(json.dumps([method, *arguments]), file=self.popen.stdin, flush=True)

    def answer(self) -> Any:
        """Return the answer to the oldest request, or raise RuntimeError if the member ended."""
        assert self.popen.stdout is not None
        if line := self.popen.stdout.readline():
            return json.loads(line)
        raise RuntimeError(f"a member of {self.library} broke off")

    def ask(self, method: str, *arguments: object) -> Any:
        self.send(method, *arguments)
        return self.answer()

    def kill(self) -> None:
        self.popen.kill()
        self.popen.communicate()


class Group:
    """The members that run."""

    def __init__(self, members: list[Process]) -> None:
        self.members = members

    def leader(self) -> Process:
        """Wait until one member leads and the others follow, and return the leader."""
        roles: list[str] = []

        def is_led() -> bool:
            roles[:] = [member.ask("role") for member in self.members]
            return sorted(roles) == ["follower"] * (len(roles) - 1) + ["leader"]

        wait_until(is_led, "the group has a leader")
        return self.members[roles.index("leader")]

    def cpu_seconds(self) -> float:
        return sum(member.ask("cpu_seconds") for member in self.members)

    def check(self, caller: Process) -> dict[str, int]:
        """Have a member verify the results of its load, and wait until all have its total."""
        counts: dict[str, int] = caller.ask("check")
        wait_until(
            lambda: all(member.ask("total") == counts["total"] for member in self.members),
            "all replicas have the same total",
        )
        return counts


@contextmanager
def running(library: str, program: str = "member") -> Iterator[Group]:
    """Run a new group with its files on a real disk. `program` is a module of this folder."""
    with ExitStack() as stack:
        folder = tempfile.TemporaryDirectory(
            prefix="ringleader-bench-", dir=real_disk(), ignore_cleanup_errors=True
        )
        directory, ports, secret = Path(stack.enter_context(folder)), free_ports(3), new_secret()
        group = Group([])
        stack.callback(lambda: [member.kill() for member in group.members])
        for number in range(3):
            group.members.append(Process(library, directory / str(number), program))
        # In this order, PySyncObj finds each lower port open. Otherwise it would wait five seconds.
        for number, member in enumerate(group.members):
            member.ask("start", number, ports, secret)
        yield group
