"""Runs one node as a process, for `ringleader serve`: signals, logging and the garbage collector.

Everything that does not belong to the process is in `runtime.runner`.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import signal
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

from ringleader._internal.cgroup import read_limits
from ringleader.node import sizing
from ringleader.node.node import Node, replicated_services
from ringleader.node.reload import Reloader
from ringleader.runtime.base.loop import new_loop
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.monitor import logs
from ringleader.runtime.runner import Runner
from ringleader.runtime.runtime import Runtime

#: The number of new objects after which Python collects the youngest generation. A node makes many
#: objects but few cycles, so frequent collections would be wasted.
GC_THRESHOLD = 50_000
_STDERR = 2


def run(
    config: ClusterConfig,
    name: str,
    directory: Path | None = None,
    *,
    refetch: bool = False,
    is_new: bool = False,
    as_written: ClusterConfig | None = None,
) -> int:
    """Run a node until SIGTERM or SIGINT. Return the exit code: 0, or 1 if it failed while running.

    Args:
        config: the cluster's settings.
        name: the node's name.
        directory: the data directory; by default the one that the cluster file gives.
        refetch, is_new: the arguments of `Runtime`.
        as_written: the settings as the cluster file has them, if `config` differs from those. A
            reload compares the file with them.

    Raises:
        ClusterFileError, IdentityError, StorageError: the node cannot start.
        OSError: a port is not available.
    """
    where = directory if directory is not None else config.directory(name)

    async def serve(logger: logs.Logger, stop: asyncio.Event, reload: asyncio.Event) -> bool:
        runner = NodeRunner(
            fitted(config, where, logger), name, where, logger, replicated_services,
            refetch=refetch, is_new=is_new,
        )  # fmt: skip
        runner.as_written, runner.reload = as_written or config, reload
        return await runner.run(stop)

    return run_process(config, name, serve)


def run_process(
    config: ClusterConfig,
    name: str,
    serve: Callable[[logs.Logger, asyncio.Event, asyncio.Event], Awaitable[bool]],
) -> int:
    """Set up the event loop, the signals and the log, and return the exit code of `serve`.

    `serve` gets the log and the events that request a stop and a reload. It returns False if the
    node has failed.
    """

    async def main() -> int:
        stop, reload = _signals()
        logger = logs.configure(config.log_level, config.log_format, node=name)
        return 0 if await serve(logger, stop, reload) else 1

    with asyncio.Runner(loop_factory=new_loop) as loop:
        return loop.run(main())


def fitted(config: ClusterConfig, directory: Path, logger: logs.Logger) -> ClusterConfig:
    """Return the settings with the limits that follow from the cgroup's, and log those."""
    memory_bytes, cpus = read_limits()
    found = sizing.fit(config, memory_bytes, directory)
    if memory_bytes or cpus:
        logger.info("cgroup limits", memory_bytes=memory_bytes, cpus=cpus, chosen=found.chosen)
    for warning in found.warnings:
        logger.warning("advice on the memory", advice=warning)
    return found.config


class NodeRunner(Runner):
    """Runs a `Node`, tunes the garbage collector for it, and reloads its settings on request.

    Attributes:
        as_written: the settings with which a reload compares the cluster file.
        reload: is set to request a reload.
        load: reads the settings for a reload, if they come from no file.
    """

    as_written: ClusterConfig
    reload: asyncio.Event
    load: Callable[[], ClusterConfig] | None = None

    def create(self, on_step: Callable[[str], None]) -> Runtime:
        """Build the node, and exempt the data that it has loaded from garbage collection."""
        if gc.get_freeze_count():  # free the node that ran at the former address
            gc.unfreeze()
            gc.collect()
        with _exiting_at_sigterm():
            node = Node(
                self.config,
                self.name,
                self.directory,
                self.logger,
                refetch=self.refetch,
                is_new=self.is_new,
                on_step=on_step,
                host=self.host,
            )
        node.loaded = self.as_written  # a node that joins must not inherit the fitted limits
        gc.collect()
        gc.freeze()
        gc.set_threshold(GC_THRESHOLD, 20, 20)
        return node

    async def while_serving(self, runtime: Runtime) -> None:
        """Reload the node's settings each time that SIGHUP arrives."""
        assert isinstance(runtime, Node)
        await Reloader(runtime, self.as_written, self.load).follow(self.reload)


@contextlib.contextmanager
def _exiting_at_sigterm() -> Iterator[None]:
    """End the process at a SIGTERM in the `with` block, during which the event loop cannot act.

    Loading the data may take minutes. The node has nothing to hand over yet, and its files survive
    a crash at any moment.
    """
    before = signal.signal(signal.SIGTERM, lambda number, frame: os._exit(0))
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)
        signal.siginterrupt(signal.SIGTERM, False)  # as the event loop had set it


def _signals() -> tuple[asyncio.Event, asyncio.Event]:
    """Install the signal handlers, and return the events that request a stop and a reload."""
    stop, reload = asyncio.Event(), asyncio.Event()
    had_terminal = os.isatty(_STDERR)

    def hang_up() -> None:
        if had_terminal and not os.isatty(_STDERR):
            # The terminal was closed, and each line of the log would raise an error.
            os.dup2(os.open(os.devnull, os.O_WRONLY), _STDERR)
            stop.set()
        else:
            reload.set()

    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    loop.add_signal_handler(signal.SIGHUP, hang_up)
    return stop, reload
