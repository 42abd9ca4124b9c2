# C types for loop.py.
cimport cython

from ringleader.consensus.core cimport CoreBase
from ringleader.consensus.message cimport Message
from ringleader.consensus.ready cimport Ready


cdef class Machine:
    cdef public Py_ssize_t count
    cdef public object crc


cdef class Columns(Machine):
    @cython.locals(count=Py_ssize_t)
    cpdef apply(self, entries)


cdef class Commands(Machine):
    @cython.locals(commands=list)
    cpdef apply(self, entries)


cdef class LoopGroup:
    cdef readonly list machines
    cdef readonly list cores
    cdef readonly CoreBase leader
    cdef list _nodes
    cdef dict _by_id

    @cython.locals(core=CoreBase, other=CoreBase, ready=Ready, message=Message, busy=bint)
    cpdef work(self)
    cpdef propose(self, commands)
