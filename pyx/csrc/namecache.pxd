from cpython.ref cimport PyObject
from libc.stdint cimport uint32_t

cdef extern from "namecache.h":
    ctypedef struct rl_name_cache:
        PyObject *names
        uint32_t count
    object rl_name_at(rl_name_cache *cache, uint32_t position)
    void rl_name_cache_free(rl_name_cache *cache) noexcept
