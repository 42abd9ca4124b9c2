"""The life cycle around a `Runtime`: the checks and waits before it, and the reasons to stop it.

A run has these steps:

1. Check the node's certificate.
2. Wait while the node may be a copy of another one at a new address (`address_change`).
3. Before a refetch, wait until the other replicas can do without this node (`refetch_wait`).
4. Build the runtime, and start it once the node's name resolves (`name_wait`). Serve until the node
   is stopped, removed or fenced.
5. If the node learns that its address was changed while it was down, repeat step 4 there.

Signal handlers, the logging setup and the garbage collector belong to the process, and are left to
the caller. So a runner works on the event loop of any thread. Only on the main thread, the runtime
takes SIGALRM if it is free, to explain slow turns (`monitor.turns`).
"""

from __future__ import annotations

import asyncio
import traceback
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from ringleader.errors import ClusterFileError, IdentityError
from ringleader.runtime import address_change, name_wait, refetch_wait
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.host import SYSTEM, Host
from ringleader.runtime.membership.map.effective import config_at_start
from ringleader.runtime.monitor import certificates
from ringleader.runtime.monitor.logs import Logger
from ringleader.runtime.net import sockets
from ringleader.runtime.runtime import Runtime
from ringleader.runtime.service import Service
from ringleader.runtime.start import progress

#: The seconds between two checks of a running node's certificate.
CERTIFICATE_PERIOD_S = 86_400.0


