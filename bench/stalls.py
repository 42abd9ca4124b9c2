"""How long others wait for one client's large request: three nodes, beside one Redis.

    python -m bench.stalls [--scale 0.1] [--only WORD ...] [--no-redis] [--keep DIR]

Another process sends PING to each server every 5 ms.  The table has the longest wait, and the most
CPU time that a node's event loop used during one wait.  That leaves out waiting for a core, and
spans up to two turns.  Needs Linux.
"""

import argparse
import json
import multiprocessing
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any

import hiredis

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "tests"))

from cluster.processes import Cluster, Connection, wait_until
from support.ports import free_ports

VALUE = b"v" * 100


def connect(port: int) -> Connection:
    return Connection(socket.create_connection(("127.0.0.1", port), timeout=300))


@dataclass
class Servers:
    """`pids` is by port.  `terms` changes with every election."""

    pids: dict[int, int]
    terms: Callable[[], int] = lambda: 0

    def megabytes(self) -> int:
        pages = (
            Path(f"/proc/{pid}/statm").read_text("utf-8").split()[1] for pid in self.pids.values()
        )
        return max(map(int, pages)) * 4096 // 10**6


@contextmanager
def ours(directory: Path, shards: int) -> Iterator[Servers]:
    with Cluster(directory, settings={"shards": shards}) as cluster:
        cluster.start()
        nodes = list(cluster.nodes.values())

        def terms() -> int:
            with urllib.request.urlopen(f"http://127.0.0.1:{nodes[0].http_port}/status") as page:
                return sum(shard["term"] for shard in json.load(page)["shards"])

        time.sleep(3)  # leads go to the preferred nodes
        yield Servers({node.port: node.process.pid for node in nodes if node.process}, terms)


@contextmanager
def redis(directory: Path, shards: int) -> Iterator[Servers]:
    directory.mkdir(parents=True)
    (port,) = free_ports(1)
    command = f"redis-server --bind 127.0.0.1 --port {port} --appendonly yes".split()
    with subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL) as process:
        try:
            wait_until(lambda: connect(port), "Redis serves").close()
            yield Servers({port: process.pid})
        finally:
            process.terminate()


def ping(pids: dict[int, int], pipe: Any) -> None:
    """Until told to stop.  Then sends the longest wait and the most CPU time in one, in ms."""

    def one(port: int) -> tuple[float, float]:
        used = Path(f"/proc/{pids[port]}/schedstat")
        wait = cpu = 0
        with connect(port) as connection:
            while not pipe.poll(0.005):
                cpu_ns, began_ns = int(used.read_text("utf-8").split()[0]), time.monotonic_ns()
                assert connection.call("PING") == b"PONG"
                wait = max(wait, time.monotonic_ns() - began_ns)
                cpu = max(cpu, int(used.read_text("utf-8").split()[0]) - cpu_ns)
        return wait / 1e6, cpu / 1e6

    with ThreadPoolExecutor(len(pids)) as pool:
        found = pool.map(one, pids)
        pipe.send("begun")
        pipe.send([max(column) for column in zip(*found, strict=True)])


