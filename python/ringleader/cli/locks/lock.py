"""`ringleader lock`: runs a command while it holds a lock."""

from __future__ import annotations

import os
import socket
import sys
from contextlib import ExitStack
from typing import Any

import click

from ringleader.cli.locks.options import Connector, cell_options, duration
from ringleader.cli.locks.slots import DoneSlots, slot_name
from ringleader.cli.locks.supervisor import (
    EXIT_LOST,
    EXIT_SIGNAL,
    PASSED_ON,
    Supervisor,
    on_signals,
)
from ringleader.cli.progress import working
from ringleader.errors import CellError, LockTimeout
from ringleader.locks.lock import NAMES
from ringleader.locks.protocol.session import CLEANUP_S
from ringleader.locks.wire import now

EXIT_TAKEN = 75


@click.command()
@click.argument("path")
@click.argument("command", nargs=-1, required=True, metavar="-- COMMAND...")
@click.option("--shared", is_flag=True, help="Take a shared lock instead of an exclusive one.")
@click.option(
    "--wait", type=duration, metavar="TIME", help="Give up after this time; 0: try only once."
)
@click.option(
    "--delay",
    type=duration,
    metavar="TIME",
    help="If a holder's session expires, the lock stays taken for this time; at most 60s.",
)
@click.option(
    "--once",
    "slot",
    type=slot_name,
    metavar="SLOT",
    help="Skip the command if it has already succeeded with this SLOT, such as the date and hour.",
)
@click.option("--data", help="Text for `cell holders` to show.  [default: HOSTNAME:PID]")
@click.option(
    "--like",
    type=click.Choice(list(NAMES)),
    default="kazoo",
    show_default=True,
    help="The library whose locks must respect this one.",
)
@cell_options
def lock(
    connect: Connector,
    path: str,
    command: tuple[str, ...],
    wait: float | None,
    slot: bytes | None,
    data: str | None,
    **options: Any,
) -> None:
    """Run a command while holding the lock at PATH.

    The command gets RINGLEADER_SEQUENCER in its environment, and the signals of this process. If
    the lock is in doubt, the command and its children get SIGTERM, and SIGKILL a sixth of --timeout
    later, before another can hold the lock. So do children that outlive the command. If
    the processes of ringleader are killed, the command gets SIGKILL at once. On Linux, so do the
    children whose environment is intact and readable.

    With --once, a run counts only if the command exits with 0. The znode PATH/done keeps the slots
    of the last 1,000 such runs.

    Exit codes: the command's, or 128 and its signal; 0 also if it was skipped; 2 refused; 75 not
    acquired within --wait; 76 the lock was lost or in doubt, or the slot could not be recorded; 126
    the command cannot be run; 127 it was not found.
    """
    if not hasattr(os, "fork"):
        raise click.UsageError("This command needs Linux or another Unix.")
    if not command[0]:
        raise click.UsageError("The command is empty.")
    if slot and options["shared"]:
        raise click.UsageError("--once needs an exclusive lock, so it cannot go with --shared.")
    label = os.fsencode(f"{socket.gethostname()}:{os.getpid()}" if data is None else data)
    supervisor = Supervisor(command)
    on_signals(PASSED_ON, lambda number: sys.exit(EXIT_SIGNAL + number))  # withdraws the claim
    began_s = now()
    with connect(wait=wait) as cell, ExitStack() as stack:
        left_s = None if wait is None else max(0.0, began_s + wait - now())
        try:
            with working(f"waiting for {path}", seconds=left_s, at_most=True):
                held = stack.enter_context(cell.lock(path, data=label, timeout=left_s, **options))
        except LockTimeout as error:
            click.echo(error, err=True)
            cell.close(CLEANUP_S)
            sys.exit(EXIT_TAKEN)
        if slot is None:
            sys.exit(supervisor.run(held, cell.timeout))
        if slot in (done := DoneSlots(cell, path)):
            if sys.stderr.isatty():  # cron would mail it
                click.echo(f"Skipped: the slot {os.fsdecode(slot)} of {path} is done.", err=True)
            return
        if code := supervisor.run(held, cell.timeout):
            sys.exit(code)
        try:
            done.add(slot)
        except CellError as error:
            words = "the command has succeeded, but may run again, because its slot is not recorded"
            click.echo(f"Error: {words}: {error}", err=True)
            sys.exit(EXIT_LOST)
