"""The placement of one key as pymemcache and Kafka's clients compute it. It needs no NumPy."""

cimport cython
from cpython.unicode cimport (
    PyUnicode_1BYTE_DATA, PyUnicode_1BYTE_KIND, PyUnicode_GET_LENGTH, PyUnicode_KIND,
)
from libc.stdint cimport uint8_t, uint32_t
from libc.stdlib cimport free, malloc

from csrc.hash cimport rl_span
from csrc.murmur2 cimport RL_KAFKA_SEED, rl_murmur2
from csrc.rendezvous cimport (
    rl_pymemcache, rl_pymemcache_init, rl_pymemcache_node, rl_pymemcache_prepare,
)

import random


cdef bytes _low_bytes(text):
    """The low 8 bits of each character."""
    return str.encode(text, "utf-32-le", "surrogatepass")[::4]


@cython.final
cdef class Servers:
    """pymemcache's rendezvous hash over a tuple of any objects. It never changes."""

    cdef rl_pymemcache _state
    cdef rl_pymemcache_node *_prepared
    cdef tuple _nodes
    cdef uint32_t _seed

    def __cinit__(self, tuple nodes not None, uint32_t seed):
        cdef bytes name
        cdef Py_ssize_t at
        self._nodes = tuple(sorted(nodes, key=str))  # of equal scores, the last one wins
        self._seed = seed
        self._prepared = <rl_pymemcache_node *>malloc((len(nodes) + 1) * sizeof(rl_pymemcache_node))
        if self._prepared == NULL:
            raise MemoryError()
        for at in range(len(nodes)):
            name = _low_bytes(f"{self._nodes[at]}-")
            self._prepared[at] = rl_pymemcache_prepare(
                <const uint8_t *>name, <size_t>len(name), seed, <uint32_t>at
            )
        rl_pymemcache_init(&self._state)
        self._state.nodes = self._prepared
        self._state.placer.live_count = <size_t>len(nodes)

    def __dealloc__(self):
        free(self._prepared)

    def __reduce__(self):
        return Servers, (self._nodes, self._seed)

    def owner(self, key):
        """The node with the highest score for the formatted key, or None if there is no node."""
        cdef rl_span span
        cdef uint32_t at
        cdef bytes narrowed
        cdef object text = key
        if self._state.placer.live_count == 0:
            return None
        if type(key) is not str:
            text = format(key)
        span.size = <size_t>PyUnicode_GET_LENGTH(text)
        if PyUnicode_KIND(text) == PyUnicode_1BYTE_KIND:
            span.data = PyUnicode_1BYTE_DATA(text)
        else:
            narrowed = _low_bytes(text)
            span.data = <const uint8_t *>narrowed
        self._state.placer.span_owners(&self._state.placer, &span, 1, &at)
        return self._nodes[at]


cdef bytes _record_key(key):
    """The bytes that Kafka's Python clients hash: the low 8 bits of each item of a sequence."""
    if type(key) is bytes:
        return <bytes>key
    if type(key) is bytearray or (type(key) is memoryview and key.format == "B" and key.ndim == 1):
        return bytes(key)
    try:
        return bytes([key[at] & 255 for at in range(len(key))])
    except TypeError:
        raise TypeError(
            f"the key of a record must be bytes, not {type(key).__name__}; "
            "encode it, or give the producer a key_serializer"
        ) from None


cdef uint32_t _kafka_hash(key) except? 0:
    cdef bytes data = _record_key(key)
    return rl_murmur2(<const uint8_t *>data, <size_t>len(data), RL_KAFKA_SEED)


def murmur2(data):
    """Return Kafka's hash of a key, as an unsigned integer of 32 bits.

    Raises:
        TypeError: `data` is not a sequence of bytes.
    """
    return _kafka_hash(data)


@cython.boundscheck(True)
def partitioner(key, all_partitions, available):
    """Choose the partition of a record, as aiokafka and kafka-python 2 do by default.

    A key always goes to the same one of `all_partitions`, also while that has no leader. A record
    without a key goes to a random one of `available`, or of all partitions if none is available.

    Args:
        key: the serialized key, or None.
        all_partitions: the partitions of the topic, in ascending order.
        available: the partitions that have a leader.

    Raises:
        TypeError: `key` is neither bytes nor None.
        ZeroDivisionError: there are no partitions. Without a key, the error is `IndexError`.
    """
    if key is None:
        return random.choice(available or all_partitions)
    cdef Py_ssize_t value = <Py_ssize_t>(_kafka_hash(key) & 0x7FFFFFFF)
    cdef Py_ssize_t count = len(all_partitions)
    if count == 0:
        raise ZeroDivisionError("the topic has no partitions")
    return all_partitions[value % count]
