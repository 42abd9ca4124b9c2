# C types for messages.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

# Once compiled, these constants are C variables and not module attributes.
cdef int64_t _JOINED_BYTES, _INTS_MAX, _TAIL_BYTES_MAX, _MESSAGE_BYTES, _NUMBER_MASK, _NODE_DATA
cdef int64_t GROUP_ID_MAX, PEER_FRAME_BYTES
cdef object _decode_ints, _encode, Block, encode_head


cdef class MessageLayout:
    cdef readonly object kind
    cdef readonly int64_t word
    cdef readonly tuple numbers
    cdef readonly tuple flags
    cdef readonly int64_t mask
    cdef readonly tuple parts
    cdef readonly tuple inserts


@cython.final
cdef class MessagesWriter:
    cdef object _core
    cdef dict _layouts
    cdef list _ints
    cdef list _tail
    cdef list _done
    cdef int64_t _tail_bytes
    cdef public Py_ssize_t count
    cdef public int64_t bytes

    @cython.locals(
        layout=MessageLayout, name=str, ints=list, size=int64_t, strings=int64_t, word=int64_t,
        bit=int64_t, total=int64_t,
    )
    cpdef int64_t add(self, group, message, int64_t bytes_max=*) except -1
    cdef _put_string(self, data)
    cdef _make_room(self, int64_t size, int64_t ints)
    cdef _close(self)
    cpdef list take(self)


@cython.final
cdef class _Tail:
    cdef object buffer
    cdef Py_ssize_t at, end
    cdef object value

    @cython.locals(start=Py_ssize_t)
    cdef take(self, int64_t size)
    cdef Py_ssize_t block(self, list ints, Py_ssize_t at) except -1
    cdef Py_ssize_t string(self, list ints, Py_ssize_t at) except -1
    cdef Py_ssize_t payloads(self, list ints, Py_ssize_t at) except -1


@cython.locals(
    ints=list,
    fields=list,
    name=str,
    group=int64_t,
    at=Py_ssize_t,
    end=Py_ssize_t,
    stop=Py_ssize_t,
    position=Py_ssize_t,
    word=int64_t,
    bit=int64_t,
    layout=MessageLayout,
    reader=_Tail,
)
cpdef tuple read_messages(
    dict layouts, tuple ends, control, buffer, Py_ssize_t tail_start, Py_ssize_t tail_end
)
