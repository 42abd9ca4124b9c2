"""Threads of a free-threaded Python that look up keys. bench_compiled.py runs this as a program.

Its argument is the number of nodes. It first prints the names of the mappings that it has. Then it
answers each line `MAPPING THREADS LOOKUPS` with the seconds from the first thread's start to the
last one's end, and a checksum of the answers. Threads that do not really run at the same time
therefore count as slow.
"""

import importlib.util
import sys
import threading
import zlib
from concurrent.futures import ThreadPoolExecutor
from time import perf_counter
from typing import Any

from ringleader import HashRing

KEYS = 500


def crc32(key: str) -> int:
    return zlib.crc32(key.encode())


def lap(mapping: Any, lookups: int, barrier: threading.Barrier) -> tuple[float, float, int]:
    keys = [f"user:{number}" for number in range(KEYS)]  # each thread has keys of its own
    answers = zlib.crc32(" ".join([mapping[key] for key in keys]).encode())
    barrier.wait()
    began = perf_counter()
    for _ in range(lookups // KEYS):
        for key in keys:
            mapping[key]
    return began, perf_counter(), answers


def main(nodes: int) -> None:
    shared = HashRing([f"node-{number}" for number in range(nodes)])
    snapshot = shared.snapshot()
    mappings: dict[str, Any] = {"snapshot": [snapshot] * 2, "ring": [shared] * 2}
    if importlib.util.find_spec("uhashring"):
        import uhashring

        class ByName(uhashring.HashRing):
            __getitem__ = uhashring.HashRing.get_node

        # Threads that shared its ring would contend for the reference counts of its points.
        mappings["uhashring"] = [ByName(list(shared.names), hash_fn=crc32) for _ in range(2)]
    if sys._is_gil_enabled():
        sys.exit("its GIL is enabled")
    print(*mappings, flush=True)
    with ThreadPoolExecutor(1) as first, ThreadPoolExecutor(1) as second:
        for line in sys.stdin:
            name, threads, lookups = line.split()
            barrier = threading.Barrier(int(threads))
            pools = (first, second)[: int(threads)]
            own = zip(pools, mappings[name], strict=False)
            running = [pool.submit(lap, mapping, int(lookups), barrier) for pool, mapping in own]
            starts, ends, answers = zip(*(each.result() for each in running), strict=True)
            assert len(set(answers)) == 1, "the threads disagree"
            print(max(ends) - min(starts), answers[0], flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]))
