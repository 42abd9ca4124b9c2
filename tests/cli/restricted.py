"""Runs command lines in a Python that lacks some modules, and prints how each of them ended.

Usage: python restricted.py < REQUEST.  The request is JSON: "hidden" lists the modules that cannot
be imported, "lines" the command lines, and "windows" says whether to take away the rest of POSIX.
"""

import _signal
import contextlib
import io
import json
import os
import signal
import sys

request = json.load(sys.stdin)
if request["windows"]:
    # These ask for the platform when they are imported, and would look for the real Windows.
    import asyncio  # noqa: F401
    import ctypes  # noqa: F401
    import multiprocessing.connection  # noqa: F401
    import shutil  # noqa: F401
    import sysconfig
    import uuid  # noqa: F401

    import click  # noqa: F401
    import numpy.random  # noqa: F401
    import rich.console  # noqa: F401

    sysconfig.get_config_vars()
    sys.platform = "win32"
    for name in ("fork", "register_at_fork", "getuid", "geteuid", "fchown", "killpg", "O_NOFOLLOW"):
        delattr(os, name)
    for name in ("SIGKILL", "SIGHUP", "SIGQUIT", "SIGCONT", "SIGPIPE", "SIGUSR1", "SIGUSR2"):
        delattr(signal, name)
    del _signal.pthread_sigmask
    sys.argv[0] = "ringleader"  # the package treats its own command differently
sys.modules.update(dict.fromkeys(request["hidden"]))

from ringleader.cli import main  # noqa: E402

results = {}
for line in request["lines"]:
    sys.argv[1:] = line.split()
    output = io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True)
    with contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
        try:
            main()
        except SystemExit as end:
            results[line] = end.code or 0, output.buffer.getvalue().decode()
json.dump(results, sys.stdout)
