# cython: binding=False, embedsignature=True, embedsignature.format=clinic, auto_pickle=False
"""Matches keys against a glob pattern that the caller has turned into bit masks."""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memset

cdef extern from "base.h":
    uint64_t rl_load64(const void *at) noexcept

cdef enum:
    _GLOB_WORDS_MAX = 128


cdef inline const uint8_t *_data(text) noexcept:
    return <const uint8_t *>PyBytes_AS_STRING(text)


@cython.final
cdef class Glob:
    """Matches keys by Shift-And (Baeza-Yates and Gonnet, 1992), in O(key * length / 64).

    Bit i of the state says that the first i characters of the pattern can have matched.

    Args:
        masks: for each byte, the states that it can lead to from the one before.
        stars: the states that any byte keeps.
        length: the final state.
    """

    cdef bytes _rows
    cdef size_t _length

    def __cinit__(self, list masks not None, stars, size_t length):
        if len(masks) != 256 or length >= 64 * _GLOB_WORDS_MAX:
            raise ValueError("not the masks of a pattern")
        self._length = length
        size = 8 * (length // 64 + 1)
        self._rows = b"".join([row.to_bytes(size, "little") for row in [*masks, stars]])
        if <size_t>len(self._rows) != 257 * size:
            raise ValueError("not the masks of a pattern")

    def matches(self, bytes key not None, /):
        cdef uint64_t state[_GLOB_WORDS_MAX]
        cdef uint64_t carry, old, alive = 1
        cdef size_t at, i, size = len(key), words = self._length // 64 + 1
        cdef const uint8_t *stars = _data(self._rows) + 256 * 8 * words
        cdef const uint8_t *mask
        if size == 0:  # as in Redis, stars do not match the empty key
            return self._length == 0 and stars[0] == 0
        memset(state, 0, 8 * words)
        state[0] = 1
        for at in range(size):
            mask = _data(self._rows) + _data(key)[at] * 8 * words
            carry = alive = 0
            for i in range(words):
                old = state[i]
                state[i] = (old << 1 | carry) & rl_load64(mask + 8 * i)
                state[i] |= old & rl_load64(stars + 8 * i)
                carry = old >> 63
                alive |= state[i]
            if not alive:
                return False
        return state[words - 1] >> self._length % 64 & 1 == 1
