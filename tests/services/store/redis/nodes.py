"""Redis clients of three nodes with three shards, without processes."""

from types import SimpleNamespace
from typing import Any

from services.store.redis.conversation import replies_in
from services.store.redis.fake_router import SANDBOX
from support.node_group import NAMES
from support.resp import encoded
from support.transaction_group import TransactionGroup, key

from ringleader.runtime.datadir.level import Level
from ringleader.services.store.machine.trial import Trial
from ringleader.services.store.redis.commands.table import TABLE
from ringleader.services.store.redis.session import RedisSession
from ringleader.services.store.redis.state import ServerState

#: In the lines that a client sends, X, Y and Z stand for keys of the shards 0, 1 and 2.
KEYS = {"X": key(0), "Y": key(1), "Z": key(2)}


class Cluster(TransactionGroup):
    def __init__(self) -> None:
        self.states: dict[str, ServerState[RedisSession]] = {}
        self.clients: list[Client] = []
        super().__init__()
        for name in NAMES:
            node: Any = SimpleNamespace(name=name, dc="eu", level=Level())
            node.is_hidden = lambda name: False
            state = self.states[name] = ServerState(self[name].router, node, TABLE)
            for replica in self[name].shards:
                replica.machine.trial = Trial(replica.machine, SANDBOX.run, lambda *args: None)
            self.coordinators[name] = state.transactions

    def tick(self, count: int = 1) -> None:
        for _ in range(count):
            for state in self.states.values():
                state.blocking.tick()
            for client in self.clients:
                client.session.drain()
                client.data += client.session.output.take()
            super().tick()

    def ask(self, lines: str, node: str = "c") -> list[Any]:
        return Client(self, node).ask(lines)


class Client:
    def __init__(self, cluster: Cluster, node: str) -> None:
        self.cluster = cluster
        self.session = RedisSession(cluster.states[node], lambda session: None)
        self.data = b""
        cluster.clients.append(self)

    def send(self, lines: str) -> Client:
        """Send commands that are separated by semicolons, as one pipeline."""
        commands = [[KEYS.get(word, word) for word in line.split()] for line in lines.split(";")]
        self.session.receive(b"".join(encoded(*args) for args in commands))
        return self

    def eval(self, script: str, *keys: str) -> Client:
        self.session.receive(encoded("EVAL", script, len(keys), *map(KEYS.get, keys, keys)))
        return self

    def take(self) -> bytes:
        """Wait for the replies to all that was sent, and return their bytes."""
        self.cluster.until(lambda: not self.session.unanswered_count, 2000)
        data, self.data = self.data + self.session.output.take(), b""
        return data

    def replies(self) -> list[Any]:
        return replies_in(self.take())

    def ask(self, lines: str) -> list[Any]:
        return self.send(lines).replies()
