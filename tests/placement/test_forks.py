"""A real fork while another thread is at work: the child neither hangs nor sees half a change."""

import os
import signal
import subprocess
import sys
import threading
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from placement.test_locators import KINDS, NODES, Kind

from ringleader import HashRing, Replicas, kernels, limits, placement
from ringleader._reference.writer import Writer
from ringleader.storage import freeing

pytestmark = [
    pytest.mark.ci,
    pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork"),
    pytest.mark.filterwarnings(r"ignore:.*fork\(\)"),
]


def in_child(check: Callable[[], object]) -> None:
    child = os.fork()
    if child == 0:
        try:
            signal.signal(signal.SIGALRM, signal.SIG_DFL)
            signal.alarm(60)
            check()
            os._exit(0)
        finally:
            traceback.print_exc()
            os._exit(1)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0


@contextmanager
def busy(work: Callable[[], object]) -> Iterator[None]:
    """Repeat `work` in a thread that often loses the GIL."""
    done = threading.Event()

    def repeat() -> None:
        while not done.is_set():
            work()

    interval = sys.getswitchinterval()
    with ThreadPoolExecutor(1) as pool:
        sys.setswitchinterval(1e-4)
        running = pool.submit(repeat)
        try:
            yield
        finally:
            done.set()
            sys.setswitchinterval(interval)
        running.result()


def under_load(work: Callable[[], object], check: Callable[[], object]) -> None:
    work()  # imports what it needs
    with busy(work):
        for _ in range(1 if kernels.PURE else 5):
            in_child(check)


@pytest.mark.soak
@pytest.mark.ci("HashRing", "TokenRing", "MultiProbe")
@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.name)
def test_a_locator_that_is_changing(kind: Kind) -> None:
    is_table = kind.name == "Partitions"
    locator = placement.Partitions(6, 2, NODES[:3]) if is_table else kind.make(NODES[:3])

    def change(name: str = "10.0.0.0:1") -> None:
        locator.add_node(name)
        locator.remove_node(name)

    def check() -> None:
        change("10.0.0.0:2")
        saved = type(locator).from_bytes(locator.copy().to_bytes())
        assert [saved[str(key)] for key in range(50)] == [locator[str(key)] for key in range(50)]

    under_load(change, check)


def test_bounded_keys_are_whole() -> None:
    ring = placement.RedisSlots(NODES[:3])
    held = placement.BoundedKeys(ring)
    keys = [str(number) for number in range(300)]
    for key in keys:
        held.acquire(key)

    def change() -> None:
        for weight in (5, 1):
            ring.set_weight(NODES[0].name, weight)
            held.acquire("0")

    def check() -> None:
        assert Counter(map(held.acquire, keys)) == held.loads()

    under_load(change, check)


def test_bounded_loads() -> None:
    loads = placement.BoundedLoads(HashRing(NODES))

    def work() -> None:
        loads.release(loads.acquire("key"))

    under_load(work, work)


def test_replicas_whose_rows_are_being_built() -> None:
    ring = HashRing(NODES, vnodes=10 if kernels.PURE else 5000)
    keys, policy = np.arange(ring.point_count), Replicas(6, spread="zone")
    expected = ring.lookup_replicas(keys, policy)

    def work() -> None:
        ring.table.policies.clear()
        ring.lookup_replicas(keys, policy)

    under_load(work, lambda: np.testing.assert_equal(ring.lookup_replicas(keys, policy), expected))


def test_a_movement_that_is_being_summed_up() -> None:
    movement = HashRing(NODES).diff(HashRing(NODES[1:]))

    def work() -> Any:
        vars(movement).pop("pairs", None)
        return movement.pairs

    under_load(work, work)


@pytest.mark.daily
def test_a_change_that_does_not_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FORK_WAIT_S_MAX", 0.01)
    ring = HashRing(NODES)
    with ring._changing, pytest.warns(RuntimeWarning, match="half of that change"):
        in_child(lambda: ring.add_node("new"))
    ring.add_node("new")


@pytest.mark.daily
def test_the_locks_of_the_disk(tmp_path: Path) -> None:
    writer = Writer()
    with writer._lock:
        in_child(writer.poll)
    writer.close()
    with freeing._one_at_a_time:
        in_child(lambda: freeing._free(os.open(tmp_path / "file", os.O_CREAT)))


#: Forks during another thread's first import, and lists the imports that no fork would wait for.
FIRST_LOOKUP = """
import os, sys, threading
from ringleader import HashRing, Replicas
from ringleader._internal import lazy

ring, unguarded, importing = HashRing(["a", "b", "c"]), [], threading.Event()

def audit(event, arguments):
    if event == "import" and threading.current_thread().name == "looking":
        importing.set()
        if threading.get_ident() not in lazy._importers:
            unguarded.append(arguments[0])

def look():
    return str([
        FIRST, ring.lookup_names(iter(["k"])), ring.group_keys(iter(["k"])),
        ring.lookup_names([1.5 * float("nan"), "k"], nulls="keep"), ring.assign_bounded(["k"]),
        ring.lookup_replicas(["k"], Replicas(2, "zone"), exclude=["a"], allow_fewer=True),
    ])

sys.addaudithook(audit)
thread = threading.Thread(target=look, name="looking")
thread.start()
importing.wait()
if os.fork() == 0:
    import signal
    signal.alarm(60)
    os._exit(0 if ring["k"] in look() else 1)
thread.join()
print(os.wait()[1], unguarded)
"""


@pytest.mark.parametrize("first", ["ring.lookup_names(['k'])", "ring.tokens"])
def test_the_first_lookup_which_imports_numpy(first: str) -> None:
    command = [sys.executable, "-c", FIRST_LOOKUP.replace("FIRST", first)]
    done = subprocess.run(command, capture_output=True, encoding="utf-8", check=False)
    assert done.stdout.strip() == "0 []", done.stderr
