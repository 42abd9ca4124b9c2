"""The least that one durable write costs on this machine, as a contestant."""

from contextlib import ExitStack
from pathlib import Path

from bench.cluster.generator import Sample, Work
from bench.cluster.stores.service import Service
from bench.objects.group import running


class Floor(Service):
    """The three processes of `bench.objects.yardstick`."""

    name = "floor"
    kind = "floor"
    note = "three processes that only pass a message and sync it; no client's round trip"

    def __init__(self) -> None:
        self._stack = ExitStack()

    def start(self, directory: Path) -> None:
        self._group = self._stack.enter_context(running("floor"))

    def stop(self) -> None:
        self._stack.close()

    def pids(self) -> list[int]:
        return [member.popen.pid for member in self._group.members]

    def load(self, work: Work, seconds: float) -> Sample:
        assert work == Work("put", 1), "it sends one message at a time"
        return Sample.of(self._group.leader().ask("waits", seconds))
