# C types for driver.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

cimport ringleader._native.log as kernel
from ringleader.consensus.core cimport CoreBase
from ringleader.consensus.ready cimport Placed, ReadState, Ready

# Once compiled, this constant is a C variable and not a module attribute.
cdef int64_t ENTRY_BYTES


cdef class Recovered:
    cdef public object hard_state
    cdef public object log
    cdef public object snapshot
    cdef public object partial
    cdef public list aside


cdef class Outcome:
    cdef public str kind
    cdef public object results
    cdef public object leader


cdef class _Proposal:
    cdef public int64_t count
    cdef public object done
    cdef public int64_t asked
    cdef public int64_t first
    cdef public int64_t term
    cdef public list results


cdef class Driver:
    cdef public object core
    cdef CoreBase _typed
    cdef public object storage
    cdef public object transport
    cdef public object machine
    cdef public bint forward
    cdef public object snapshot_bytes
    cdef public int64_t keep_entries
    cdef public int64_t patience_ticks
    cdef public object failed
    cdef public object on_wake
    cdef bint _pumping
    cdef int64_t _unwritten
    cdef bint _saving
    cdef int64_t _sequence
    cdef list _proposals
    cdef dict _tickets
    cdef dict _reads
    cdef list _reads_ready
    cdef int64_t _timeouts_due
    cdef int64_t _applied_term
    cdef bint _terms_stay
    cdef object _pacer
    cdef bint _resumes
    cdef int64_t _apply_until
    cdef object _feed
    cdef object _slices
    cdef object _steps
    cdef list _after_steps
    cdef object _held
    cdef object _postponed
    cdef list _receipts
    cdef int64_t _receipts_due

    cpdef wake(self)
    cpdef receive(self, message)
    cpdef receive_all(self, messages)
    @cython.locals(proposal=_Proposal)
    cpdef propose(self, commands, done)
    cpdef bint reads_now(self)
    cdef _step(self, message)
    @cython.locals(since=int64_t, applied=int64_t, payloads=int64_t)
    cpdef pump(self)
    cdef bint _has_ready(self) except -1
    cdef kernel.Log _log(self)
    cdef int64_t _last_applied(self) except? -1
    @cython.locals(messages=list)
    cdef _handle(self, Ready ready)
    cpdef _durable(self, Ready ready)
    cdef _report(self, Ready ready)
    cdef _apply_paced(self, Ready ready)
    cdef bint _postpones(self, message) except -1
    @cython.locals(applied=int64_t)
    cdef bint _has_backlog(self) except -1
    @cython.locals(first=int64_t, end=int64_t)
    cdef _apply_slice(self)
    @cython.locals(last=int64_t, term=int64_t)
    cdef _applied(self, kernel.Entries entries, results)
    cdef _apply(self, kernel.Entries entries)
    @cython.locals(
        proposal=_Proposal,
        first=int64_t,
        last=int64_t,
        begin=int64_t,
        end=int64_t,
        start=int64_t,
        term=int64_t,
    )
    cdef _settle(self, kernel.Entries entries, results)
    cdef _settle_lost(self, int64_t term)
    cpdef _fail(self, error)
    cdef _skip_to(self, int64_t index)
    cdef _expect(self, _Proposal proposal)
    @cython.locals(proposal=_Proposal)
    cdef _place(self, Placed placed)
    cdef _answer(self, ReadState read)
    cdef _time_out_requests(self)
    cdef _refuse_behind(self, int64_t old)
    cdef int64_t _snapshot_index(self) except? -1
