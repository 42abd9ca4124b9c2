"""What clients notice while three servers become six: ringleader, Redis Cluster and etcd.

    python -m bench.grow [--megabytes 1000] [--only ringleader] [--shards 1] [--small]

The load is an open loop of writes and linearizable reads, half each, on random keys.  A wait counts
from when its request was due.  Clients follow redirects; etcd's talk to its leader.  "After" begins
when the new servers have their share.  Turns count from the first move to the end.  Needs Linux.
"""

import argparse
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import numpy as np

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "tests"))

from bench.cluster.generator import KEY_BYTES, load_program
from bench.cluster.growing import NEW, OLD, EtcdCluster, Growing, Ours, RedisCluster, Size
from bench.cluster.machine import real_disk

#: To each server.
CONNECTIONS_MAX = 256
#: As in bench/cluster/load.c.
VALUE_BYTES_MAX = 4096


def memory_mb(pid: int, field: str) -> float:
    lines = Path(f"/proc/{pid}/status").read_text("utf-8").splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(field)) * 1024 / 1e6


def waits(requests: np.ndarray, since_s: float, until_s: float) -> str:
    due_s, wait_s, _ = requests.T
    found = np.percentile(wait_s[(since_s <= due_s) & (due_s < until_s)], [50, 99, 100]) * 1e3
    return "/".join(f"{ms:.1f}" if ms < 10 else f"{ms:.0f}" for ms in found)


def longest_turn(folder: Path, pids: Sequence[int], since_s: float) -> str:
    """By the clock, without the waits for a core, and in CPU time."""
    if not folder.exists():
        return "—"
    rows = np.concatenate([np.fromfile(folder / str(pid)).reshape(-1, 4) for pid in pids])
    longest = rows[rows[:, 0] >= since_s, 1:].max(axis=0, initial=1e-3)
    return "/".join(f"{seconds * 1e3:.0f}" for seconds in longest)


def measure(store: Growing, directory: Path, rate: int, calm_s: float) -> dict[str, str]:
    """The cells of one column."""
    store.start(directory)
    words = (CONNECTIONS_MAX, rate, "steady", store.size.value_bytes, store.keys, store.ranges)
    command = [str(load_program()), store.protocol, ",".join(store.endpoints), *map(str, words)]
    with (
        (directory / "requests").open("wb") as output,
        (directory / "errors").open("wb") as errors,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=errors) as load,
    ):
        time.sleep(calm_s)  # the client learns the slots, and the work of the filling ends
        before_s = time.monotonic()
        time.sleep(calm_s)
        store.prepare()
        began_s = time.monotonic()
        store.grow()
        ended_s = time.monotonic()
        arrived_bytes = store.arrived_bytes()
        time.sleep(calm_s)
        pids = store.pids()
        memory = [(memory_mb(pids[at], "VmHWM"), memory_mb(pids[at], "VmRSS")) for at in NEW]
    for line, count in Counter((directory / "errors").read_text("utf-8").splitlines()).most_common(
        5
    ):
        print(f"{store.name}: {count} x {line}", file=sys.stderr)
    if load.returncode:
        raise RuntimeError(f"the load on {store.name} broke off")
    requests = np.fromfile(directory / "requests").reshape(-1, 3)
    print(f"{store.name}: moves from {began_s:.3f} to {ended_s:.3f}", file=sys.stderr)
    most_mb = max(final for _, final in memory)  # a server that got no shard is no target
    peak = max(peak / final for peak, final in memory if 2 * final > most_mb)
    turns, forecast = directory / "turns", store.forecast
    return {
        "MB moved, seconds": f"{arrived_bytes / 1e6:.4g}, {ended_s - began_s:.0f}",
        "`--dry-run` said": f"{forecast[0] / 1e6:.4g}, {forecast[1]:.0f}" if forecast else "—",
        "p50/p99/max before, ms": waits(requests, before_s, before_s + calm_s),
        "during": waits(requests, began_s, ended_s),
        "after": waits(requests, ended_s, np.inf),
        "errors": f"{requests[:, 2].sum():,.0f}",
        "longest turn, source, ms": longest_turn(turns, [pids[at] for at in OLD], began_s),
        "target": longest_turn(turns, [pids[at] for at in NEW], began_s),
        "target's memory, peak/final": f"{peak:.2f}",
    }


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.grow", description=__doc__)
    names = ["ringleader", "redis", "etcd"]
    parser.add_argument("--megabytes", type=float, default=1000, help="for the new servers")
    parser.add_argument("--value-bytes", type=int, default=1000)
    parser.add_argument("--rate", type=int, default=5000, help="commands a second")
    parser.add_argument("--calm", type=float, default=10, help="seconds before, and after")
    parser.add_argument("--shards", type=int, default=12)
    parser.add_argument("--consensus", choices=["raft", "paxos"], default="raft")
    parser.add_argument("--plain", action="store_true", help="ringleader redirects nobody")
    parser.add_argument("--only", nargs="+", choices=names, default=names)
    parser.add_argument("--small", action="store_true", help="only show that it runs")
    parser.add_argument("--keep", type=Path, help="a new folder for the data and logs")
    if parser.parse_args().small:
        parser.set_defaults(megabytes=6, rate=200, calm=0.3, shards=2)
    chosen = parser.parse_args()
    if min(chosen.megabytes, chosen.value_bytes, chosen.rate, chosen.calm, chosen.shards) <= 0:
        parser.error("sizes, rates and times must be positive")
    if not KEY_BYTES <= chosen.value_bytes <= VALUE_BYTES_MAX:
        parser.error(f"--value-bytes must be from {KEY_BYTES} to {VALUE_BYTES_MAX}")
    size = Size(int(chosen.megabytes * 1e6), chosen.value_bytes)
    ours = Ours(size, chosen.shards, chosen.consensus, chosen.plain)
    columns = {}
    for name, store in zip(names, (ours, RedisCluster(size), EtcdCluster(size)), strict=True):
        if name not in chosen.only:
            continue
        if reason := store.missing():
            print(reason, file=sys.stderr)
            continue
        with tempfile.TemporaryDirectory(dir=real_disk()) as scratch, closing(store):
            directory = Path(chosen.keep or scratch).resolve() / name
            columns[store.name] = measure(store, directory, chosen.rate, chosen.calm)
        print(store.name, *columns[store.name].values(), sep="   ", file=sys.stderr)
    print(f"| | {' | '.join(columns)} |")
    print(f"| --- |{' ---: |' * len(columns)}")
    for title in next(iter(columns.values()), ()):
        print(f"| {title} | {' | '.join(cells[title] for cells in columns.values())} |")


if __name__ == "__main__":
    main()
