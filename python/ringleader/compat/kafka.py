"""Compiled partitioners for Kafka producers. Every key stays in its partition.

For aiokafka, write `AIOKafkaProducer(partitioner=partitioner)`. For kafka-python, write
`KafkaProducer(partitioner=Partitioner())`. Both hash keys with MurmurHash2, as these libraries and
Kafka's Java client do by default.

    >>> partitioner(b"user:42", [0, 1, 2, 3, 4, 5], [0, 1, 2, 3, 4, 5])
    1
"""

from __future__ import annotations

from ringleader import kernels, placement

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, Self

__all__ = ["Partitioner", "locator", "murmur2", "partitioner"]

murmur2 = kernels.clients.murmur2
partitioner = kernels.clients.partitioner


def locator(partitions: int) -> placement.FunctionLocator:
    """The partitioner of a topic with so many partitions, for `moved`, plans and bounded loads.

        >>> locator(6)[b"user:42"]
        '1'

    The name of a node is the number of its partition, as text. Keys are the serialized ones.
    """
    numbers = range(partitions)
    return placement.FunctionLocator(_Topic(numbers), map(str, numbers))


class _Topic:
    """The partitioner as a function of the key alone, which can be pickled."""

    def __init__(self, numbers: range) -> None:
        self._numbers = list(numbers)

    def __call__(self, key: bytes) -> int:
        return partitioner(key, self._numbers, ())


class Partitioner:
    """Replaces kafka-python's `DefaultPartitioner`, in versions 2 and 3 of that library.

    Version 2 calls the instance with the arguments of `partitioner`. Version 3 calls `partition`.
    """

    __call__ = staticmethod(partitioner)

    def __new__(cls, *arguments: Any, **options: Any) -> Self:
        # Version 3 requires an instance of its own abstract class, which version 2 does not have.
        # Neither unpickling nor every subclass calls `__init__`.
        try:
            from kafka.partitioner import Partitioner as Abstract
        except ImportError:
            pass
        else:
            Abstract.register(Partitioner)
        return super().__new__(cls)

    def __init__(self) -> None:
        """It takes no arguments, although `__new__` accepts those of any subclass."""

    def __reduce_ex__(self, protocol: Any) -> Any:  # the protocols 0 and 1 would not call `__new__`
        return super().__reduce_ex__(max(protocol, 2))

    def partition(
        self,
        topic: str,
        key: object,
        serialized_key: bytes | bytearray | memoryview | None,
        value: object,
        serialized_value: object,
        cluster: Any,
    ) -> int:
        """Choose the partition of a record by its serialized key, or at random if that is None.

        Raises:
            ValueError: `cluster`, the producer's metadata, does not have the topic.
        """
        if topic not in cluster.topics():
            raise ValueError(f"the cluster's metadata has no topic {topic!r}")
        partitions = sorted(cluster.partitions_for_topic(topic))
        if serialized_key is None:
            available = list(cluster.available_partitions_for_topic(topic))
            return partitioner(None, partitions, available)
        return partitioner(serialized_key, partitions, ())
