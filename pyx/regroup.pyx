# cython: auto_pickle=False
"""The rows of a column, sorted into groups. Each group keeps the order of its rows."""

cimport cython
from cpython.pycapsule cimport PyCapsule_GetPointer
from libc.stdint cimport UINT32_MAX, uint8_t, uint32_t, uint64_t

from csrc.hash cimport rl_span
from csrc.keys cimport RL_BLOCK_KEYS, RL_KEYS_CAPSULE, rl_keys, rl_scratch, rl_scratch_free
from csrc.regroup cimport rl_regroup_count, rl_regroup_spans, rl_regroup_words

import numpy as np

from ringleader.errors import ColumnError


@cython.final
cdef class Groups:
    """Row i is in the group min(groups[i], last). Nobody may change `groups` from now on.

    `starts` has the first row of each group after sorting, and at its end the number of rows.
    A method that takes `allocate` calls it with a number of bytes, for each buffer that it returns.
    """

    cdef const uint32_t[::1] _groups
    cdef uint32_t _last
    cdef size_t _count
    cdef object _starts

    def __cinit__(self, const uint32_t[::1] groups not None, uint32_t last):
        if groups.shape[0] == 0 or last == UINT32_MAX:
            raise ValueError("there are no rows, or too many groups")
        self._groups, self._last, self._count = groups, last, <size_t>groups.shape[0]
        cdef uint64_t[::1] totals = np.zeros(<size_t>last + 2, np.uint64)
        with nogil:
            rl_regroup_count(&groups[0], last, NULL, self._count, &totals[1])
        self._starts = np.cumsum(totals)

    @property
    def starts(self):
        return self._starts.copy()

    def rows(self):
        """The numbers of the rows, sorted."""
        cdef uint64_t numbers[RL_BLOCK_KEYS]
        cdef uint64_t[::1] next_row = self.starts
        order = np.empty(self._count, np.intp)
        cdef uint8_t[::1] out = order.view(np.uint8)
        cdef size_t at = 0, size, i
        with nogil:
            while at < self._count:
                size = min(self._count - at, <size_t>RL_BLOCK_KEYS)
                for i in range(size):
                    numbers[i] = at + i
                rl_regroup_words(
                    &self._groups[at], self._last, numbers, size, &next_row[0], sizeof(Py_ssize_t),
                    &out[0],
                )
                at += size
        return order

    cdef const rl_keys *_keys(self, column, bint is_words) except NULL:
        cdef const rl_keys *keys = <rl_keys *>PyCapsule_GetPointer(column.capsule, RL_KEYS_CAPSULE)
        if keys.count != self._count or keys.is_words != is_words or keys.needs_gil:
            raise ValueError("the column does not fit")
        return keys

    def integers(self, column not None, size_t width, allocate):
        """A buffer with the keys of a column of integers, sorted, in cells of `width` bytes."""
        cdef const rl_keys *keys = self._keys(column, True)
        cdef uint64_t block[RL_BLOCK_KEYS]
        cdef const uint64_t *words
        cdef uint64_t[::1] next_row = self.starts
        cdef rl_scratch scratch = rl_scratch(NULL, 0, 0, 0)
        cdef size_t at = 0, size
        if width not in (1, 2, 4, 8):
            raise ValueError(f"no integer has {width} bytes")
        cells = allocate(self._count * width)
        cdef uint8_t[::1] out = _bytes_of(cells, self._count * width)
        with nogil:
            while at < self._count:
                size = min(self._count - at, <size_t>RL_BLOCK_KEYS)
                words = keys.words(keys, at, size, block, &scratch)
                if words == NULL:
                    break
                rl_regroup_words(
                    &self._groups[at], self._last, words, size, &next_row[0], width, &out[0]
                )
                at += size
        _finish(column, &scratch)
        return cells

    def texts(self, column not None, size_t width, allocate):
        """The keys of a column of text or bytes, sorted, as Arrow's buffers of offsets and data.

        An offset has `width` bytes. Returns None if the data is too long for that.
        """
        cdef const rl_keys *keys = self._keys(column, False)
        cdef rl_span spans[RL_BLOCK_KEYS]
        cdef uint64_t[::1] next_row = self.starts
        cdef uint64_t[::1] totals = np.zeros(<size_t>self._last + 2, np.uint64)
        cdef rl_scratch scratch = rl_scratch(NULL, 0, 0, 0)
        cdef size_t at = 0, size = 1
        cdef int failed = 0
        if width not in (4, 8):
            raise ValueError(f"no offset has {width} bytes")
        with nogil:
            while at < self._count and size:
                size = min(self._count - at, <size_t>RL_BLOCK_KEYS)
                size = keys.spans(keys, at, size, spans, &scratch)
                rl_regroup_count(&self._groups[at], self._last, spans, size, &totals[1])
                at += size
        _finish(column, &scratch)
        ends = np.cumsum(totals)
        total = int(ends[self._last + 1])
        if width == 4 and total >= 2**31:
            return None
        cdef uint64_t[::1] next_byte = ends.copy(), byte_ends = ends[1:]
        offsets, data = allocate((self._count + 1) * width), allocate(total + 1)
        cdef uint8_t[::1] to_offsets = _bytes_of(offsets, (self._count + 1) * width)
        cdef uint8_t[::1] to_data = _bytes_of(data, total + 1)
        np.asarray(to_offsets).view(f"u{width}")[self._count] = total
        at = 0
        with nogil:
            while at < self._count and size and not failed:
                size = min(self._count - at, <size_t>RL_BLOCK_KEYS)
                size = keys.spans(keys, at, size, spans, &scratch)
                failed = rl_regroup_spans(
                    &self._groups[at], self._last, spans, size, &next_row[0], &next_byte[0],
                    &byte_ends[0], width, &to_offsets[0], &to_data[0],
                )
                at += size
        _finish(column, &scratch)
        if failed:
            raise ColumnError("the keys changed while they were read")
        return offsets, data


cdef object _bytes_of(buffer, size_t count):
    return np.frombuffer(buffer, np.uint8, count)


cdef int _finish(column, rl_scratch *scratch) except -1:
    rl_scratch_free(scratch)
    if scratch.error:
        column.raise_error(scratch.error, scratch.error_index)
    return 0
