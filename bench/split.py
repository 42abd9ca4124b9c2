"""How long clients wait while every shard of three nodes is split, and that nothing is lost.

    python -m bench.split [--shards 1] [--keys 1000000] [--consensus paxos] [--beside OTHER/python]

A client of each node increments counters in all shards, one at a time, and checks each reply.
Another overwrites `--rate` keys a second.  The pause is the longest wait for one reply.  A turn is
the most CPU time of an event loop during one PING, as in `bench.stalls`.  Needs Linux.
"""

import argparse
import json
import multiprocessing
import random
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "tests"))

from cluster.processes import Cluster

from bench.stalls import VALUE, ping

BATCH = 1000
Waits = list[tuple[float, float]]


def keys(first: int, count: int) -> list[bytes]:
    return [b"key:%d" % at for at in range(first, min(first + BATCH, count))]


def count_up(cluster: Cluster, name: str, stop: threading.Event) -> tuple[dict[str, int], Waits]:
    """The counters; and when each command began, and how long it took."""
    counts: Counter[str] = Counter()
    waits = []
    with cluster.connect(name) as client:
        for key in cycle(f"{name}:{at}" for at in range(200)):
            if stop.wait(0.002):
                break
            counts[key] += 1
            began_s = time.monotonic()
            assert (reply := client.call("INCR", key)) == counts[key], reply
            waits.append((began_s, time.monotonic() - began_s))
    return counts, waits


def overwrite(cluster: Cluster, count: int, rate: int, stop: threading.Event) -> set[bytes]:
    written: set[bytes] = set()
    with cluster.connect("eu-1") as client:
        while rate and not stop.wait(100 / rate):
            some = [b"key:%d" % random.randrange(count) for _ in range(100)]
            client.send(*(("SET", key, key + VALUE) for key in some))
            assert (replies := {client.reply() for _ in some}) == {b"OK"}, replies
            written.update(some)
    return written


def check(cluster: Cluster, count: int, written: set[bytes], counts: dict[str, int]) -> None:
    """After a kill of all nodes, every key has its last acknowledged value."""
    cluster.kill()
    cluster.start()
    with cluster.connect("eu-2") as client:
        assert (size := client.call("DBSIZE")) == count + len(counts), size
        assert client.call("MGET", *counts) == [b"%d" % each for each in counts.values()]
        for first in range(0, count, BATCH):
            some = keys(first, count)
            assert client.call("MGET", *some) == [
                k + VALUE if k in written else VALUE for k in some
            ]


def measure(cluster: Cluster, shards: int, count: int, rate: int, settle_s: float) -> str:
    cluster.start()
    with cluster.connect("eu-1") as client:
        for first in range(0, count, BATCH):
            pairs = (item for key in keys(first, count) for item in (key, VALUE))
            assert (reply := client.call("MSET", *pairs)) == b"OK", reply
    time.sleep(settle_s)  # snapshots end
    command = "eu-1", "split", f"--shards={2 * shards}"
    plan = json.dumps(cluster.admin(*command, "--dry-run"))
    announced = plan.split("pauses for")[1].split('"')[0].split(";")[0].strip()
    near, far = multiprocessing.Pipe()
    pids = {node.port: node.process.pid for node in cluster.up() if node.process}
    pinger = multiprocessing.Process(target=ping, args=(pids, far), daemon=True)
    pinger.start()
    near.recv()
    stop = threading.Event()
    with ThreadPoolExecutor(4) as pool:
        counters = [pool.submit(count_up, cluster, name, stop) for name in cluster.nodes]
        writer = pool.submit(overwrite, cluster, count, rate, stop)
        try:
            time.sleep(settle_s)
            began_s = time.monotonic()
            cluster.admin(*command)
            took_s = time.monotonic() - began_s
        finally:
            stop.set()
    near.send("stop")
    _, turn_ms = near.recv()
    pinger.join()
    waits = [wait for each in counters for wait in each.result()[1]]
    before_s = max((wait_s for at_s, wait_s in waits if at_s < began_s), default=0)
    pause_s = max(wait_s for at_s, wait_s in waits if at_s + wait_s >= began_s)
    counts = {key: value for each in counters for key, value in each.result()[0].items()}
    check(cluster, count, writer.result(), counts)
    assert len(cluster.call("eu-2", "CLUSTER", "SLOTS")) == 2 * shards
    return (
        f"{shards} > {2 * shards} shards in {took_s:.1f} s   pause {pause_s * 1000:.0f} ms "
        f"(announced: {announced}; longest wait before: {before_s * 1000:.0f} ms)   "
        f"turn {turn_ms:.0f} ms   {len(waits)} increments, nothing lost"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--shards", type=int, default=1, help="before the split")
    parser.add_argument("--keys", type=int, default=1_000_000, help="of 100 bytes, in all shards")
    parser.add_argument("--rate", type=int, default=5000)
    parser.add_argument("--consensus", default="raft")
    parser.add_argument("--election-ms", type=int, default=150)
    parser.add_argument("--settle", type=float, default=3, help="seconds before measuring")
    parser.add_argument("--beside", help="also measure the package in this folder")
    options = parser.parse_args()
    settings = {
        "shards": options.shards,
        "consensus": options.consensus,
        "timing": {"election_ms": options.election_ms},
    }
    for path in dict.fromkeys([None, options.beside]):
        environment = {"PYTHONPATH": path} if path else {}
        with (
            tempfile.TemporaryDirectory() as folder,
            Cluster(Path(folder), settings=settings, environment=environment) as cluster,
        ):
            print(
                measure(cluster, options.shards, options.keys, options.rate, options.settle),
                path or "",
            )


if __name__ == "__main__":
    main()
