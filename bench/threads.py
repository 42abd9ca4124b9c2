"""Lookups in one ring from one and from two threads, while a third thread changes the ring.

    .ci/platforms --threads

That command builds for a free-threaded Python, and runs this file with it. The third thread adds or
removes a node `--changes` times a second. Each figure is the median over rounds, in which one and
two threads take turns. It needs two idle cores. The last column is what this machine can give: the
speedup of two threads that each have a ring of their own, which nobody changes.
"""

import argparse
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from statistics import median
from typing import Any

import numpy as np

from ringleader import HashRing
from ringleader.placement import Maglev

NODES = [f"node-{number}" for number in range(100)]
KEYS = 1000
SPEEDUP_MIN = 1.7

Work = Callable[[Any, list[str], Any], object]


def single(ring: Any, texts: list[str], numbers: Any) -> None:
    for key in texts:
        ring[key]


def by_method(ring: Any, texts: list[str], numbers: Any) -> None:
    for key in texts:
        ring.get_node(key)


def replicas(ring: Any, texts: list[str], numbers: Any) -> None:
    for key in texts:
        ring.get_nodes(key, 3)


CASES: dict[str, tuple[Callable[[list[str]], Any], Work]] = {
    "ring[key]": (HashRing, single),
    "ring.get_node(key)": (HashRing, by_method),
    "ring.get_nodes(key, 3)": (HashRing, replicas),
    f"ring.lookup({KEYS} str)": (HashRing, lambda ring, texts, numbers: ring.lookup(texts)),
    f"ring.lookup({KEYS} uint64)": (HashRing, lambda ring, texts, numbers: ring.lookup(numbers)),
    "maglev[key]": (lambda nodes: Maglev(nodes, table_size=5003), single),
}


def look_up(ring: Any, work: Work, seconds: float, start: threading.Barrier) -> list[float]:
    """Return the number of lookups, their CPU seconds, and the times of the start and the end."""
    texts = [f"user:{number}" for number in range(KEYS)]  # each thread has keys of its own
    numbers = np.arange(KEYS, dtype=np.uint64)
    start.wait()
    count, cpu_s, began_s = 0, time.thread_time(), time.perf_counter()
    while (now_s := time.perf_counter()) < began_s + seconds:
        work(ring, texts, numbers)
        count += KEYS
    return [count, time.thread_time() - cpu_s, began_s, now_s]


def change(ring: Any, period_s: float, stop: threading.Event) -> int:
    """Add and remove a node until `stop` is set. Return the number of changes."""
    count, began_s = 0, time.perf_counter()
    while not stop.wait(began_s + count * period_s - time.perf_counter()):
        (ring.remove_node if "extra" in ring.names else ring.add_node)("extra")
        count += 1
    return count


def measure(rings: list[Any], changed: Any, work: Work, seconds: float, rate: float) -> list[float]:
    """Run a thread for each of `rings`, and one that changes `changed` unless that is None.

    Return lookups a second, nanoseconds of CPU for each, and changes a second.
    """
    start, stop = threading.Barrier(len(rings)), threading.Event()
    with ThreadPoolExecutor(len(rings) + 1) as pool:
        changer = pool.submit(lambda: 0 if changed is None else change(changed, 1 / rate, stop))
        readers = [pool.submit(look_up, ring, work, seconds, start) for ring in rings]
        try:
            counts, cpu_s, starts, ends = zip(*(each.result() for each in readers), strict=True)
        finally:
            stop.set()
    took_s = max(ends) - min(starts)
    return [sum(counts) / took_s, 1e9 * sum(cpu_s) / sum(counts), changer.result() / took_s]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--seconds", type=float, default=0.2)
    parser.add_argument("--changes", type=float, default=100)
    options = parser.parse_args()
    print(" " * 26 + "ns of CPU, 1 thread  2 threads  changes/s  speedup  unshared")
    for title, (make, work) in CASES.items():
        ring, other = make(NODES), make(NODES)
        if sys._is_gil_enabled():
            sys.exit("This needs a free-threaded Python whose GIL is off.")
        ways = [([ring], ring), ([ring, ring], ring), ([ring], None), ([ring, other], None)]
        rounds = [
            [measure(*way, work, options.seconds, options.changes) for way in ways]
            for _ in range(options.rounds)
        ]
        speedup, unshared = (median(it[at + 1][0] / it[at][0] for it in rounds) for at in (0, 2))
        alone_ns, both_ns = (median(each[at][1] for each in rounds) for at in (0, 1))
        changes = median(each[1][2] for each in rounds)
        verdict = "" if speedup >= SPEEDUP_MIN else f"  below {SPEEDUP_MIN}"
        print(f"{title:26}{alone_ns:19.1f}{both_ns:11.1f}{changes:11.0f}", end="")
        print(f"{speedup:9.2f}{unshared:10.2f}{verdict}")


if __name__ == "__main__":
    main()