class Runner:
    """Runs one node with its services, from the startup checks until it has stopped.

    A subclass may override `create` and `while_serving`.

    Args:
        config, name, directory, logger, refetch, is_new, host: the arguments of `Runtime`.
        make_services: returns new service objects. It is called for each wait and each start.
    """

    def __init__(
        self,
        config: ClusterConfig,
        name: str,
        directory: Path,
        logger: Logger,
        make_services: Callable[[], Sequence[Service]],
        *,
        refetch: bool = False,
        is_new: bool = False,
        host: Host = SYSTEM,
    ) -> None:
        self.host = host
        self.config = config
        self.name = name
        self.directory = host.path(directory)
        self.logger = logger
        self.make_services = make_services
        self.refetch = refetch
        self.is_new = is_new

    def create(self, on_step: Callable[[str], None]) -> Runtime:
        """Build the runtime, which loads the node's data. `on_step` is called with a description of
        each step that may take long.
        """
        return Runtime(
            self.config,
            self.name,
            self.directory,
            self.logger,
            self.make_services(),
            refetch=self.refetch,
            is_new=self.is_new,
            on_step=on_step,
            host=self.host,
        )

    async def while_serving(self, runtime: Runtime) -> None:
        """Do a subclass's own work as a task, which is cancelled just before the runtime stops."""

    async def run(self, stop: asyncio.Event) -> bool:
        """Run the node until `stop` is set. Return False if it failed while it was running.

        The runner sets `stop` itself when the node is removed from the cluster. Another thread
        stops the node with `loop.call_soon_threadsafe(stop.set)`, not by cancelling this call.

        Raises:
            ClusterFileError, IdentityError, SettingError, StorageError: the node cannot start.
                IdentityError is also raised once the node finds that it began a second cluster.
            OSError: a port is not available.
        """
        config, name, directory, logger = self.config, self.name, self.directory, self.logger
        current = config_at_start(config, name, directory, refetch=self.refetch)
        certificate = certificates.check_certificate(current, name)
        if certificate.fatal:
            raise ClusterFileError("\n".join(certificate.fatal))
        advice = current.warnings() if current.node(name).peer_port else []  # else alone by choice
        for warning in (*certificate.faults, *certificate.advice, *advice):
            logger.warning("advice on the cluster file", advice=warning)
        if current.node(name).listen == sockets.ALL and not sockets.has_ipv6():
            logger.info("this machine has no IPv6, so the node listens only on 0.0.0.0")
        if not await address_change.wait(
            config,
            name,
            directory,
            logger,
            self.make_services,
            stop,
            refetch=self.refetch,
            host=self.host,
        ):
            return True
        if self.refetch and not await refetch_wait.wait(
            config, name, directory, logger, self.make_services(), stop, self.host
        ):
            return True
        while (is_clean := await self._run_once(certificate.end_s, stop)) is None:
            if stop.is_set():
                return True
            logger.info("this node restarts at the address that was set while it was down")
            self.refetch = False  # a refetch that has begun continues without the option
        return is_clean

    async def _run_once(self, certificate_end_s: float | None, stop: asyncio.Event) -> bool | None:
        """Build, start and stop one runtime, and return whether it ran without a failure.

        Return None if the node must start again at another address.
        """
        logger = self.logger
        with progress(self.host, logger, "opening the data directory") as on_step:
            runtime = self.create(on_step)
        runtime.observer.certificate_end_s = certificate_end_s
        try:
            has_moved_away = partial(address_change.until_told_new_address, runtime)
            if has_started := await name_wait.wait(runtime.own, logger, stop, has_moved_away):
                with progress(self.host, logger, "opening the ports"):
                    has_started = await _start(runtime)
        except BaseException:
            await runtime.stop()
            raise
        if not has_started:
            await runtime.stop()
            return None
        address_change.record(runtime)
        logger.info(
            "serving",
            host=runtime.own.host,
            port=runtime.own.port,
            shards=len(runtime.config.layout.of(runtime.name)),
            dc=runtime.dc,
        )
        end = asyncio.Event()
        moved = asyncio.create_task(address_change.until_missed_change(runtime), name="new address")
        reasons = [
            moved,
            asyncio.create_task(stop.wait(), name="stop"),
            asyncio.create_task(_stop_when_removed(runtime, stop), name="removal"),
            asyncio.create_task(runtime.admission.fenced.wait(), name="fence"),
        ]
        for task in reasons:
            task.add_done_callback(lambda _: end.set())
        serving = asyncio.create_task(self.while_serving(runtime), name="while serving")
        try:
            await watch_certificate(
                end,
                lambda: runtime.loaded,
                self.name,
                logger,
                lambda: runtime.observer.certificate_end_s,
            )
            has_moved = moved.done() and moved.result()
            for task in (serving, *reasons):
                task.cancel()
            logger.info("stopping")
            await runtime.stop()
        except Exception as error:  # a failure while running, not a refusal to start
            where = "".join(traceback.format_tb(error.__traceback__))
            logger.error("failed", error=repr(error), where=where)
            return False
        logger.info("stopped")
        if runtime.admission.fenced.is_set():
            raise IdentityError(f"{runtime.directory}: {runtime.waiting}")
        if runtime.failed is not None:
            return False
        return None if has_moved else True


async def _start(runtime: Runtime) -> bool:
    """Open the node's ports. Return False if that failed and the node has another address now."""
    try:
        await runtime.start()
    except OSError as error:
        # Its address may have been corrected while it was down, and nobody can dial it to say so.
        await runtime.admin_server.exchange_maps()
        if await address_change.has_saved_new_address(runtime):
            return False
        if not runtime.config.epoch:
            raise
        advice = address_change.advice(runtime)
        raise type(error)(error.errno, f"{error.strerror}. {advice}") from error
    return True


async def _stop_when_removed(runtime: Runtime, stop: asyncio.Event) -> None:
    """Set `stop` once the node has saved a cluster map that no longer contains it."""
    await runtime.agent_host.removed.wait()
    runtime.logger.warning("this node was removed from the cluster: its machine can be shut down")
    stop.set()


async def watch_certificate(
    stop: asyncio.Event,
    config: Callable[[], ClusterConfig],
    name: str,
    logger: Logger,
    in_use_end_s: Callable[[], float | None],
) -> None:
    """Check the node's certificate files once a day, and log their problems, until `stop` is set.

    Args:
        config: returns the settings that name the files.
        in_use_end_s: returns when the certificate in use expires, in seconds since 1970.
    """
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
