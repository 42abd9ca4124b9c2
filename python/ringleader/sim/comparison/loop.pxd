# C types for loop.py.
cimport cython
from libc.stdint cimport uint32_t

cimport ringleader._native.log as kernel
from ringleader.consensus.core cimport CoreBase
from ringleader.consensus.driver cimport Driver, Outcome
from ringleader.consensus.message cimport Message
from ringleader.consensus.ready cimport Ready


cdef class Machine:
    cdef public Py_ssize_t count
    cdef public uint32_t crc
    cpdef apply(self, kernel.Entries entries)


cdef class Columns(Machine):
    @cython.locals(count=Py_ssize_t)
    cpdef apply(self, kernel.Entries entries)


cdef class Commands(Machine):
    @cython.locals(commands=list)
    cpdef apply(self, kernel.Entries entries)


cdef class LoopGroup:
    cdef readonly list machines
    cdef readonly list cores
    cdef readonly CoreBase leader
    cdef dict _by_id
    cdef object _encode, _decode

    @cython.locals(
        core=CoreBase,
        other=CoreBase,
        machine=Machine,
        ready=Ready,
        message=Message,
        at=Py_ssize_t,
        busy=bint,
    )
    cpdef work(self)
    cpdef propose(self, commands)


cdef class DriverGroup:
    cdef readonly list machines
    cdef readonly list drivers
    cdef readonly Driver leader
    cdef list _sent
    cdef list _outcomes
    cdef object _done
    cdef object _encode, _decode

    cpdef send(self, messages)
    @cython.locals(driver=Driver, message=Message, to=Py_ssize_t)
    cpdef work(self)
    @cython.locals(outcome=Outcome)
    cpdef propose(self, commands)
