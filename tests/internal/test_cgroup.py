"""The limits of cgroups are read from directories that look like those of Linux."""

import random
import threading
from pathlib import Path

import numpy as np
import pytest

from ringleader import HashRing
from ringleader._internal import cgroup
from ringleader._internal.cgroup import CgroupLimits, read_limits
from ringleader.limits import THREAD_KEYS_MIN

V2 = "30 23 0:26 {} /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"
V1 = (
    "37 36 0:33 {0} /cg/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n"
    "39 36 0:35 {0} /cg/cpuset rw - cgroup cgroup rw,cpuset\n"
    "40 36 0:36 {0} /cg/memory rw - cgroup cgroup rw,memory\n"
)
IN_V1 = "4:memory:{0}\n3:cpuset:/other\n2:cpu,cpuacct:{0}\n0::/\n"
NO_LIMIT = "9223372036854771712"


def write(root: Path, own: str, mounts: str, files: dict[str, str]) -> str:
    found = {"proc/self/cgroup": own, "proc/self/mountinfo": mounts}
    for name, text in (found | {f"cg/{key}": f"{it}\n" for key, it in files.items()}).items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text, "utf-8")
    return str(root)


def quota(folder: str, microseconds: int) -> dict[str, str]:
    head = f"cpu,cpuacct/{folder}cpu.cfs_"
    return {f"{head}quota_us": str(microseconds), f"{head}period_us": "100000"}


CASES = {
    "v2 without limits": (
        ("0::/a\n", V2.format("/"), {"a/memory.max": "max", "a/cpu.max": "max 100000"}),
        (None, None),
    ),
    "v2 with the lowest limits at different depths": (
        (
            "0::/a/b:c\n",
            V2.format("/"),
            {"a/memory.max": "500", "a/b:c/memory.max": "900", "a/other/memory.max": "1"}
            | {"a/cpu.max": "400000 100000", "a/b:c/cpu.max": "75000 50000"},
        ),
        (500, 1.5),
    ),
    "v2 in a namespace": (
        ("0::/\n", V2.format("/"), {"memory.max": "700", "cpu.max": "50000 100000"}),
        (700, 0.5),
    ),
    "v2 with MemoryHigh": (
        ("0::/\n", V2.format("/"), {"memory.max": "700", "memory.high": "600"}),
        (600, None),
    ),
    "v2 outside the namespace": (("0::/../b\n", V2.format("/"), {"memory.max": "7"}), (None, None)),
    "a mount of another cgroup": (("0::/ab\n", V2.format("/a"), {"memory.max": "7"}), (None, None)),
    "a mount with an escaped name": (
        ("0::/a\\x2db/c\n", V2.format("/a\\134x2db"), {"c/memory.max": "7"}),
        (7, None),
    ),
    "v1 without limits": (
        (
            IN_V1.format("/"),
            V1.format("/"),
            {"memory/memory.limit_in_bytes": NO_LIMIT} | quota("", -1),
        ),
        (None, None),
    ),
    "v1 nested": (
        (
            IN_V1.format("/a/b"),
            V1.format("/"),
            {"memory/a/memory.limit_in_bytes": "800", "memory/a/b/memory.limit_in_bytes": NO_LIMIT}
            | quota("a/", 250_000)
            | quota("a/b/", -1),
        ),
        (800, 2.5),
    ),
    "v1 in a container, below an invisible limit": (
        (
            IN_V1.format("/docker/1"),
            V1.format("/docker/1"),
            {"memory/memory.stat": "rss 5\nhierarchical_memory_limit 300"}
            | {"memory/memory.limit_in_bytes": "800"}
            | quota("", 200_000),
        ),
        (300, 2.0),
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_limits(tmp_path: Path, name: str) -> None:
    tree, expected = CASES[name]
    assert read_limits(write(tmp_path, *tree)) == expected


def test_a_limit_above_the_machine_is_cut_to_its_memory(tmp_path: Path) -> None:
    machine = cgroup.machine_memory_bytes()
    root = write(tmp_path, "0::/\n", V2.format("/"), {"memory.max": str(4 * machine)})
    assert read_limits(root).memory_bytes == machine


def test_a_system_without_cgroups_has_no_limits(tmp_path: Path) -> None:
    assert read_limits(str(tmp_path)) == CgroupLimits()


def test_damaged_files_give_no_error_and_no_absurd_limit(tmp_path: Path) -> None:
    rng = random.Random(1)

    def damaged(text: str) -> str:
        at = rng.randrange(len(text))
        return text[:at] + rng.choice(["", " ", "\0", "0", "-", "\n", "²", ":"]) + text[at + 2 :]

    for number in range(60):
        (own, mounts, files), _ = rng.choice(list(CASES.values()))
        files = {name: damaged(text) for name, text in files.items()}
        found = read_limits(write(tmp_path / str(number), damaged(own), damaged(mounts), files))
        assert all(it is None or it > 0 for it in found)


def test_the_quota_bounds_the_usable_cpus(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.sched_getaffinity", lambda _: set(range(64)), raising=False)
    monkeypatch.setattr(cgroup, "quota_cpus", cgroup.quota_cpus.__wrapped__)
    for cpus, expected in ((None, 64), (0.1, 1), (2.5, 3), (100.0, 64)):
        monkeypatch.setattr(cgroup, "read_limits", lambda cpus=cpus: CgroupLimits(None, cpus))
        assert cgroup.usable_cpus() == expected


def test_the_quota_bounds_the_threads_of_a_kernel(monkeypatch: pytest.MonkeyPatch) -> None:
    keys = np.arange(4 * THREAD_KEYS_MIN, dtype=np.uint64)
    ring, started = HashRing(["a", "b"]), []
    start = threading.Thread.start
    monkeypatch.setattr(threading.Thread, "start", lambda it: start(it) or started.append(it))
    for quota, others in ((None, 3), (2, 1), (1, 0)):
        started.clear()
        monkeypatch.setattr(cgroup, "quota_cpus", lambda quota=quota: quota)
        assert (ring.lookup(keys, threads=4) == ring.lookup(keys)).all()
        assert len(started) == others
