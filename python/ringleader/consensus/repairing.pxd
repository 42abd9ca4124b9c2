# C types for repairing.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

from ringleader.consensus.core cimport CoreBase
from ringleader.consensus.message cimport Message, TimeoutNow
from ringleader.consensus.progress cimport CoreProgress
from ringleader.consensus.ready cimport Ready

# Once compiled, these constants are C variables and not module attributes.
cdef int FOLLOWER
cdef int64_t NEVER


cdef class RepairingCore(CoreBase):
    cdef readonly bint repairing
    cdef int64_t _nonce
    cdef object _repair
    cdef readonly dict losses
    cdef public bint announces_loss
    cdef bint _repairs_peers
    cdef dict _abstentions

    cdef _on_deadline(self)
    cdef _on_leader_deadline(self)
    cdef _receive(self, Message message)
    cdef _become_follower(self, int64_t term, leader)
    cdef _on_timeout_now(self, TimeoutNow message)
    cdef _heard(self, CoreProgress peer, int64_t round)
    cpdef persisted(self, Ready ready)
    cdef _on_abstention(self)
    cdef _step_repair(self, message)
    cdef bint _knows_voter(self, node) except -1
    cdef bint _all_others_abstain(self, voters, voted, int64_t term, bint pre) except -1
    cdef _suspend(self, CoreProgress peer)
    cdef _on_loss(self, CoreProgress peer)
    @cython.locals(peer=CoreProgress)
    cdef _announce_losses(self)
    @cython.locals(peer=CoreProgress)
    cdef _on_repair_request(self, message)
    cdef _ignore(self, CoreProgress peer, int64_t round)
    @cython.locals(peer=CoreProgress)
    cdef _check_repairs(self)
    @cython.locals(other=CoreProgress, answered=int64_t)
    cdef bint _others_answered(self, CoreProgress peer) except -1
    cdef _grant_repair(self, CoreProgress peer)
    cdef _on_loss_notice(self, message)
    cdef bint _awaits_repair(self) except -1
    cdef _request_repair(self, int64_t round)
    cdef _try_end_repair(self)
