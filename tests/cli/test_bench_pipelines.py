"""`ringleader bench` draws every command at random, from all keys and all kinds."""

import asyncio
from collections import Counter
from itertools import islice

import hiredis
import numpy as np
import pytest

from ringleader.cli.cluster.load import BenchPlan, LoadGenerator
from ringleader.cli.cluster.pipelines import key_of, pipelines
from ringleader.hashing import redis_slot

ONE, TWO, THREE = ("one", 1), ("two", 2), ("three", 3)
#: The first node leads a quarter of the slots, and the slots of the second have no replica.
OWNERS = [[ONE, TWO, THREE] if slot % 4 == 0 else [TWO] for slot in range(16384)]


def parsed(data):
    reader = hiredis.Reader()
    reader.feed(data)
    return list(iter(reader.gets, False))


def drawn(count, mix, keys, depth, owners=None):
    stream = pipelines(np.random.default_rng(1), mix, keys, depth, b"%d\r\n\0", owners)
    return [(kind, address, parsed(data)) for kind, address, data in islice(stream, count)]


def test_a_server_gets_about_as_many_keys_as_requests():
    keys = []

    class Server(asyncio.Protocol):
        def connection_made(self, transport):
            self.transport, self.reader = transport, hiredis.Reader()

        def data_received(self, data):
            self.reader.feed(data)
            for command in iter(self.reader.gets, False):
                keys.extend(command[1:2])
                self.transport.write(b"+OK\r\n")

    async def main():
        server = await asyncio.get_running_loop().create_server(Server, "127.0.0.1", 0)
        nodes = [server.sockets[0].getsockname()]
        load = LoadGenerator(
            BenchPlan(nodes, clients=4, mix={"set": 1}, keys=10**6, requests=5000, seconds=0)
        )
        await load.ready()
        await load.run(lambda said: None)
        server.close()

    asyncio.run(main())
    assert len(keys) == 5000
    assert len(set(keys)) > 4970  # about 12 repeat by chance


@pytest.mark.parametrize("owners", [None, OWNERS], ids=["any node", "cluster"])
@pytest.mark.parametrize("depth", [1, 7, 1500])
def test_commands_are_whole_and_their_keys_do_not_repeat(depth, owners):
    keys = []
    mix = {"set": 1, "get": 1, "readonly": 1}
    for kind, address, commands in drawn(6000 // depth, mix, 10**12, depth, owners):
        assert len(commands) == depth
        for name, key, *rest in commands:
            assert (name, rest) == ((b"SET", [b"%d\r\n\0"]) if kind == "set" else (b"GET", []))
            assert key == key_of(int(key[6:]))
            who = owners[redis_slot(key)] if owners else [None]
            assert address in ((who[1:] or who) if kind == "readonly" else who[:1])
            keys.append(key)
    assert len(set(keys)) == len(keys)
    assert all(len({key[at] for key in keys}) == 10 for at in range(6, 18))


@pytest.mark.parametrize("owners", [None, OWNERS], ids=["any node", "cluster"])
@pytest.mark.parametrize("kind", ["set", "readonly"])
def test_all_keys_are_equally_likely(kind, owners):
    made = drawn(2500, {kind: 1}, 20, 8, owners)
    counts = Counter(command[1] for _, _, commands in made for command in commands)
    assert sorted(counts) == [b"bench:0000000000%02d" % number for number in range(20)]
    assert all(850 < count < 1150 for count in counts.values())


def test_a_rare_kind_gets_its_share():
    made = drawn(20_000, {"set": 1, "get": 1999, "readonly": 0}, 1, 1)
    kinds = Counter(kind for kind, _, _ in made)
    assert kinds.keys() == {"set", "get"}
    assert 3 <= kinds["set"] <= 20
