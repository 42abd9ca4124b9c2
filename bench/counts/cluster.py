"""Three real nodes on the simulator's host, with fixed latencies and no faults.

Only the nodes' own work is counted. The simulator stands in for the kernel and the event loop, so
its functions are not counted, and neither are the clients.
"""

import asyncio
import inspect
import logging
from collections.abc import Callable, Coroutine
from pathlib import Path
from random import Random
from typing import Any, Final, NoReturn

from meter import counted, uncounted

from ringleader.runtime.base.timer import NodeTimer
from ringleader.runtime.config.cluster import ClusterConfig, Locks, NodeConfig
from ringleader.runtime.lifecycle.runner import Runner
from ringleader.runtime.lifecycle.spec import NodeSpec
from ringleader.runtime.monitor import logs
from ringleader.runtime.runtime import Runtime
from ringleader.sim.clock import Clock, NodeClock
from ringleader.sim.disk import SimDisk
from ringleader.sim.host import loop, machine
from ringleader.sim.host.files import SimPath
from ringleader.sim.host.sockets import Socket
from ringleader.sim.network import Network
from ringleader.sim.profiles import SECOND, Latency, Profile

#: One way on the network, and a sync of each node's disk. One follower lags, as real ones do.
NETWORK_US: Final = 50
SYNCS_US: Final = (300, 300, 900)
#: A wait of this length on the virtual clock has failed.
WAIT_US_MAX: Final = 60 * SECOND


def _fixed(duration_us: int) -> Latency:
    return Latency(*[duration_us] * 6)


def _fail(error: BaseException) -> NoReturn:
    raise SystemExit(f"A node has failed: {error!r}") from error


class _Loop(loop.SimLoop):
    """Counts each callback. A short load would meet the node's periodic jobs only by chance, so
    they count only if `counts_timer` is set."""

    counts_timer = False

    def _iterate(self, handle: Any) -> None:
        if (call := handle.call) is not None:
            is_timer = isinstance(getattr(call, "__self__", None), NodeTimer)
            handle.call = call if is_timer and not self.counts_timer else counted(call)
            super()._iterate(handle)


class _CountedProtocol(asyncio.Protocol):
    """Passes the input of a socket to a node's protocol, and counts what that does with it."""

    def __init__(self, protocol: Any) -> None:
        for name in ("data_received", "get_buffer", "buffer_updated"):
            if hasattr(protocol, name):
                setattr(self, name, counted(getattr(protocol, name)))

    def connection_lost(self, error: Exception | None) -> None:
        _fail(error or ConnectionError("a connection was closed"))


class _CountedBufferedProtocol(_CountedProtocol, asyncio.BufferedProtocol):
    """The same for a protocol that has its own buffer."""


def _exclude_simulator() -> None:
    """Keep the functions of the simulator from being counted when a node calls them."""
    for cls in (loop.SimLoop, loop._Handle, machine.SimHost, machine._Log, Socket, SimDisk):
        for name, function in [*vars(cls).items()]:
            # `poll` only calls the node back.
            if inspect.isfunction(function) and name != "poll":
                setattr(cls, name, uncounted(function))


_exclude_simulator()


class Computer:
    """The machine of one node, as `SimHost` needs it."""

    wall_offset_ms, crash_countdown, boot = 0, -1, 1
    up = power = True
    runtime: Any = None

    def __init__(self, cluster: Cluster, own: NodeConfig, sync_us: int) -> None:
        self.id, self.address, self.own = own.name, own.host, own
        self.random = Random(own.name)
        self.clock = NodeClock(cluster.clock)
        self.disk = SimDisk(cluster.clock, self.random, sync=_fixed(sync_us))
        self.directory = SimPath({}, self.disk, "/data")
        self.loop = _Loop(self.clock, lambda: None, _fail)
        cluster.network.add(own.name, own.dc)
        self.host = machine.SimHost(self, cluster.computers, cluster.network, self.loop, False)
        self.host.wall_s = uncounted(self.host.wall_s)

    def spawn(self, work: Coroutine[Any, Any, object]) -> asyncio.Task[object]:
        """Run a coroutine on the node's loop."""
        tasks: list[asyncio.Task[object]] = []
        self.loop.run(lambda: tasks.append(self.loop.create_task(work)))
        return tasks[0]

    async def serve(self, config: ClusterConfig, **parts: Any) -> None:
        """Run the node as `ringleader serve` does."""

        async def note(runtime: Runtime) -> None:
            self.runtime = runtime

        logger = logs.use_standard_logger(logging.getLogger("ringleader"), self.id)
        spec = NodeSpec(config, self.id, Path())
        await Runner(spec, logger, host=self.host, while_serving=note, **parts).run(asyncio.Event())


