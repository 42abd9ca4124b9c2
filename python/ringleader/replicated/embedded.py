"""Runs a node inside a program, on a thread and an event loop of its own.

The node changes nothing that belongs to the process: no signal handler, no setup of logging, and no
setting of the garbage collector. It logs to the standard logger `ringleader.replicated`.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import logging
import os
import shutil
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from pathlib import Path
from typing import Any, Final, TypeVar

from ringleader.errors import (
    MisuseError,
    RefusedError,
    RingleaderError,
    StorageError,
    UnreachableError,
    VersionError,
)
from ringleader.replicated.joining import join
from ringleader.replicated.settings import Settings, for_directory, stored_identity
from ringleader.runtime.base.loop import new_loop
from ringleader.runtime.config import node_file
from ringleader.runtime.config.cluster import ClusterConfig
from ringleader.runtime.datadir import identity
from ringleader.runtime.membership import agent, standalone
from ringleader.runtime.membership.map.effective import config_at_start
from ringleader.runtime.membership.planner import goal
from ringleader.runtime.membership.planner.requests import (
    AdminReply,
    AdminRequest,
    Remove,
    SetPolicy,
)
from ringleader.runtime.monitor import logs
from ringleader.runtime.peers.secret_files import write_certificates
from ringleader.runtime.runner import Runner
from ringleader.runtime.runtime import Runtime
from ringleader.runtime.service import Service
from ringleader.storage.directory import locked

LOGGER: Final = logging.getLogger("ringleader.replicated")
#: The pause before a new member asks again for more replicas.
_ASK_AGAIN_S: Final = 0.5
_T = TypeVar("_T")


class EmbeddedNode:
    """Starts, administers and stops one node of a cluster from the threads of a program.

    All methods block, so none may be called on the node's own thread. An object starts only once.

    Args:
        make_services: returns new service objects. It may be called several times, because a node
            that waits for a refetch, or learns of a new address, builds its services again.
        restore: fills a new directory from a backup. It gets the configuration, the member's name
            and the directory before anything is written, unless the member joins or refetches.

    Attributes:
        name: the member's name.
        directory: the data directory, from `start` on.
        runtime, loop: the running node and its event loop, after `start`.
        ended: is done once the node has stopped, with the error if it has failed.
    """

    directory: Path
    runtime: Runtime
    loop: asyncio.AbstractEventLoop

    def __init__(
        self,
        settings: Settings,
        make_services: Callable[[], Sequence[Service]],
        restore: Callable[[ClusterConfig, str, Path], None] | None = None,
    ) -> None:
        self.settings = settings
        self.name = settings.name
        self.ended: Future[None] = Future()
        self.ended.set_running_or_notify_cancel()  # a cancelled waiter must not cancel it
        self._make_services = make_services
        self._restore = restore
        self._serving: Future[None] = Future()
        self._runner: MemberRunner | None = None
        self._stopping = threading.Event()
        self._stop = asyncio.Event()
        self._pid = os.getpid()
        self._thread = threading.Thread(
            target=self._main, name=f"ringleader {self.name}", daemon=True
        )

    # --- the program's threads ------------------------------------------------------------------

    def start(self) -> None:
        """Start the node, and return once its ports are open. There may be no leader yet.

        A member that joins first waits for the cluster to accept it. One that refetches first waits
        until the other replicas can do without its data.

        Raises:
            IdentityError, SettingError, StorageError: the directory does not fit the arguments, is
                in use, or is damaged.
            RefusedError, UnreachableError: the member cannot join.
            OSError: a port is not available.
        """
        if self._thread.ident is not None or self._stopping.is_set():
            raise MisuseError(f"the member {self.name} was started before: make a new one")
        self._thread.start()
        try:
            self.result(self._serving, None)
        except BaseException:
            self.stop()
            raise

    def stop(self) -> None:
        """Hand over leadership and stop the node, which stays a member. Repeating does nothing."""
        if os.getpid() != self._pid:
            return  # a forked child has no such thread, and must not wake the parent's loop
        self._check_caller()
        self._stopping.set()
        with contextlib.suppress(AttributeError, RuntimeError):  # no loop yet, or none any more
            self.loop.call_soon_threadsafe(self._stop.set)
        if self._thread.ident is not None:
            self._thread.join()

    def wait(self, timeout: float | None = None) -> bool:
        """Wait until the node is stopped or removed. Return False after `timeout` seconds.

        If the node has failed, this raises the reason.
        """
        self._check_caller()
        if not concurrent.futures.wait([self.ended], timeout).done:
            return False
        self.ended.result()
        return True

    def call(self, function: Callable[[], _T], timeout: float = 10.0) -> _T:
        """Call a function on the node's event loop, and return its result.

        Raises:
            MisuseError: the node does not run.
            TimeoutError: the loop was busy for `timeout` seconds. The function may still be called.
        """
        result: Future[_T] = Future()

        def run() -> None:
            try:
                result.set_result(function())
            except Exception as error:
                result.set_exception(error)

        self._check_caller()
        try:
            self.loop.call_soon_threadsafe(run)
        except (AttributeError, RuntimeError):
            raise MisuseError(f"the member {self.name} does not run") from None
        return self.result(result, timeout)

    def ask(self, request: AdminRequest, timeout: float = 30.0) -> AdminReply:
        """Send an admin request to the cluster's coordinator, and return its reply.

        The outcome is "later" only if no coordinator has answered for `timeout` seconds.
        """
        end_s = time.monotonic() + timeout
        last = AdminReply("later", "no coordinator has answered")
        while (left_s := end_s - time.monotonic()) > 0:
            try:
                last = self.result(self.call(lambda: _submit(self.runtime, request)), left_s)
            except TimeoutError:
                break
            if last.outcome != "later":
                break
            time.sleep(agent.PERIOD_S)
        return last

    def remove(self, name: str, timeout: float = 600.0) -> None:
        """Move all replicas off a member, which may be down or this one, and remove it.

        Raises:
            RefusedError: there is no such member, or too few would remain. Nothing has changed.
            UnreachableError: the removal has not finished in time. It may still go on.
        """
        if not isinstance(name, str):
            raise RefusedError(f"remove takes the name of a member, not {name!r}")
        end_s = time.monotonic() + timeout
        reply = self.ask(Remove(name), timeout)
        if reply.outcome == "refused":
            raise RefusedError(f"{name} cannot be removed: {reply.reason}")
        while reply.outcome == "done" and time.monotonic() < end_s:
            has_ended, map = self.ended.done(), self.runtime.agent_host.agent.map
            if map is not None and map.epoch >= reply.epoch and name not in map.nodes:
                return
            if has_ended:
                break
            time.sleep(agent.PERIOD_S)
        raise UnreachableError(
            f"{name} is not removed yet: {reply.reason or 'its replicas are still moving'}. It is "
            f"safe to try again; see `ringleader cluster status --dir {self.directory}`"
        )

    def asks_for_replicas(self) -> bool:
        """Return whether this member has just joined, and still raises the number of replicas."""
        return self._runner is not None and self._runner.replicas > 0

    def _check_caller(self) -> None:
        """Refuse a call that would wait forever."""
        if os.getpid() != self._pid:
            raise MisuseError(f"the member {self.name} runs in the parent of this forked process")
        if threading.current_thread() is self._thread:
            raise MisuseError(f"the member {self.name} cannot wait for itself: use another thread")

    def result(self, future: Future[_T], timeout: float | None) -> _T:
        """Wait for a result from the node's thread, unless that thread ends first."""
        both: list[Future[Any]] = [future, self.ended]
        concurrent.futures.wait(both, timeout, concurrent.futures.FIRST_COMPLETED)
        if self.ended.done() and not future.done():
            self.ended.result()
            raise MisuseError(f"the member {self.name} has stopped")
        return future.result(0)

    # --- the node's thread ----------------------------------------------------------------------

    def _main(self) -> None:
        """Run the node until it stops, and put the outcome into `ended`."""
        logger = logs.use_standard_logger(LOGGER, self.name)
        try:
            with contextlib.ExitStack() as stack:
                if self.settings.directory is None:
                    self.directory = Path(tempfile.mkdtemp(prefix="ringleader-"))
                    stack.callback(shutil.rmtree, self.directory, ignore_errors=True)
                else:
                    self.directory = self.settings.directory
                runner = self._runner = self._prepare(logger)
                with asyncio.Runner(loop_factory=new_loop) as loop:
                    loop.run(self._run(runner))
        except BaseException as error:
            if self._serving.done():
                logger.error("this member has failed", why=str(error))
            self.ended.set_exception(error)
        else:
            self.ended.set_result(None)

    def _prepare(self, logger: logs.Logger) -> MemberRunner:
        """Check the directory, and only then write the certificates, and join if that is due."""
        settings, name, directory = self.settings, self.name, self.directory
        fields = stored_identity(settings, directory)
        has_to_join = fields is None and settings.join
        used = (fields or {}).get(identity.REFETCH_LABELS, [])
        refetch = bool(settings.refetch) and settings.refetch not in used and not has_to_join
        config = for_directory(settings, directory, refetch=refetch)
        if self._restore is not None and not (has_to_join or refetch):
            self._restore(config, name, directory)
        elif self._restore is not None and fields is None:
            argument = "join=" if has_to_join else "refetch="
            logger.warning(
                f"the data comes from the other members, as {argument} overrides restore="
            )
        with (
            locked(directory / "log") if (directory / "log").is_dir() else contextlib.nullcontext()
        ):
            if settings.secrets:
                write_certificates(directory, name, settings.secrets)
            if has_to_join:
                join(settings, directory, config.tls, self._stopping)
                _record_label(directory, settings.refetch)
                config = for_directory(settings, directory, refetch=False)
            _override_ports(
                settings, config_at_start(config, name, directory, refetch=refetch), directory
            )
        is_alone = not settings.own.peer_port and not config.is_local
        runner = MemberRunner(
            config, name, directory, logger, self._make_services, refetch=refetch, is_new=is_alone
        )
        runner.label, runner.on_serving = settings.refetch, self._on_serving
        runner.replicas = settings.replicas if has_to_join and not settings.replaces else 0
        return runner

    async def _run(self, runner: MemberRunner) -> None:
        """Run the node on this loop, and raise the reason if it fails."""

        def log_error(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
            error = context.get("exception")
            # A replica has met data of another class. Its service reports that without a traceback.
            log = runner.logger.debug if isinstance(error, VersionError) else runner.logger.error
            log(context["message"], exc_info=error)

        self.loop = asyncio.get_running_loop()
        self.loop.set_exception_handler(log_error)
        if not self._stopping.is_set() and not await runner.run(self._stop):
            why = self.runtime.failed or f"see the log {LOGGER.name}"
            raise StorageError(f"the member {self.name} has failed: {why}")

    def _on_serving(self, runtime: Runtime) -> None:
        self.runtime = runtime
        if not self._serving.done():
            self._serving.set_result(None)


class MemberRunner(Runner):
    """Runs a member's node, and keeps the records that its arguments call for.

    Attributes:
        label: the label of the refetch, which is recorded as used once the refetch has begun.
        replicas: the number of replicas up to which this new member raises the cluster's, or 0.
        on_serving: is called with each runtime whose ports are open.
    """

    label: str
    replicas: int
    on_serving: Callable[[Runtime], None]

    def create(self, on_step: Callable[[str], None]) -> Runtime:
        """Build the runtime, after writing the settings that `ringleader status` reads."""
        if not self.config.is_local:
            self.config.check_identity(self.directory, self.name)  # this claims an empty directory
        node_file.write(self.directory, self.config, self.config.node(self.name).binding)
        return super().create(on_step)

    async def while_serving(self, runtime: Runtime) -> None:
        """Report the start. Then a new member asks for a replica, if the cluster has too few."""
        try:
            _record_label(self.directory, self.label)
        except (OSError, RingleaderError) as error:
            self.logger.error("the next start will refetch again", why=str(error))
        self.on_serving(runtime)
        while self.replicas and (map := runtime.agent_host.agent.map) is not None:
            wanted = min(self.replicas, len(goal.eligible_nodes(map)))
            if not isinstance(map.policy.replicas, int) or map.policy.replicas >= wanted:
                break
            reply = await asyncio.wrap_future(_submit(runtime, SetPolicy(replicas=wanted)))
            self.logger.info("asked for more replicas", replicas=wanted, why=reply.reason)
            await asyncio.sleep(_ASK_AGAIN_S)
        self.replicas = 0


def _submit(runtime: Runtime, request: AdminRequest) -> Future[AdminReply]:
    """Pass an admin request to the node's agent. Call this on the node's loop."""
    reply: Future[AdminReply] = Future()
    reply.set_running_or_notify_cancel()
    runtime.agent_host.enter()
    runtime.agent_host.agent.submit(request, reply.set_result)
    return reply


def _record_label(directory: Path, label: str) -> None:
    """Record durably that a refetch label is used up."""
    if label and label not in (used := identity.read(directory).get(identity.REFETCH_LABELS, [])):
        identity.update(directory, {identity.REFETCH_LABELS: [*used, label]})


def _override_ports(settings: Settings, current: ClusterConfig, directory: Path) -> None:
    """Make `port` and `http_port` take effect, where the cluster map has other values for them."""
    name, own, there = settings.name, settings.own, current.node(settings.name)
    keys = [key for key in ("port", "http_port") if getattr(own, key) != getattr(there, key)]
    if keys:
        standalone.override_address(directory, name, {key: getattr(own, key) for key in keys})
