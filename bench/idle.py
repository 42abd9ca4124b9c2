"""What idle shards cost on three nodes, and how long a read waits when its leader is killed.

    python -m bench.idle [--shards 12 256] [--consensus paxos] [--beside OTHER_CHECKOUT/python]

CPU is that of a node's event loop, in percent of a core, averaged over the nodes.  Needs Linux.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "tests"))

from cluster.processes import Cluster


def cpu_s(cluster: Cluster) -> float:
    pids = [node.process.pid for node in cluster.up() if node.process]
    times = [int(Path(f"/proc/{pid}/schedstat").read_text("utf-8").split()[0]) for pid in pids]
    return sum(times) / len(times) / 1e9


def measure(cluster: Cluster, settle_s: float) -> str:
    cluster.start()
    time.sleep(settle_s)
    before_s, began_s = cpu_s(cluster), time.monotonic()
    time.sleep(4)
    share = (cpu_s(cluster) - before_s) / (time.monotonic() - began_s)
    cluster.kill(cluster.leader("k"))
    began_s = time.monotonic()
    cluster.call(cluster.up()[0].name, "GET", "k")
    return f"CPU {share:6.1%}   failover {(time.monotonic() - began_s) * 1000:5.0f} ms"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--shards", type=int, nargs="+", default=[12, 256, 1024])
    parser.add_argument("--consensus", default="raft")
    parser.add_argument("--election-ms", type=int, default=150)
    parser.add_argument("--settle", type=float, default=8, help="seconds before measuring")
    parser.add_argument("--beside", help="also measure the package in this folder")
    options = parser.parse_args()
    for shards in options.shards:
        settings = {
            "shards": shards,
            "consensus": options.consensus,
            "timing": {"election_ms": options.election_ms},
        }
        for path in dict.fromkeys([None, options.beside]):
            environment = {"PYTHONPATH": path} if path else {}
            with (
                tempfile.TemporaryDirectory() as folder,
                Cluster(Path(folder), settings=settings, environment=environment) as cluster,
            ):
                print(f"{shards:5} shards   {measure(cluster, options.settle)}   {path or ''}")


if __name__ == "__main__":
    main()
