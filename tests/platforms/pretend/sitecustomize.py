"""Makes Python on Linux look like macOS or Windows, to every program that has this folder in
PYTHONPATH. PRETENDED_SYSTEM is "darwin" or "win32".

That shows whether the right branches run, and whether a call of Linux is used without a check. It
says nothing of the other system's kernel or disk. If PRETENDED_SYNCS names a file, the macOS writes
a line to it for each sync: "full" or "plain", and the path.
"""

import contextlib
import fcntl
import importlib
import os
import platform
import select
import socket
import sys
import sysconfig
import time
import types

SYSTEM = os.environ["PRETENDED_SYSTEM"]
F_FULLFSYNC = 51
real_fsync, real_fcntl, real_isdir = os.fsync, fcntl.fcntl, os.path.isdir


def remove(module: types.ModuleType, names: str) -> None:
    for name in names.split():
        vars(module).pop(name, None)


def sync(kind: str, fd: int) -> None:
    real_fsync(fd)
    if path := os.environ.get("PRETENDED_SYNCS"):
        with open(path, "a", encoding="utf-8") as log:
            log.write(f"{kind} {os.readlink(f'/proc/self/fd/{fd}')}\n")


def hide_proc(event: str, arguments: tuple[object, ...]) -> None:
    if event in ("open", "os.listdir") and str(arguments[0]).startswith(("/proc", "/sys/")):
        caller = sys._getframe(1)
        while caller.f_globals["__name__"].startswith("pathlib"):
            caller = caller.f_back
        if caller.f_globals["__name__"].startswith("ringleader"):
            raise FileNotFoundError(2, os.strerror(2), arguments[0])


remove(os, "O_DIRECT O_TMPFILE O_PATH O_NOATIME eventfd fdatasync memfd_create pidfd_open pipe2")
remove(os, "posix_fadvise posix_fallocate sched_getaffinity splice copy_file_range getrandom")
if hasattr(os, "process_cpu_count"):  # as Python defines it without sched_getaffinity
    os.process_cpu_count = os.cpu_count
remove(socket, "TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_CORK TCP_QUICKACK SO_PEERCRED MSG_MORE")
remove(time, "CLOCK_BOOTTIME")
remove(fcntl, "F_SETSIG F_SETLEASE")
remove(select, "epoll")
# These ask for the platform when they are imported, and would look for the real system.
for library in (
    *("asyncio", "ctypes.util", "multiprocessing.connection", "shutil", "ssl", "subprocess"),
    *("urllib.request", "uuid", "zoneinfo", "click", "numpy", "prometheus_client", "structlog"),
    "uvloop",
):
    with contextlib.suppress(ImportError):
        importlib.import_module(library)
sysconfig.get_config_vars()

os.path.isdir = lambda path: not str(path).startswith("/proc") and real_isdir(path)
sys.addaudithook(hide_proc)
sys.platform = SYSTEM
platform.system = lambda: {"darwin": "Darwin", "win32": "Windows"}[SYSTEM]

if SYSTEM == "darwin":
    fcntl.F_FULLFSYNC = F_FULLFSYNC
    os.fsync = lambda fd: sync("plain", fd)
    fcntl.fcntl = lambda fd, command, *rest: (
        sync("full", fd) if command == F_FULLFSYNC else real_fcntl(fd, command, *rest)
    )
else:
    remove(os, "fork register_at_fork O_DIRECTORY pread pwrite pwritev statvfs")
    sys.modules.update(dict.fromkeys(["fcntl", "resource", "termios", "uvloop"]))
    sys.modules["msvcrt"] = types.SimpleNamespace(
        LK_NBLCK=2, locking=lambda fd, *_: fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    )
