"""Leaves SIGTERM alone, because plain Python cannot delay its default action safely.

A handler in Python runs only when the main thread is free, a forked child inherits it, and a later
handler that calls its predecessor would end the process. `csrc/sigterm.h` has the kernel's rules.
"""


def take(read_fd: int, write_fd: int, delay_s: float, /) -> bool:
    """Return False, which says that the signal is not taken."""
    return False


def release() -> None:
    """Do nothing, because the signal is never taken."""


def guard_forks() -> None:
    """Do nothing, because plain Python cannot hold the GIL across a fork that C code makes."""
