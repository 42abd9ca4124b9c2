from libc.stdint cimport uint32_t, uint64_t

cdef extern from "grouping.h" nogil:
    void rl_sort_by_node(
        const uint32_t *positions, size_t rows, size_t width, uint64_t *room
    ) noexcept
