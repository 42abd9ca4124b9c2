"""`ringleader import` against `redis-cli --pipe`, with the same keys into the same three nodes.

The import is timed as a whole process, which reads a running Redis and verifies the copy.
`redis-cli` only sends a file of commands that was written beforehand. A tenth of the keys expire.
The CPU time is that of the client, the nodes and Redis.
"""

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import hiredis
import pytest
from cluster.processes import Cluster
from cluster.redis_servers import connect, redis_on_port

from bench.cluster import loads
from bench.cluster.bench_databases import folder
from bench.cluster.generator import VALUE_BYTES
from bench.cluster.loads import AtMost, Times
from bench.cluster.machine import cpu_seconds, wait_until_idle
from bench.support.cases import scaled
from bench.support.harness import Record

#: The shards, the keys and the rounds of each case.
SIZES = scaled([(6, 100_000, 3), (1, 1_000_000, 1)], [(1, 2000, 2)])
IMPORT, PIPE = "ringleader import", "redis-cli --pipe"


def pipe(port: int, commands: Path, keys: int) -> None:
    with commands.open("rb") as file:
        words = ["redis-cli", "-h", "127.0.0.1", "-p", str(port), "--pipe"]
        done = subprocess.run(words, stdin=file, capture_output=True, encoding="utf-8", check=False)
    assert f"errors: 0, replies: {keys}" in done.stdout, done.stdout[-500:] + done.stderr[-500:]


@contextmanager
def filled_redis(directory: Path, keys: int) -> Iterator[tuple[int, Path]]:
    """Yield the port of a Redis that has the keys, and the file of the commands that wrote them."""
    path, expiry = directory / "commands", ("PXAT", int(time.time() + 86_400) * 1000)
    with path.open("wb") as file:
        for number in range(keys):
            command = "SET", f"key:{number:08}", str(number).rjust(VALUE_BYTES, "x")
            file.write(hiredis.pack_command(command if number % 10 else command + expiry))
    with redis_on_port(directory) as port:
        pipe(port, path, keys)
        yield port, path


@pytest.mark.parametrize(
    ("shards", "keys", "rounds"), SIZES, ids=[f"{shards}-{keys}-keys" for shards, keys, _ in SIZES]
)
def test_import(record: Record, shards: int, keys: int, rounds: int) -> None:
    if not shutil.which("redis-server"):
        pytest.skip("redis-server is not on the PATH (Debian's redis-server has it)")
    with (
        folder() as directory,
        filled_redis(directory, keys) as (port, commands),
        Cluster(directory / "cluster", settings={"shards": shards}) as cluster,
    ):
        cluster.start()
        cluster.healthy("eu-1")

        def import_all() -> None:
            words = [sys.executable, "-m", "ringleader", "import", f"redis://127.0.0.1:{port}"]
            words += ["--config", str(cluster.config), "--json"]
            done = subprocess.run(words, capture_output=True, encoding="utf-8", check=False)
            assert done.returncode == 0, done.stdout[:2000] + done.stderr
            assert json.loads(done.stdout)["verified"] == keys

        def pipe_all() -> None:
            """Use a leader, which has the least to forward."""
            pipe(cluster.nodes[cluster.leader("key")].port, commands, keys)

        with connect(port) as redis:
            pids = [int(redis.call("INFO").partition(b"process_id:")[2].split()[0])]
        pids += [node.process.pid for node in cluster.up() if node.process]

        def used_s() -> float:
            own = os.times()
            return own.children_user + own.children_system + cpu_seconds(pids)

        elapsed, used = (
            [Times(IMPORT, [], kind="ours"), Times(PIPE, [], kind="floor")] for _ in range(2)
        )
        for at in loads.in_turns(len(elapsed), rounds):
            cluster.call("eu-1", "FLUSHALL", seconds=60)
            wait_until_idle(pids)
            began_s, before_s = time.perf_counter(), used_s()
            (import_all, pipe_all)[at]()
            elapsed[at].values.append(time.perf_counter() - began_s)
            used[at].values.append(used_s() - before_s)
            assert cluster.call("eu-1", "DBSIZE") == keys
    title = f"import {keys:,} strings of {VALUE_BYTES} bytes into {shards} shard"
    title += "s" * (shards > 1)
    results = {
        "times": loads.compare_times(title, "s", elapsed, goals=[AtMost(2, PIPE)]),
        "times of the CPU": loads.compare_times(f"{title}, in CPU time", "s", used),
    }
    for key, result in results.items():
        record(key, result.as_json(), result.seconds())
