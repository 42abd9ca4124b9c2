# C types for reader.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

# Once compiled, these constants are C variables and not module attributes.
cdef int64_t HEAD_BYTES, MESSAGES, VERSION, _FIELDS_BYTES
cdef int64_t PEER_CONTROL_BYTES_MAX, PEER_HELLO_BYTES_MAX, PEER_READ_BYTES
cdef bytes MAGIC
cdef frozenset _SMALL
cdef object _crc32c, _unpack_head, read_messages


@cython.final
cdef class FrameReader:
    cdef object _layouts
    cdef object _names
    cdef int64_t _bytes_max
    cdef readonly object _buffer
    cdef object _usual
    cdef object _view
    cdef int64_t _start
    cdef readonly int64_t unread_bytes
    cdef readonly int64_t wanted_bytes

    @cython.locals(
        head=bytes,
        magic=bytes,
        version=int64_t,
        kind=int64_t,
        zero=int64_t,
        control_bytes=int64_t,
        tail_bytes=int64_t,
        crc=int64_t,
        total=int64_t,
        bytes_max=int64_t,
        start=int64_t,
        after=int64_t,
        end=int64_t,
    )
    cpdef next(self)
    cdef _consume(self, int64_t count)
    cdef _make_room(self)
