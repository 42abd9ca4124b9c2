"""Makes the `ringleader` command obey SIGTERM from its first line on, as a container's process 1.

Linux discards a signal to process 1 unless that process has a handler for it. This module runs
before all others, so it imports only what the interpreter has loaded already.
"""

import os
import sys


def obey_sigterm() -> None:
    """End this process at a SIGTERM, if it is process 1 and runs the `ringleader` command.

    A command that must stop cleanly installs its own handler later. A program that only imports
    ringleader keeps its signals as they are.
    """
    if sys.platform == "win32" or not _is_command():
        return
    import _signal  # type: ignore[import-not-found]  # `signal` would take milliseconds to load

    if os.getpid() == 1:
        _signal.signal(_signal.SIGTERM, exit_at_once)
    # `env --block-signal=TERM ringleader` keeps a signal pending while the interpreter starts.
    # The same command line may also run under an init process.
    _signal.pthread_sigmask(_signal.SIG_UNBLOCK, [_signal.SIGTERM])


def exit_at_once(number: int, frame: object) -> None:
    """End the process as a signal does by default. A node that is stopped on request exits with 0.

    An exception could be swallowed, for example by a callback of the import system.
    """
    os._exit(0 if sys.argv[1:2] in (["serve"], ["up"]) else 128 + number)


def _is_command() -> bool:
    """Return whether the program is the script `ringleader`, or `python -m ringleader`."""
    if sys.argv[:1] == ["-m"]:  # Python is still looking for the module
        return sys.orig_argv[-len(sys.argv)] in ("ringleader", "-mringleader")
    return bool(sys.argv) and os.path.basename(sys.argv[0]) == "ringleader"
