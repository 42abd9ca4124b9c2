"""A replicated counter on the bare runtime: the smallest service, and a program that uses it.

`python counter.py DIRECTORY CONSENSUS PORT...` runs three nodes, each in a thread of its own, and
replaces one of them by a fourth. It needs twelve free ports, and prints what it saw as JSON.
"""

import asyncio
import json
import secrets
import sys
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec

from ringleader.consensus.log import Entries
from ringleader.consensus.ready import SnapshotSource
from ringleader.runtime.config.cluster import ClusterConfig, NodeConfig
from ringleader.runtime.config.parse import parse_config
from ringleader.runtime.groups.machine import ReplicaMachine
from ringleader.runtime.groups.routing import PENDING, Origin
from ringleader.runtime.lifecycle.joining import Join
from ringleader.runtime.lifecycle.runner import Runner
from ringleader.runtime.lifecycle.spec import NodeSpec
from ringleader.runtime.membership.planner import requests
from ringleader.runtime.monitor import logs
from ringleader.runtime.peers import admin
from ringleader.runtime.runtime import Runtime
from ringleader.runtime.service import ShardOwner

HOST = "127.0.0.1"
PORT_KINDS = ("port", "peer_port", "http_port")
TIMEOUT_S = 60.0

# --- the service --------------------------------------------------------------------------------


class CounterMachine(ReplicaMachine):
    """One integer, with the commands `ADD number` and `VALUE`."""

    def __init__(self) -> None:
        self.total = 0

    def encode(self, time_ms: int, commands: list[list[bytes]], /) -> bytes:
        return msgspec.msgpack.encode(commands)

    def apply(self, entries: Entries) -> Sequence[Any]:
        batches = (msgspec.msgpack.decode(entry) for entry in entries.commands())
        return [[self._execute(args) for args in batch] for batch in batches]

    def _execute(self, args: list[bytes]) -> int:
        if args[0] == b"ADD":
            self.total += int(args[1])
        return self.total

    def read(self, args: list[bytes], *, hide_due_ms: int | None = None) -> int:
        return self.total

    def snapshot(self) -> bytes:
        return b"%d" % self.total

    def restore(self, source: SnapshotSource) -> None:
        self.total = int(bytes(source.read(0, source.total_bytes)))


class CounterCommands:
    """The counter's `CommandTable`. Its shard is never split, so no command is divided."""

    REQUEST_RULES = None

    def find(self, name: bytes, /) -> Any:
        return SimpleNamespace(is_write=name == b"ADD") if name in (b"ADD", b"VALUE") else None

    def is_push(self, command: Any, args: list[bytes], /) -> bool:
        return False

    def may_grow(self, command: Any, args: list[bytes], /) -> bool:
        return False


class CounterService(ShardOwner):
    """Keeps a counter in each shard."""

    name = "counter"
    commands = CounterCommands()

    def machine(self, group: int) -> CounterMachine:
        return CounterMachine()

    def execute(self, args: list[bytes], resolve: Callable[[Any], None]) -> None:
        """Execute a command on the leader of shard 0, and pass the reply to `resolve`."""
        command, waiter = self.commands.find(args[0]), SimpleNamespace(resolve=resolve)
        reply = self.runtime.router.execute(Origin(0.0), command, args, 0, waiter)
        if reply is not PENDING:
            resolve(reply)
        self.runtime.wake()


# --- a program that embeds it -------------------------------------------------------------------


