# C types for driver.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

cimport ringleader._native.log as kernel
from ringleader.consensus.core cimport CoreBase
from ringleader.consensus.ready cimport Placed, ReadState, Ready

# Once compiled, these constants are C variables and not module attributes.
cdef int64_t ENTRY_BYTES, APPLY_SLICE_BYTES, APPLY_SLICE_ENTRIES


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


@cython.final
cdef class _Proposal:
    cdef public int64_t count
    cdef public object done
    cdef public int64_t asked
    cdef public int64_t first
    cdef public int64_t term
    cdef public list results


@cython.final
cdef class _Proposals:
    cdef Py_ssize_t count
    cdef _Proposal oldest
    cdef object later

    cdef list all(self)
    cdef add(self, _Proposal proposal)
    cdef _Proposal reached_by(self, int64_t index)
    cdef drop_oldest(self)


@cython.locals(proposal=_Proposal)
cdef _Proposal _new_proposal(int64_t count, done, int64_t asked)
@cython.locals(outcome=Outcome)
cdef Outcome _applied_outcome(list results)


cdef class Driver:
    cdef public object core
    cdef CoreBase _typed
    cdef public object storage
    cdef public object transport
    cdef public object machine
    cdef object _paced_for, _paced_machine
    cdef public bint forward
    cdef public object snapshot_bytes
    cdef public int64_t keep_entries
    cdef public int64_t patience_ticks
    cdef public object failed
    cdef public object on_wake
    cdef bint _strict_callbacks
    cdef object _stopwatch_s
    cdef public double replay_s, snapshot_s
    cdef object _costly, _leader, _on_leader, _notices
    cdef bint _pumping, _is_pump_due
    cdef object _soon
    cdef int64_t _unwritten
    cdef object _on_durable
    cdef bint _saving
    cdef int64_t _sequence
    cdef _Proposals _proposals
    cdef dict _tickets
    cdef dict _reads
    cdef list _reads_ready
    cdef int64_t _timeouts_due
    cdef int64_t _applied_term
    cdef bint _terms_stay
    cdef object _pacer
    cdef object _slicer
    cdef bint _resumes
    cdef int64_t _apply_until
    cdef object _feed
    cdef object _slices
    cdef object _steps
    cdef list _after_steps
    cdef list _held
    cdef object _postponed
    cdef list _receipts
    cdef int64_t _receipts_due

    cpdef wake(self)
    cpdef receive(self, message)
    cpdef receive_all(self, messages)
    @cython.locals(proposal=_Proposal, is_typed=bint, gathers=bint)
    cpdef propose(self, commands, done)
    cpdef bint reads_now(self)
    @cython.final
    cdef _step(self, message)
    @cython.locals(since=int64_t, applied=int64_t, payloads=int64_t)
    cpdef pump(self)
    @cython.final
    cdef bint _has_requests(self) except -1
    @cython.final
    cdef _pump_or_gather(self, bint gathers)
    @cython.final
    cdef _announce(self)
    @cython.final
    cdef _tell(self, callback, value)
    @cython.final
    cdef bint _has_ready(self) except -1
    @cython.final
    cdef kernel.Log _log(self)
    @cython.final
    cdef int64_t _last_applied(self) except? -1
    @cython.locals(messages=list)
    @cython.final
    cdef _handle(self, Ready ready)
    @cython.locals(messages=list)
    @cython.final
    cdef _send_late(self, Ready ready)
    cpdef _durable(self, Ready ready)
    @cython.final
    cdef _report(self, Ready ready)
    cdef _apply_paced(self, Ready ready)
    cdef bint _postpones(self, message) except -1
    @cython.locals(applied=int64_t)
    @cython.final
    cdef bint _has_backlog(self) except -1
    @cython.locals(first=int64_t, end=int64_t, is_large=bint, began_s=double)
    cdef _apply_slice(self)
    @cython.final
    cdef _paced(self)
    @cython.locals(last=int64_t, term=int64_t)
    @cython.final
    cdef _applied(self, kernel.Entries entries, results)
    @cython.locals(began_s=double)
    @cython.final
    cdef _apply(self, kernel.Entries entries)
    @cython.final
    cdef double _now_s(self) except? -1
    @cython.locals(
        proposal=_Proposal,
        first=int64_t,
        last=int64_t,
        begin=int64_t,
        end=int64_t,
        start=int64_t,
        term=int64_t,
    )
    @cython.final
    cdef _settle(self, kernel.Entries entries, results)
    cdef _settle_lost(self, int64_t term)
    cpdef _fail(self, error)
    @cython.locals(proposal=_Proposal)
    cdef _skip_to(self, int64_t index)
    @cython.final
    cdef _expect(self, _Proposal proposal)
    @cython.locals(proposal=_Proposal)
    cdef _place(self, Placed placed)
    cdef _answer(self, ReadState read)
    cdef _time_out_requests(self)
    cdef _refuse_behind(self, int64_t old)
    cdef int64_t _snapshot_index(self) except? -1
    cdef _snapshot(self)
