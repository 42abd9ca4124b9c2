"""A loop in a user's Cython module, with one call of the C API for each key."""

from libc.stdint cimport uint32_t, uint64_t

cimport ringleader.capi as rl

rl.import_ringleader()


def place(taken, size_t keys_at, size_t out_at, Py_ssize_t count):
    """It takes addresses, because memoryviews would take several seconds to compile."""
    cdef const uint64_t *keys = <const uint64_t *>keys_at
    cdef uint32_t *out = <uint32_t *>out_at
    cdef rl.rl_snapshot *snapshot = rl.acquire(taken)
    cdef Py_ssize_t i
    with nogil:
        for i in range(count):
            out[i] = rl.owner_u64(snapshot, keys[i])
    rl.release(snapshot)
