"""The partitioners beside those of aiokafka and kafka-python, alone and in their producers."""

import asyncio
import random
import sys
from array import array
from collections.abc import Callable
from types import ModuleType, SimpleNamespace
from typing import Any

import aiokafka
import aiokafka.partitioner
import kafka
import kafka.cluster
import kafka.partitioner
import pytest
from support.ports import free_ports

from ringleader.compat.kafka import Partitioner, murmur2, partitioner

KEYS: list[Any] = [
    *(random.Random(size).randbytes(size) for size in range(70)),
    *(text.encode() for text in ("naïve", "ключ", "日本語", "😀")),
    *(number.to_bytes(8, "big", signed=True) for number in (0, -1, 42)),
    *(bytearray(b"user:1"), memoryview(b"user:1"), memoryview(b"\xff" * 8).cast("i")),
    *(array("H", [1, 300]), [-1, 256, 7], ""),
]
BAD_KEYS: list[Any] = ["text", "日本語", 42, 1.5, object(), [b"a"], memoryview(b"ab").cast("c")]


def outcome(function: Callable[..., Any], *args: Any) -> Any:
    """Return the result or the type of the error, with the same random numbers for each call."""
    state = random.getstate()
    try:
        return function(*args)
    except Exception as error:
        return type(error)
    finally:
        random.setstate(state)


def test_the_hash() -> None:
    for key in KEYS:
        assert murmur2(key) == aiokafka.partitioner.murmur2(key) == kafka.partitioner.murmur2(key)


@pytest.mark.parametrize("ours", [partitioner, Partitioner()], ids=["function", "instance"])
@pytest.mark.parametrize(
    ("partitions", "available"),
    [(list(range(12)), [3, 5, 8]), (list(range(997)), []), ((4, 9, 2), (9,)), ([0], [0]), ([], [])],
    ids=["some", "no-leaders", "unsorted", "one", "empty"],
)
def test_results_and_errors_are_aiokafkas(ours: Any, partitions: Any, available: Any) -> None:
    theirs = aiokafka.partitioner.DefaultPartitioner()
    for key in (*KEYS, *BAD_KEYS, None):
        arguments = key, partitions, available
        assert outcome(ours, *arguments) == outcome(theirs, *arguments), key


def test_records_without_a_key_go_to_all_available_partitions() -> None:
    assert {partitioner(None, [0, 1, 2, 3], [1, 3]) for _ in range(200)} == {1, 3}
    assert {partitioner(None, [0, 1, 2, 3], []) for _ in range(200)} == {0, 1, 2, 3}


def topics() -> dict[str, dict[int, Any]]:
    """The partitions of three topics, as both libraries keep them. A leader of -1 is none."""
    leaders = {"events": [1, -1, 2] * 4, "down": [-1] * 5, "empty": []}
    return {
        topic: {at: SimpleNamespace(leader=node, leader_id=node) for at, node in enumerate(nodes)}
        for topic, nodes in leaders.items()
    }


def assert_same_choices(old: Callable[..., Any], new: Callable[..., Any]) -> None:
    """Compare the methods with which two producers choose a partition. It needs no broker."""
    assert {new("events", None, key, b"v", key, b"v") for key in KEYS} == set(range(12))
    for topic in (*topics(), "unknown"):
        for key in (*KEYS, *BAD_KEYS, None):
            arguments = topic, None, "not serialized", b"v", key, b"v"
            assert outcome(new, *arguments) == outcome(old, *arguments), (topic, key)


def test_in_the_producer_of_aiokafka() -> None:
    async def compare() -> None:
        nobody = f"127.0.0.1:{free_ports(1)[0]}"  # the producers never start, so never connect
        old = aiokafka.AIOKafkaProducer(bootstrap_servers=nobody)
        new = aiokafka.AIOKafkaProducer(bootstrap_servers=nobody, partitioner=partitioner)
        try:
            old._metadata._partitions = new._metadata._partitions = topics()
            assert_same_choices(old._partition, new._partition)
        finally:
            await old.stop()
            await new.stop()

    asyncio.run(compare())


def test_in_the_producer_of_kafka_python() -> None:
    cluster = kafka.cluster.ClusterMetadata(bootstrap_servers=[f"127.0.0.1:{free_ports(1)[0]}"])
    cluster._partitions = topics()
    theirs, ours = kafka.partitioner.DefaultPartitioner(), Partitioner()

    def chooser(given: object) -> Callable[..., Any]:
        """A whole producer would connect as soon as it is made."""
        producer = SimpleNamespace(config={"partitioner": given}, _metadata=cluster)
        return lambda *arguments: kafka.KafkaProducer._partition(producer, *arguments)

    assert_same_choices(chooser(theirs), chooser(ours))
    for each in (theirs, ours):
        with pytest.raises(ValueError, match="unknown"):
            each.partition("unknown", b"k", b"k", b"v", b"v", cluster)


@pytest.mark.parametrize("module", [None, ModuleType("partitioner")], ids=["absent", "version-2"])
def test_without_kafka_python_3(monkeypatch: pytest.MonkeyPatch, module: Any) -> None:
    monkeypatch.setitem(sys.modules, "kafka.partitioner", module)
    assert Partitioner()(b"k", range(100), []) == partitioner(b"k", range(100), [])