class Cluster:
    """A settled cluster with one shard and the default timeouts.

    Args:
        parts: returns the further arguments of one node's `Runner`.
    """

    def __init__(self, name: str, parts: Callable[[], dict[str, Any]], *, has_locks: bool) -> None:
        self.clock = Clock()
        profile = Profile("fixed", ("a",) * 3, {}, 2 * NETWORK_US, _fixed(0))
        self.network = Network(self.clock, Random(0), profile)
        nodes = tuple(
            NodeConfig(f"n{it}", "a", "", f"127.0.1.{it}", 7000, 7100, 7200, locks_port=7300)
            for it in (1, 2, 3)
        )
        locks = Locks() if has_locks else None
        config = ClusterConfig(name=name, shards=1, replicas=3, nodes=nodes, locks=locks)
        self.computers: dict[str, Computer] = {}
        for own, sync_us in zip(nodes, SYNCS_US, strict=True):
            self.computers[own.host] = Computer(self, own, sync_us)
        for computer in self.computers.values():
            serving = computer.spawn(computer.serve(config, **parts()))
            serving.add_done_callback(lambda task: _fail(task.exception() or EOFError("stopped")))
        self.run_until(self._is_settled)
        self.rest(5 * SECOND)

    def _is_settled(self) -> bool:
        runtimes = [computer.runtime for computer in self.computers.values()]
        return all(runtime and runtime.agent_host.is_settled for runtime in runtimes)

    def leader(self, replica_of: Callable[[Any], Any]) -> Computer:
        """Return the computer on which the replica that `replica_of` picks from a runtime leads."""
        (found,) = (it for it in self.computers.values() if replica_of(it.runtime).leads)
        return found

    def count_input(self) -> None:
        """Count what the nodes do with the input of all connections that are open now."""
        for computer in self.computers.values():
            for socket in computer.host.sockets:
                if not isinstance(protocol := socket._protocol, _CountedProtocol | Client):
                    is_buffered = isinstance(protocol, asyncio.BufferedProtocol)
                    kind = _CountedBufferedProtocol if is_buffered else _CountedProtocol
                    socket.set_protocol(kind(protocol))

    def run_until(self, holds: Callable[[], object]) -> None:
        """Advance the virtual clock until a condition holds."""
        end_us = self.clock.now_us + WAIT_US_MAX
        while not holds():
            if not self.clock.step() or self.clock.now_us > end_us:
                _fail(TimeoutError("the cluster makes no progress"))

    def rest(self, duration_us: int) -> None:
        """Let some time pass."""
        self.clock.run(self.clock.now_us + duration_us)


class Client(asyncio.Protocol):
    """A connection that sends each request when the previous one has its reply."""

    def __init__(self, computer: Computer, port: int) -> None:
        self.replies: list[bytes] = []
        self._clock, self._loop = computer.clock, computer.loop
        self._requests: list[bytes] = []
        self.is_done = True
        self._loop.run(computer.host.accept, port, self)

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def send(self, requests: list[bytes]) -> None:
        """Begin to send requests. Each takes a round trip on the network."""
        self.replies, self._requests = [], requests[::-1]
        self._send_next()

    def data_received(self, data: bytes) -> None:
        self.replies.append(data)
        self._send_next()

    def _send_next(self) -> None:
        self.is_done = not self._requests
        if self._requests:
            self._clock.after(2 * NETWORK_US, self._transport.write, self._requests.pop())