class Member:
    """A node of the counter, on an event loop in a thread of its own."""

    def __init__(self, spec: NodeSpec) -> None:
        self.name, self.directory = spec.name, spec.directory
        logger = logs.configure("info", "text", node=self.name)
        self._runner = Runner(spec, logger, lambda: [CounterService()], while_serving=self._report)
        self._serving: Future[Runtime] = Future()
        self._stop = asyncio.Event()
        #: The result of `run`.
        self.ended: Future[bool] = Future()
        threading.Thread(target=self._main, name=self.name, daemon=True).start()

    def _main(self) -> None:
        try:
            self.ended.set_result(asyncio.run(self._runner.run(self._stop)))
        except BaseException as error:
            self.ended.set_exception(error)
            raise

    async def _report(self, runtime: Runtime) -> None:
        self._serving.set_result(runtime)

    @property
    def runtime(self) -> Runtime:
        return self._serving.result(TIMEOUT_S)

    def call(self, *args: bytes) -> Any:
        """Execute a command from another thread, and return its reply."""
        reply: Future[Any] = Future()
        service = self.runtime.services.shard_owner
        self.runtime.loop.call_soon_threadsafe(service.execute, list(args), reply.set_result)
        return reply.result(TIMEOUT_S)

    def ask(self, request: requests.AdminRequest) -> requests.AdminReply:
        """Send an admin request as `ringleader cluster` does, until a coordinator answers."""
        data = msgspec.msgpack.encode(requests.AdminEnvelope(request))

        def answer() -> requests.AdminReply | None:
            reply = msgspec.msgpack.decode(
                admin.ask(self.directory, data), type=requests.AdminReply
            )
            return None if reply.outcome == "later" else reply

        wait_for((self.directory / admin.FILE_NAME).exists, "the admin key")
        return wait_for(answer, "a coordinator")

    def stop(self) -> bool:
        self.runtime.loop.call_soon_threadsafe(self._stop.set)
        return self.ended.result(TIMEOUT_S)


def wait_for(find: Callable[[], Any], what: str) -> Any:
    deadline_s = time.monotonic() + TIMEOUT_S
    while not (found := find()):
        if time.monotonic() > deadline_s:
            raise TimeoutError(what)
        time.sleep(0.05)
    return found


def join(via: Member, key: bytes, name: str, directory: Path, ports: dict[str, int]) -> Member:
    """Join the cluster with an invitation's key, as `ringleader join` does, and start the node."""
    own = NodeConfig(name, "", "", HOST, **ports)
    alone = ClusterConfig(name="", shards=1, replicas=1, nodes=(own,))
    through = [(HOST, via.runtime.own.peer_port)]
    return Member(NodeSpec(alone, name, directory, join=Join(through, ports, key)))


def main(root: Path, consensus: str, free: list[int]) -> dict[str, Any]:
    ports = {name: {kind: free.pop() for kind in PORT_KINDS} for name in "abcd"}
    nodes = [{"name": name, "host": HOST, **ports[name]} for name in "abc"]
    settings = {"name": "counter", "shards": 1, "replicas": 3, "consensus": consensus}
    settings |= {"nodes": nodes, "limits": {"patience_ms": 30_000}}
    config = parse_config(settings, service=CounterService.name)
    a, b, c = (Member(NodeSpec(config, name, root / name)) for name in "abc")
    seen: dict[str, Any] = {}
    seen["sums"] = [each.call(b"ADD", b"%d" % n) for each, n in ((a, 1), (b, 20), (c, 300))]
    seen["split"] = a.ask(requests.Split(2)).reason

    key = secrets.token_bytes(32)
    seen["replace"] = a.ask(requests.Replace("c", "d", key)).outcome
    d = join(a, key, "d", root / "d", ports["d"])
    seen["removed node ended"] = c.ended.result(TIMEOUT_S)
    seen["replicas"] = sorted(d.runtime.config.layout.shards[0].replicas)
    (replica,) = d.runtime.shards
    seen["moved value"] = wait_for(lambda: replica.machine.total, "the value on the new node")

    # Without a, no write commits unless the new node stores it.
    stopped = [a.stop()]
    seen["sum without a"] = d.call(b"ADD", b"4000")
    seen["value"] = d.call(b"VALUE")
    seen["stopped"] = [*stopped, b.stop(), d.stop()]
    seen["modules"] = sorted(name for name in sys.modules if name.startswith("ringleader."))
    return seen


if __name__ == "__main__":
    print(json.dumps(main(Path(sys.argv[1]), sys.argv[2], [int(port) for port in sys.argv[3:]])))
