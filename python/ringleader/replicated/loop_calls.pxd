# C types for loop_calls.py, which documents the fields.
cimport cython

from ringleader.services.objects.caller cimport Call


cdef class LoopCalls


@cython.final
cdef class CallFuture:
    cdef readonly Call call
    cdef readonly bint is_finished
    cdef readonly object reply
    cdef LoopCalls _calls
    cdef object _channel
    cdef public object _asyncio_future_blocking
    cdef readonly object _loop
    cdef bint _is_done
    cdef tuple _cancellation
    cdef object _step
    cdef object _context

    cpdef resume(self, bint is_finished)
    cdef _end(self)


@cython.final
cdef class LoopCalls:
    cdef readonly object loop
    cdef readonly Py_ssize_t free
    cdef object _on_done
    cdef readonly dict _pending
    cdef object _finished
    cdef object _queue
    cdef bint _is_awake
    cdef bint _has_timer

    cpdef end(self, call)
    cdef _pass_on(self)
    @cython.locals(call=Call, future=CallFuture, left=Py_ssize_t)
    cpdef _deliver(self)


@cython.locals(calls=LoopCalls)
cpdef LoopCalls loop_calls()
