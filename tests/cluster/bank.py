"""Clients that transfer money between accounts in different shards of a real cluster."""

import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from random import Random
from typing import Any

from cluster import pages
from cluster.processes import Cluster, Connection, wait_until

ACCOUNTS = [f"account:{number}" for number in range(24)]
BALANCE = 1000
TOTAL = BALANCE * len(ACCOUNTS)
#: The errors after which a transaction has certainly not been executed.
_CERTAIN = ("TRYAGAIN", "CLUSTERDOWN", "OOM")


def transact(connection: Connection, *commands: Sequence[Any]) -> Any:
    """Run commands between MULTI and EXEC, and return the reply to EXEC."""
    connection.send(("MULTI",), *commands, ("EXEC",))
    return [connection.reply() for _ in range(len(commands) + 2)][-1]


def metric(cluster: Cluster, name: str) -> float:
    """Return the sum of a metric of transactions over the nodes that are up."""
    lines = [
        line.split()
        for node in cluster.up()
        for line in pages.get(cluster, node.name, "/metrics")[1].splitlines()
        if line.startswith(f"ringleader_transactions_{name}")
    ]
    assert lines, f"There is no metric {name}."
    return sum(float(line[-1]) for line in lines)


class Bank:
    """Opens the accounts, runs clients, and checks what they were told against the data.

    Each transfer also increments a counter of its client, so a lost or a doubled one shows.

    Attributes:
        done, unknown: for each client's counter, the transfers that were acknowledged, and those
            that may have been executed.
        errors: the error replies to all transactions.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.done: dict[str, int] = {}
        self.unknown: dict[str, int] = {}
        self.errors: list[str] = []
        pairs = [each for account in ACCOUNTS for each in (account, BALANCE)]
        wait_until(lambda: cluster.call(cluster.up()[0].name, "MSET", *pairs), "accounts exist")

    @contextmanager
    def running(self, *names: str) -> Iterator[None]:
        """Run one client on each of these nodes. A client outlives its node."""
        stop = threading.Event()
        counters = [f"transfers:{len(self.done) + at}" for at in range(len(names))]
        for counter in counters:
            self.done[counter] = self.unknown[counter] = 0
        with ThreadPoolExecutor(len(names)) as pool:
            clients = [
                pool.submit(self._client, *it, stop) for it in zip(names, counters, strict=True)
            ]
            try:
                yield
            finally:
                stop.set()
            for client in clients:
                client.result()

    def go_on(self, count: int = 20) -> None:
        """Wait until the clients have made this many more transfers."""
        goal = sum(self.done.values()) + count
        wait_until(lambda: sum(self.done.values()) >= goal, "transfers go on", step=0.01)

    def check(self, name: str) -> None:
        """Check the total and all counters in one transaction, which needs every account's lock."""

        def read() -> Any:
            with self.cluster.connect(name) as connection:
                reply = transact(connection, *(("GET", key) for key in (*ACCOUNTS, *self.done)))
            return reply if isinstance(reply, list) else None

        self.check_values(
            dict(zip((*ACCOUNTS, *self.done), wait_until(read, "an audit"), strict=True))
        )

    def check_values(self, values: Any, done: dict[str, int] | None = None) -> None:
        """Check a state that must have the transfers `done`, or else all acknowledged ones."""
        assert sum(int(values.get(key)) for key in ACCOUNTS) == TOTAL
        for counter, least in (self.done if done is None else done).items():
            most = self.done[counter] + self.unknown[counter] + (done is not None)
            assert least <= int(values.get(counter) or 0) <= most, counter

    def _client(self, name: str, counter: str, stop: threading.Event) -> None:
        random = Random(counter)
        while not stop.is_set():
            with suppress(OSError), self.cluster.connect(name, seconds=30) as connection:
                while not stop.wait(0.002):
                    if random.random() < 0.1:
                        self._audit(connection)
                    else:
                        self._transfer(connection, counter, random)
            time.sleep(0.05)

    def _audit(self, connection: Connection) -> None:
        reply = transact(connection, *(("GET", key) for key in ACCOUNTS))
        if isinstance(reply, list):
            assert sum(map(int, reply)) == TOTAL
        else:
            self._note(reply)

    def _transfer(self, connection: Connection, counter: str, random: Random) -> None:
        (source, target), amount = random.sample(ACCOUNTS, 2), random.randint(1, 100)
        self.unknown[counter] += 1
        reply = transact(
            connection, ("DECRBY", source, amount), ("INCRBY", target, amount), ("INCR", counter)
        )
        if isinstance(reply, list):
            self.done[counter] += 1
            self.unknown[counter] -= 1
            assert 0 <= reply[2] - self.done[counter] <= self.unknown[counter]
        elif self._note(reply):
            self.unknown[counter] -= 1

    def _note(self, error: Any) -> bool:
        """Keep an error, and return whether it says that nothing was executed."""
        self.errors.append(text := str(error))
        assert text.startswith((*_CERTAIN, "UNCERTAIN")), text
        return text.startswith(_CERTAIN)
