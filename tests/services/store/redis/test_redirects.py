"""Who gets -MOVED, and for what."""

import dataclasses
from typing import Any

import pytest
from msgspec.structs import replace
from services.store.redis.conversation import Talk

from ringleader.limits import MOVED_SECONDS
from ringleader.runtime.config import outline
from ringleader.runtime.config.parse import parse_config
from ringleader.services.store.redis.session import RedisSession

#: Of the key "b", which is in shard 0.  "a" is not.
MOVED = "MOVED 3300 eu-2:7"


class Client(Talk):
    """At a port of eu-1.  Shard 0 has just gone to eu-2."""

    def __init__(self, port: int, mode: str = "auto") -> None:
        self.now_s, self.leader = 0.0, "eu-2"
        super().__init__(clock_s=lambda: self.now_s)
        router: Any = self.router
        router.known_leader = lambda number: self.leader
        self.state.second_port = 7
        self.session = RedisSession(self.state, self.woken.append, local_address=f"eu-1:{port}")
        names = "eu-1", "eu-2", "eu-3"
        nodes = [{"name": it, "dc": "eu", "host": it, "port": 6, "second_port": 7} for it in names]
        config = parse_config({"name": "test", "shards": 4, "replicas": 3, "nodes": nodes})
        found = outline.decode(outline.encode(config))
        for name in names[:2]:
            shards = replace(found.shards[0], replicas=(name,)), *found.shards[1:]
            now = replace(found, epoch=1, shards=shards).apply_to(config)
            self.state.redirects.use(dataclasses.replace(now, moved=mode))


@pytest.mark.parametrize(
    "line", ["GET b", "Set b 1", "SET b 1 NX", "DEL b {b}2", "MSET b 1", "WATCH b", "EVAL x 1 b"]
)
def test_no_command_of_the_shard_overtakes_a_redirected_one(line: str) -> None:
    client = Client(7)
    assert client.line(line) == client.line(line) == MOVED
    assert not any(store.count for store in client.router.stores)


def test_a_transaction_is_redirected_whole() -> None:
    *_, queued, done = map(Client(7).line, ("MULTI", "SET b 1", "EXEC"))
    assert (queued, done.split()[0]) == (MOVED, "EXECABORT")


def test_what_is_not_redirected() -> None:
    client = Client(7)
    assert [client.line(it) for it in ("SET a 1", "FLUSHDB", "READONLY")] == [b"OK"] * 3
    assert (client.line("GET b"), client.line("SET b 1")) == (None, MOVED)
    for client.leader in ("eu-1", "eu-3", ""):
        assert client.line("SET b 1") == b"OK"
    client.leader, client.now_s = "eu-2", MOVED_SECONDS + 1
    client.state.redirects.poll()
    assert client.line("SET b 1") == b"OK"


def test_the_modes() -> None:
    for mode, wanted in {
        "auto": [None, MOVED],
        "always": ["MOVED 3300 eu-2:6", MOVED],
        "never": [None, None],
    }.items():
        assert [Client(port, mode).line("GET b") for port in (6, 7)] == wanted
