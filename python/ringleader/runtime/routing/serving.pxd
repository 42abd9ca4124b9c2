# C types for serving.py.
cimport cython


@cython.final
cdef class RemoteWaiter:
    cdef readonly object request, respond
    cdef object _pack

    cpdef resolve(self, reply)


@cython.final
cdef class RequestServer:
    cdef object _router, _attachments, _serve_other

    @cython.locals(replicas=list, args=list, waiter=RemoteWaiter)
    cpdef serve(self, requests, respond, stalled_ms, refusing)
    cdef _enqueue(self, replica, args, waiter)
