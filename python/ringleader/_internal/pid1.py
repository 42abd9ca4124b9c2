"""Makes the `ringleader` command obey SIGTERM from its start on, as a container's process 1.

Linux discards a signal to process 1 unless that process has a handler for it. The command calls
this module before its slow imports, so it imports only what the interpreter has loaded already.
"""

import os
import sys


def obey_sigterm() -> None:
    """End this process at a SIGTERM, if it is process 1.

    A command that must stop cleanly installs its own handler later.
    """
    if sys.platform == "win32":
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
