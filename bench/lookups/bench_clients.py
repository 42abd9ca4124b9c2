"""The adapters for pymemcache and Kafka, beside what those libraries do by default.

`get_many` asks real memcached servers on this machine, so its time includes theirs and that of the
sockets. The partitioners run without a broker.
"""

from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from random import Random
from types import SimpleNamespace
from typing import Any
from uuid import UUID

import pytest
from support.memcached import memcached_servers

from bench.support import peers, servers
from bench.support.cases import SEED, scaled, user_keys
from bench.support.harness import Absent, Case, Compare, Contestant, Faster, Kind
from ringleader.compat.kafka import Partitioner, partitioner
from ringleader.compat.pymemcache import Hasher

KEYS = scaled(1_000, 30)
RECORDS = scaled(2_000, 50)
PARTITIONS = list(range(48))


def hasher_with_mmh3() -> Any:
    """pymemcache's hasher with its Murmur3 in C. For ASCII keys, it chooses the same servers."""
    import mmh3
    from pymemcache.client.rendezvous import RendezvousHash

    hasher = RendezvousHash()
    # Its constructor would wrap the function in another one, for the seed, which is 0.
    hasher.hash_function = partial(mmh3.hash, signed=False)
    return hasher


@pytest.mark.parametrize(("count", "goal"), [(10, 10), (50, 40)], ids=["10", "50"])
def test_get_many(compare: Compare, count: int, goal: int) -> None:
    if reason := peers.missing("pymemcache") or servers.needs("memcached", "memcached"):
        pytest.skip(reason)
    from pymemcache import HashClient

    keys = user_keys(KEYS)
    data = dict.fromkeys(keys, b"x" * 100)
    with ExitStack() as stack:
        addresses = list(stack.enter_context(memcached_servers(scaled(count, count // 5))))

        def client(**options: Any) -> Any:
            return stack.enter_context(closing(HashClient(addresses, **options)))

        def reader(name: str, kind: Kind, **options: Any) -> Contestant:
            get_many = client(**options).get_many

            def run() -> int:
                found = len(get_many(keys))
                assert found == KEYS, f"{name} looks for keys on other servers"
                return found

            # Each lap checks itself, so the checksum need not cost the slow peer two more laps.
            return Contestant(name, run, 1, kind, answers=lambda: set(get_many(keys[:20])))

        writer = client(hasher=Hasher)
        assert writer.set_many(data, noreply=False) == []
        # No hasher can take less time than one that knows all answers.
        answers = {key: writer.hasher.get_node(key) for key in keys}
        knowing = partial(SimpleNamespace, add_node=lambda node: None, get_node=answers.get)
        tuned, lacking = "pymemcache with mmh3", peers.missing("mmh3")
        compare(
            Case(
                f"pymemcache's `get_many` of {KEYS:,} keys from {len(addresses)} memcached servers",
                "call",
                [
                    reader("ringleader", "ours", hasher=Hasher),
                    Absent(tuned, lacking)
                    if lacking
                    else reader(tuned, "peer", hasher=hasher_with_mmh3),
                    reader("pymemcache", "peer"),
                    reader("a dictionary in place of the hasher", "floor", hasher=knowing),
                ],
                [Faster(goal, "pymemcache")],
            )
        )


def uuids() -> list[bytes]:
    random = Random(SEED)
    return [str(UUID(int=random.getrandbits(128))).encode() for _ in range(RECORDS)]


def beside(peer: str, lap: Callable[[Any], Any], ours: Any, theirs: Callable[[], Any]) -> list[Any]:
    """Return the contestants that run `lap` with our partitioner, and with that of the peer."""
    first = Contestant("ringleader", partial(lap, ours), RECORDS, "ours")
    if reason := peers.missing(peer):
        return [first, Absent(peer, reason)]
    second = Contestant(peer, partial(lap, theirs()), RECORDS)
    assert first.run() == second.run()
    return [first, second]


def test_aiokafka(compare: Compare) -> None:
    keys = uuids()

    def theirs() -> Any:
        from aiokafka.partitioner import DefaultPartitioner

        return DefaultPartitioner()

    def lap(choose: Any) -> list[int]:
        return [choose(key, PARTITIONS, PARTITIONS) for key in keys]

    title = f"aiokafka's partitioner: one UUID key, {len(PARTITIONS)} partitions"
    contestants = beside("aiokafka", lap, partitioner, theirs)
    compare(Case(title, "call", contestants, [Faster(50, "aiokafka")]))


def test_kafka_python(compare: Compare) -> None:
    """Here the partitioner also has to get the partitions from the metadata, for each record."""
    if reason := peers.missing("kafka-python"):
        pytest.skip(reason)
    from kafka.cluster import ClusterMetadata
    from kafka.partitioner import DefaultPartitioner

    keys, cluster = uuids(), ClusterMetadata(bootstrap_servers=[])
    cluster._partitions = {"events": dict.fromkeys(PARTITIONS, SimpleNamespace(leader_id=1))}

    def lap(chooser: Any) -> list[int]:
        return [chooser.partition("events", key, key, b"", b"", cluster) for key in keys]

    title = f"kafka-python's partitioner: one UUID key, {len(PARTITIONS)} partitions"
    compare(Case(title, "call", beside("kafka-python", lap, Partitioner(), DefaultPartitioner)))
