# The C types of pyx/log.pyx, which the compiled cores use too.
#
# A method `_c_NAME` is `NAME` with C integers for arguments. It makes the same checks of the log's
# rules and bounds, but compiled callers reach it without a lookup and without Python integers.
cimport cython
from cpython.ref cimport PyObject
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from csrc.log cimport rl_arena, rl_block, rl_log


@cython.final
@cython.no_gc
cdef class _Arena:
    cdef rl_arena c


@cython.final
@cython.no_gc
cdef class Block:
    cdef bytes data
    cdef rl_block c
    cdef readonly int64_t first
    """The index of its first entry."""
    cdef readonly int64_t last
    """The index of its last entry."""
    cdef readonly int64_t last_term
    """The term of its last entry."""
    cdef readonly bint has_control
    """Whether any of its entries is a control entry."""

    cdef void adopt(self, bytes data) noexcept
    cdef uint64_t at(self, object index) except? <uint64_t>-1
    cdef object walk(self)
    cpdef int64_t _c_term(self, int64_t index) except -1


@cython.final
@cython.no_gc
cdef class Entries:
    cdef _Arena arena  # held
    cdef const uint64_t *terms_at
    cdef const uint64_t *ends_at
    cdef const uint8_t *payload_at
    cdef uint64_t start
    cdef uint64_t end
    cdef size_t count
    cdef readonly int64_t first
    """The index of its first entry."""
    cdef readonly int64_t last
    """The index of its last entry; first - 1 when there is none."""

    cdef size_t at(self, object index) except? <size_t>-1
    cdef object walk(self)
    cpdef int64_t _c_term(self, int64_t index) except -1
    cpdef uint32_t _crc32c(self, uint32_t value) noexcept


@cython.final
@cython.no_gc
cdef class Log:
    cdef rl_log c
    cdef _Arena arena
    cdef uint64_t written

    cdef uint64_t end_index(self) noexcept
    cdef see(self, const void *data, size_t size)
    cdef size_t at(self, object index) except? <size_t>-1
    cdef object walk(self)
    cdef Entries view(self, size_t at, size_t count)
    cdef inline uint64_t next_index(self, uint64_t term, size_t count) except 0
    cdef int refuse_index(self, object index) except -1
    cdef int refuse_term(self, uint64_t term) except -1
    cdef int refuse_range(self, object lo, object hi) except -1
    cdef int make_room(self, size_t slots, size_t size) except -1
    cdef void undo(self, const rl_log *before) noexcept
    cdef Py_ssize_t append_items(self, PyObject **items, Py_ssize_t count, uint64_t word) except -2
    cdef int open_block(self, object block, rl_block *opened) except -1
    cdef int append_rest(self, const rl_block *block, uint64_t at) except -1
    cdef tuple not_after(self, uint64_t index, uint64_t term)
    cdef int read_range(
        self, object lo, object hi, uint64_t *low, uint64_t *high, bint empty
    ) except -1

    cpdef int64_t _c_base(self) noexcept
    cpdef int64_t _c_last(self) noexcept
    cpdef int64_t _c_last_term(self) noexcept
    cpdef int64_t _c_term(self, int64_t index) except -1
    cpdef int64_t _c_payload_size(self, uint64_t lo, uint64_t hi) noexcept
    cpdef Block _c_block(self, int64_t lo, int64_t hi, uint64_t max_bytes, bint bare)
    cpdef Entries _c_entries(self, int64_t lo, int64_t hi, uint64_t max_bytes)
    cpdef int64_t _c_append(self, uint64_t term, object payloads, bint control) except -1
    cpdef int64_t _c_append_block(self, object block) except -1
    cpdef _c_try_append(self, uint64_t index, uint64_t term, object block)
