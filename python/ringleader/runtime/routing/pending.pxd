# C types for pending.py, which documents the fields.

cdef class PendingCommand:
    cdef public object router, origin, command, args, number, waiter, order, peer, epoch, attempt
    cdef public double deadline_s

    cpdef settle(self, peer, response, bint has_others)
