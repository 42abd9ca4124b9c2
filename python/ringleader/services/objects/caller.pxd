# C types for caller.py, which documents the fields.
cimport cython


@cython.final
cdef class Call:
    cdef public object method
    cdef readonly object name
    cdef public object arguments
    cdef readonly object deadline_s
    cdef readonly object done
    cdef readonly object claim
    cdef public object reply
    cdef public object error
    cdef public object waiter
    cdef readonly object index
    cdef readonly object number
    cdef readonly bint is_ended
    cdef readonly bint is_in_flight
    cdef readonly bint may_have_applied


@cython.final
cdef class Request:
    cdef readonly object command
    cdef readonly bint is_write
    cdef readonly object args
    cdef readonly list calls
    cdef readonly object sent_s


cdef class ClientSession:
    cdef public object id
    cdef readonly Py_ssize_t pending
    cdef readonly object index
    cdef readonly object retries
    cdef object _nonce
    cdef double _retry_s
    cdef double _attempt_timeout_s
    cdef object _queue
    cdef list _queries
    cdef dict _numbered
    cdef object _watermark
    cdef object _next_number
    cdef dict _in_flight
    cdef Py_ssize_t _writes
    cdef bint _must_resend
    cdef bint _has_expired
    cdef double _paused_until_s
    cdef object _failures
    cdef object _reason
    cdef bint _knows_coded
    cdef double _replays_until_s
    cdef Call _probe

    cpdef submit(self, Call call)
    cpdef cancel(self, Call call)
    cdef _fail(self, Call call, reason)
    @cython.locals(call=Call, probe=Call, numbered=dict, first=Py_ssize_t, size=Py_ssize_t,
                   end=Py_ssize_t)
    cdef list _take_writes(self, double now_s)
    @cython.locals(call=Call)
    cdef _reopen(self)
    cpdef answered(self, Request request, reply, now_s)
    @cython.locals(call=Call)
    cdef _end_query(self, Request request, reply)
    @cython.locals(call=Call, numbered=dict)
    cdef _on_results(self, Request request, reply, now_s)
    cdef bint _repeats_probe(self, Call call, result, now_s) except -1
    @cython.locals(call=Call)
    cpdef refused(self, Request request, now_s, reason=*)
    @cython.locals(call=Call)
    cpdef lost(self, Request request, now_s, reason=*)
    cdef _settle(self, Request request)
