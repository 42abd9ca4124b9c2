"""One node as a process: what `ringleader serve` runs."""

from __future__ import annotations

import asyncio
import gc
import os
import signal
import sys
import traceback
from collections.abc import Callable
from functools import partial
from pathlib import Path

from ringleader.errors import ClusterFileError, IdentityError
from ringleader.node.node import Node
from ringleader.node.reload import Reloader
from ringleader.runtime import address_change, refetch_wait
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.membership.map.effective import config_at_start
from ringleader.runtime.monitor import certificates, logs
from ringleader.runtime.monitor.logs import Logger
from ringleader.runtime.start import progress

if sys.platform != "win32":
    import uvloop

    _new_loop = uvloop.new_event_loop
else:
    _new_loop = asyncio.new_event_loop

#: New objects before Python collects the youngest generation.  A node makes many objects but few
#: cycles, so frequent collections would be wasted.
GC_THRESHOLD = 50_000
#: How often a running node looks at its certificate again.
CERTIFICATE_PERIOD_S = 86_400.0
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
    """Serve until SIGTERM or SIGINT.  Returns the exit code: 0, or 1 after a failure while running.

    Args:
        config: the cluster.
        name: the node's name.
        directory: the data directory; default: the one that the cluster file gives.
        refetch, is_new: see `Node`.
        as_written: the cluster file, if `config` differs from it.  SIGHUP compares with it.

    Raises:
        ClusterFileError, IdentityError, StorageError: the node cannot start.
        OSError: a port is not available.
    """
    where = directory if directory is not None else config.directory(name)
    with asyncio.Runner(loop_factory=_new_loop) as runner:
        return runner.run(_serve(config, as_written or config, name, where, refetch, is_new))


async def _serve(
    config: ClusterConfig,
    as_written: ClusterConfig,
    name: str,
    directory: Path,
    refetch: bool,
    is_new: bool,
) -> int:
    stop, reload = _signals()
    logger = logs.configure(config.log_level, config.log_format, node=name)
    now = config_at_start(config, name, directory, refetch=refetch)
    certificate = certificates.check_certificate(now, name)
    if certificate.fatal:
        raise ClusterFileError("\n".join(certificate.fatal))
    for warning in (*certificate.faults, *certificate.advice, *now.warnings()):
        logger.warning("advice on the cluster file", advice=warning)
    if not await address_change.wait(config, name, directory, logger, stop, refetch=refetch):
        return 0
    if refetch and not await refetch_wait.wait(config, name, directory, logger, stop):
        return 0
    while True:
        code = await _run_node(
            partial(Node, config, name, directory, logger, refetch=refetch, is_new=is_new),
            as_written,
            logger,
            certificate.end_s,
            stop,
            reload,
        )
        if code is not None or stop.is_set():
            return code or 0
        logger.info("this node's address was set while it was down: it starts again there")
        refetch = False  # a refetch that has begun goes on without it
        gc.unfreeze()
        gc.collect()


async def _run_node(
    make: Callable[..., Node],
    as_written: ClusterConfig,
    logger: Logger,
    certificate_end_s: float | None,
    stop: asyncio.Event,
    reload: asyncio.Event,
) -> int | None:
    """Run a node.  Returns the exit code, or None if it has to start again at another address."""
    with progress(logger, "opening the data directory") as on_step:
        node = make(on_step=on_step)
        node.observer.certificate_end_s = certificate_end_s
        # The recovered data stays: the garbage collector need not scan it each time.
        gc.collect()
        gc.freeze()
        gc.set_threshold(GC_THRESHOLD, 20, 20)
        on_step("opening the ports")
        try:
            has_started = await _start(node)
        except BaseException:
            await node.stop()
            raise
    if not has_started:
        await node.stop()
        return None
    address_change.record(node)
    logger.info(
        "serving",
        host=node.own.host,
        port=node.own.port,
        shards=len(node.config.layout.of(node.name)),
        dc=node.dc,
    )
    end = asyncio.Event()
    moving = asyncio.create_task(address_change.until_missed_change(node), name="new address")
    ends = [
        moving,
        asyncio.create_task(stop.wait(), name="stop"),
        asyncio.create_task(_stop_when_removed(node, stop), name="removal"),
        asyncio.create_task(node.admission.fenced.wait(), name="fence"),
    ]
    for task in ends:
        task.add_done_callback(lambda _: end.set())
    reloading = asyncio.create_task(Reloader(node, as_written).follow(reload), name="reload")
    try:
        await until(
            end, lambda: node.loaded, node.name, logger, lambda: node.observer.certificate_end_s
        )
        has_moved = moving.done() and moving.result()
        for task in (reloading, *ends):
            task.cancel()
        logger.info("stopping")
        await node.stop()
    except Exception as error:  # a failure while running, not a refusal to start
        logger.error(
            "failed", error=repr(error), where="".join(traceback.format_tb(error.__traceback__))
        )
        return 1
    logger.info("stopped")
    if node.admission.fenced.is_set():
        raise IdentityError(f"{node.directory}: {node.waiting}")
    if node.failed is not None:
        return 1
    return None if has_moved else 0


async def _start(node: Node) -> bool:
    """Open the node's ports.  Returns False if that failed, and it has another address now."""
    try:
        await node.start()
    except OSError as error:
        # Its address may have been corrected while it was down, and nobody can dial it to say so.
        await node.admin_server.exchange_maps()
        if await address_change.has_saved_new_address(node):
            return False
        if not node.config.epoch:
            raise
        raise type(error)(
            error.errno, f"{error.strerror}.  {address_change.advice(node)}"
        ) from error
    return True


async def _stop_when_removed(node: Node, stop: asyncio.Event) -> None:
    await node.agent_host.removed.wait()
    node.logger.warning("this node was removed from the cluster: its machine may go")
    stop.set()


def _signals() -> tuple[asyncio.Event, asyncio.Event]:
    """Handle signals.  Returns the events that ask to stop, and to reload."""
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


async def until(
    stop: asyncio.Event,
    config: Callable[[], ClusterConfig],
    name: str,
    logger: Logger,
    in_use_end_s: Callable[[], float | None],
) -> None:
    """Wait for `stop`, and warn once a day of a certificate that expires soon."""
    while True:
        try:
            await asyncio.wait_for(stop.wait(), CERTIFICATE_PERIOD_S)
            return
        except TimeoutError:
            pass
        try:
            found = await asyncio.to_thread(certificates.check_certificate, config(), name)
        except ClusterFileError as error:
            found = certificates.CertificateProblems(fatal=[str(error)])
        if (end_s := in_use_end_s()) and found.end_s and found.end_s > end_s:
            found.advice.append("its files are renewed, but not in use: reload this node (SIGHUP)")
        for warning in (*found.fatal, *found.faults, *found.advice):
            logger.warning("the certificate", advice=warning)