class Client:
    """The one who asks for much.  Each reply is checked."""

    def __init__(self, ports: list[int], scale: float) -> None:
        self.ports = ports
        self.connection = connect(ports[0])
        self.million = int(1_000_000 * scale)
        self.many = [b"key:%d" % at for at in range(self.million // 10)]

    def call(self, *command: Any) -> Any:
        reply = self.connection.call(*command)
        if isinstance(reply, Exception):
            raise reply
        return reply

    def _pairs(self, head: tuple[str, ...], keys: Iterator[bytes], value: bytes) -> None:
        while part := [item for key in islice(keys, 1000) for item in (key, value)]:
            self.call(*head, *part)

    def _pipeline(self, commands: Iterable[tuple[Any, ...]], expected: bytes = b"OK") -> None:
        packed = list(map(hiredis.pack_command, commands))
        sender = threading.Thread(target=self.connection.sock.sendall, args=(b"".join(packed),))
        sender.start()
        errors = [reply for _ in packed if (reply := self.connection.reply()) != expected]
        sender.join()
        if errors:
            raise errors[0]

    def write(self) -> None:
        self._pairs(("MSET",), (b"key:%d" % at for at in range(5 * self.million)), VALUE)

    def write_many(self) -> None:
        self._pairs(("MSET",), iter(self.many), VALUE)

    def overwrite(self) -> None:
        for _ in range(50):
            self.write_many()

    def keys(self) -> None:
        assert len(self.call("KEYS", "*")) == self.call("DBSIZE")

    def scan(self) -> None:
        cursor = b"0"
        for slot in range(100):
            cursor, _ = self.call("SCAN", cursor, "COUNT", 1000)
            assert self.call("RANDOMKEY")
            count = self.connection.call("CLUSTER", "COUNTKEYSINSLOT", slot * 160)
            assert isinstance(count, int) or "cluster support disabled" in str(count)

    def hgetall(self) -> None:
        self._pairs(("HSET", "hash"), (b"%d" % at for at in range(self.million)), VALUE)
        assert len(self.call("HGETALL", "hash")) == 2 * self.million
        self.call("DEL", "hash")

    def several(self) -> None:
        self.call("MSET", *(item for key in self.many for item in (key, VALUE)))
        assert self.call("MGET", *self.many) == [VALUE] * len(self.many)
        assert self.call("EXISTS", *self.many) == self.call("DEL", *self.many) == len(self.many)

    def atomic(self) -> None:
        for tag in (b"{a}", b"{b}", b"{c}"):  # of different leaders
            keys = [tag + key for key in self.many]
            pairs = [item for key in keys for item in (key, VALUE)]
            self.call("MSET", *pairs)
            assert self.call("MGET", *keys) == [VALUE] * len(keys)
            assert self.call("HSET", tag, *pairs) == len(keys)
            assert self.call("DEL", tag, *keys) == len(keys) + 1

    def multi(self) -> None:
        keys = self.many[: len(self.many) * 6 // 10]
        for tag in (b"{a}", b"{b}", b"{c}"):
            self.call("MULTI")
            self._pipeline((("SET", tag + key, VALUE) for key in keys), b"QUEUED")
            assert self.call("EXEC") == [b"OK"] * len(keys)

    def costly(self) -> None:
        count = self.million // 1000
        self.call("MULTI")
        self._pipeline([("SCAN", 0, "COUNT", 1000)] * count, b"QUEUED")
        replies = self.call("EXEC")
        assert len(replies) == count
        assert all(keys for _, keys in replies), "a SCAN has found no keys"

    def pipeline(self) -> None:
        self._pipeline(("SET", b"key:%d" % at, VALUE) for at in range(self.million))

    def large(self) -> None:
        value = bytes(10 * self.million)
        for key in "abc":  # of different leaders
            self.call("SET", key, value)
            assert self.call("GET", key) == value

    def _fill(self, name: str, key: str, items: Callable[[int], tuple[Any, ...]]) -> None:
        for start in range(0, self.million, 1000):
            self.call(name, key, *(item for at in range(start, start + 1000) for item in items(at)))

    def fill(self) -> None:
        self.call("DEL", "list", "set", "scores")
        self._fill("RPUSH", "list", lambda at: (at if at % 2 else "even",))
        self._fill("SADD", "set", lambda at: (at,))
        self._fill("ZADD", "scores", lambda at: (at, at))

    def ranges(self) -> None:
        for port in self.ports:  # the leader's node, and those that forward
            with connect(port) as other:
                other.call("SELECT", 1)
                assert len(other.call("LRANGE", "list", 0, -1)) == self.million
                assert len(other.call("SMEMBERS", "set")) == self.million
                assert len(other.call("ZRANGE", "scores", 0, -1, "WITHSCORES")) == 2 * self.million
                other.send(["MULTI"], ["LRANGE", "list", 0, -1], ["EXEC"])
                assert len([other.reply() for _ in range(3)][2][0]) == self.million

    def search(self) -> None:
        last = self.million - 1
        assert self.call("LPOS", "list", last) == last
        assert len(self.call("LPOS", "list", "even", "COUNT", 0)) == self.million // 2
        assert self.call("LINSERT", "list", "BEFORE", last, "new") == self.million + 1

    def union(self) -> None:
        assert self.call("SUNIONSTORE", "union", "set", "set") == self.million

    def snapshot(self) -> None:
        for _ in range(self.million // 2500):  # enough log for a snapshot of the collections
            self.call("SET", "filler", bytes(2**18))

    def remove(self) -> None:
        assert self.call("LREM", "list", 1, self.million - 1) == 1
        assert self.call("LTRIM", "list", 0, 0) == b"OK"
        self._fill("RPUSH", "list", lambda at: ("even",))
        assert self.call("LREM", "list", 0, "even") == self.million + 1
        assert self.call("ZREMRANGEBYSCORE", "scores", 1, "inf") == self.million - 1
        assert self.call("DEL", "set", "union") >= 1

    def script(self) -> None:
        keys = self.many[: self.million // 100]
        self._pairs(("MSET",), iter(keys), VALUE)
        text = "for _, key in ipairs(redis.call('keys', 'key:*')) do redis.call('del', key) end"
        self.call("EVAL", text, 0)
        assert self.call("EXISTS", *keys) == 0

    def expire(self) -> None:
        due_s = int(time.time() + 15 + 100e-6 * self.million)
        self._pipeline(("SET", at, VALUE, "EXAT", due_s) for at in range(self.million))
        assert time.time() < due_s, "the keys expired before all were written"
        time.sleep(due_s - time.time() + 15e-6 * self.million)
        assert self.call("DBSIZE") == 0


#: By the number of shards.  Each case finds the keys of those before it.  Those with one shard use
#: database 1.
CASES = {
    6: {
        "writes 5 million keys": Client.write,
        "overwrites 10^5, 50 times": Client.overwrite,
        "`KEYS *`": Client.keys,
        "`SCAN`, `RANDOMKEY`, `COUNTKEYSINSLOT`": Client.scan,
        "`HSET`, `HGETALL`, `DEL`: 10^6 fields": Client.hgetall,
        "`MSET`, `MGET`, `EXISTS`, `DEL`: 10^5 keys": Client.several,
        "`MSET`, `MGET`, `HSET`, `DEL`: 10^5 in one slot": Client.atomic,
        "`MULTI` of 60,000": Client.multi,
        "`MULTI` of 1,000 `SCAN`s": Client.costly,
        "pipelines 10^6 `SET`s": Client.pipeline,
        "`SET`, `GET`: 10 MB": Client.large,
    },
    1: {
        "fills a list, a set and a sorted set with 10^6 each": Client.fill,
        "`LRANGE`, also in `MULTI`, `SMEMBERS`, `ZRANGE`: 10^6": Client.ranges,
        "`LPOS`, `LINSERT`: 10^6": Client.search,
        "`SUNIONSTORE`: 10^6": Client.union,
        "writes until these keys are in a snapshot": Client.snapshot,
        "`LTRIM`, `LREM`, `ZREMRANGEBYSCORE`, `DEL`: 10^6": Client.remove,
        "a script deletes 10^4 keys": Client.script,
    },
    24: {"lets 10^6 keys expire at once, 24 shards": Client.expire},
}


def measure(servers: Servers, case: Callable[[Client], None], scale: float) -> list[str]:
    """The cells of one row."""
    client = Client(list(servers.pids), scale)
    if case in (Client.keys, Client.scan, Client.costly) and not client.call("DBSIZE"):
        client.write_many()  # `--only` has left out the cases that write
    if case in CASES[1].values():
        client.call("SELECT", 1)
        client.call("DEL", "filler")  # creates the database, whose first election must not count
        if case not in (Client.fill, Client.script) and not client.call("EXISTS", "set"):
            client.fill()
    near, far = multiprocessing.Pipe()
    others = multiprocessing.Process(target=ping, args=(servers.pids, far), daemon=True)
    others.start()
    far.close()
    near.recv()
    terms, failure = servers.terms(), ""
    began_s = time.monotonic()
    with client.connection:
        try:
            case(client)
        except (hiredis.HiredisError, OSError) as error:
            failure = f" FAILED: {error}"
    took_s = time.monotonic() - began_s
    time.sleep(scale)  # followers finish later
    near.send("stop")
    wait, cpu = near.recv()
    others.join()
    cells = [f"{wait:.0f}{failure}", f"{cpu:.0f}", str(servers.terms() - terms)]
    print(case.__name__, *cells, f"{took_s:.1f} s, {servers.megabytes()} MB", file=sys.stderr)
    return cells


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.stalls", description=__doc__)
    names = [case.__name__ for cases in CASES.values() for case in cases.values()]
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies all sizes")
    parser.add_argument("--only", nargs="+", choices=names, default=names)
    parser.add_argument("--no-redis", action="store_true")
    parser.add_argument("--keep", type=Path, help="a new folder for the data and logs")
    chosen = parser.parse_args()
    rows: dict[str, list[str]] = {}
    with tempfile.TemporaryDirectory() as scratch:
        for shards, cases in CASES.items():
            wanted = {title: case for title, case in cases.items() if case.__name__ in chosen.only}
            if not wanted:
                continue
            for start in [ours] if chosen.no_redis else [ours, redis]:
                directory = Path(chosen.keep or scratch).resolve() / f"{start.__name__}-{shards}"
                with start(directory, shards) as servers:
                    for title, case in wanted.items():
                        cells = measure(servers, case, chosen.scale)
                        rows.setdefault(title, []).extend(cells if start is ours else cells[:1])
    print("| one client | others wait, ms | CPU, ms | elections | Redis: wait, ms |")
    print("| --- | ---: | ---: | ---: | ---: |")
    for title, cells in rows.items():
        print(f"| {title} | {' | '.join(cells)} |")
    return int(any("FAILED" in cell for cells in rows.values() for cell in cells))


if __name__ == "__main__":
    sys.exit(main())
