"""What Linux says about the processes and disks of a measurement."""

import ctypes
import os
import subprocess
import tempfile
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from cluster.wan import libc

#: Processes count as idle when together they use less than this share of a core for one step.
IDLE_SHARE_MAX = 0.4
IDLE_STEP_SECONDS = 0.05
IDLE_WAIT_SECONDS_MAX = 3.0


def cpu_seconds(pids: Iterable[int]) -> float:
    """Return the CPU time that all threads of these processes have used.

    Raises:
        OSError: one of the processes has ended.
    """
    total, clock = 0.0, ctypes.c_int()
    for pid in pids:
        if error := libc.clock_getcpuclockid(pid, ctypes.byref(clock)):
            raise OSError(error, f"process {pid}: {os.strerror(error)}")
        total += time.clock_gettime(clock.value)
    return total


class CpuMeter:
    """Measures what some processes use from now on."""

    def __init__(self, pids: Iterable[int]) -> None:
        self._pids = list(pids)
        self._used_s, self._since_s = cpu_seconds(self._pids), time.monotonic()

    def share(self) -> float:
        """Return their CPU time as a share of one core."""
        return (cpu_seconds(self._pids) - self._used_s) / (time.monotonic() - self._since_s)


def wait_until_idle(pids: Sequence[int]) -> None:
    """Let servers finish what a load has left them, such as snapshots and compilations."""
    until_s = time.monotonic() + IDLE_WAIT_SECONDS_MAX
    while time.monotonic() < until_s:
        meter = CpuMeter(pids)
        time.sleep(IDLE_STEP_SECONDS)
        if meter.share() < IDLE_SHARE_MAX:
            return


def resident_bytes(pid: int) -> int:
    """What a process holds in memory (VmRSS)."""
    for line in Path(f"/proc/{pid}/status").read_text("utf-8").splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) * 1024
    return 0


def on_real_disk(directory: Path) -> bool:
    """Whether a folder is on something that keeps its data: not on a tmpfs."""
    said = subprocess.run(
        ["stat", "--file-system", "--format=%T", str(directory)],
        capture_output=True,
        encoding="utf-8",
        check=False,
    )
    return said.stdout.strip() not in {"tmpfs", "ramfs"}


def real_disk() -> Path:
    """A folder for data that is not in memory.

    Raises:
        RuntimeError: none was found.
    """
    for folder in (Path(tempfile.gettempdir()), Path("/var/tmp"), Path.home()):
        if on_real_disk(folder):
            return folder
    raise RuntimeError("no folder on a real disk was found")
