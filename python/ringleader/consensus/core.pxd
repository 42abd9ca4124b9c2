# C types for core.py, which documents the fields.
cimport cython
from libc.stdint cimport int64_t

cimport ringleader._native.log as kernel
from ringleader.consensus.message cimport (
    Message,
    Propose,
    ProposeReply,
    ReadReply,
    ReadRequest,
    TimeoutNow,
)
from ringleader.consensus.progress cimport CoreProgress
from ringleader.consensus.pointers cimport LogPointers
from ringleader.consensus.read_only cimport Lease, ReadOnly
from ringleader.consensus.timers cimport Timers
from ringleader.consensus.transfer cimport LeaderTransfer
from ringleader.consensus.incoming cimport IncomingSnapshot
from ringleader.consensus.tickets cimport AnsweredTickets
from ringleader.consensus.own_repair cimport OwnRepair
from ringleader.consensus.ready cimport HardState, Ready, new_ready

# Once compiled, these constants are C variables and not module attributes.
cdef int FOLLOWER, CANDIDATE, LEADER
cdef int64_t TICKS_MAX, NEVER, RANDOM_MODULUS, ENTRY_BYTES, BLOCK_BYTES_MAX


cdef class CoreBase:
    cdef readonly object id
    cdef tuple _roles
    cdef dict _transitions
    cdef readonly object config
    cdef readonly kernel.Log log
    cdef readonly int64_t term
    cdef readonly object vote
    cdef LogPointers _pointers
    cdef ReadOnly _reads
    cdef Lease _lease
    cdef LeaderTransfer _transfer
    cdef IncomingSnapshot _incoming
    cdef AnsweredTickets _answered_tickets
    cdef OwnRepair _repair
    cdef readonly object leader
    cdef readonly object snapshot
    cdef readonly list memberships
    cdef readonly object membership
    cdef readonly object quorum
    cdef readonly dict progress
    cdef list _peers
    cdef readonly int64_t now
    cdef readonly Timers timers
    cdef int64_t _random
    cdef public object retention_bytes_max
    cdef int64_t _last
    cdef int64_t _no_votes_until
    cdef readonly int64_t term_start
    cdef int64_t _max_block_bytes
    cdef int64_t _max_inflight_entries
    cdef int64_t _max_inflight_bytes
    cdef int64_t _max_uncommitted_bytes
    cdef int64_t _max_apply_bytes
    cdef int64_t _max_proposal_entries
    cdef int64_t _base
    cdef int64_t _ticket
    cdef list _early
    cdef list _waiting
    cdef list _read_states
    cdef list _placed
    cdef kernel.Block _block
    cdef int64_t _block_first
    cdef int64_t _block_last
    cdef HardState _shown
    cdef readonly object founding
    cdef object _founders
    cdef int64_t _commit_to_persist
    cdef int64_t _ready_number
    cdef int64_t _advanced
    cdef readonly object seed
    cdef list _outstanding
    cdef int64_t _disk_since
    cdef readonly dict rejected
    cdef readonly dict losses
    cdef dict _abstentions
    # The fields of four bytes stand together, so that they need no padding.
    cdef readonly int role_number
    cdef bint _voter
    cdef bint _witness
    cdef bint _plain
    cdef bint _send_wanted
    cdef bint _eager_commit
    cdef bint _block_fits
    cdef bint _founding_dirty
    cdef public bint announces_loss
    cdef bint _repairs_peers

    @cython.locals(ticks=int64_t)
    cdef bint _disk_hangs(self)
    @cython.locals(payloads=int64_t)
    cdef int64_t _bytes_between(self, int64_t after, int64_t last) except? -1
    cpdef tick(self, int64_t count=*)
    cdef _on_deadline(self)
    @cython.locals(peer=CoreProgress, since=int64_t)
    cdef _on_leader_deadline(self)
    cdef _set_election_deadline(self)
    cdef int64_t _draw(self)
    cpdef step(self, message)
    cdef _receive(self, Message message)
    cdef _objection(self, Message message)
    cdef _step(self, Message message)
    cdef _reject(self, str reason)
    cdef _reply(self, Message message)
    cdef _enter_term(self, int64_t term)
    cdef _vote_for(self, node)
    cdef _abstain(self)
    cdef _stop_abstaining(self, leader)
    cdef _become(self, int role)
    cdef _become_follower(self, int64_t term, leader)
    cdef _stop_leading(self)
    cdef _first_membership(self, given)
    cdef _check_founding(self, given)
    cdef _present_founding(self)
    cdef int64_t _founding_window(self)
    cdef bint _hears_leader(self)
    cdef _heard(self, CoreProgress peer, int64_t round)
    cdef int64_t _majority_match(self)
    cdef int64_t _majority_round(self)
    @cython.locals(peer=CoreProgress, count=Py_ssize_t, lowest=int64_t, value=int64_t)
    cdef int64_t _majority_reached(self, int64_t found, int64_t own, bint rounds)
    @cython.locals(inflight=int64_t)
    cdef bint _has_room(self, CoreProgress peer) except? -1
    cdef kernel.Block _encode(self, int64_t first)
    cdef _keep_block(self, kernel.Block block, int64_t first, int64_t last, bint fits)
    cdef int64_t _unneeded(self, int64_t index) except? -1
    cdef _forget_memberships(self, int64_t index)
    cdef bint _take_chunk(self, bytes data) except -1
    cdef _restore(self, int64_t index, int64_t term, membership)
    cdef bint _reads_are_full(self)
    cdef _on_read_request(self, ReadRequest message)
    cdef _begin_read(self, bytes context, requester)
    cdef bint _knows_all(self) except -1
    cdef _begin_postponed_reads(self)
    cdef _answer_read(self, bytes context, requester, int64_t index)
    cdef _refuse_read(self, bytes context, requester)
    cdef _begin_round(self)
    @cython.locals(peer=CoreProgress, round=int64_t)
    cdef _count_rounds(self)
    cdef _on_timeout_now(self, TimeoutNow message)
    cdef bint _outranked(self) except -1
    @cython.locals(peer=CoreProgress)
    cdef CoreProgress _successor(self, int64_t above, bint is_heard)
    @cython.locals(peer=CoreProgress)
    cdef bint _is_dispensable(self) except -1
    @cython.locals(best=CoreProgress)
    cdef _prefer_leader(self)
    cdef _require_leader(self, str what)
    @cython.locals(count=int64_t, first=int64_t, done=int64_t)
    cpdef int64_t propose(self, payloads) except -1
    cdef _on_propose(self, Propose message)
    cdef bint _has_ready(self) except -1
    cdef bint _owes_commit(self) except -1
    @cython.locals(
        ready=Ready, shown=HardState, messages=list, last=int64_t, ceiling=int64_t, writes=bint,
        pointers=LogPointers,
    )
    cpdef Ready ready(self)
    cdef _speak(self)
    cpdef advance(self, Ready ready)
    cpdef persisted(self, Ready ready)
    cdef _on_durable(self, Ready ready)
    cpdef applied(self, int64_t index)
    cdef _truncated_after(self, int64_t index)
    @cython.locals(ready=Ready)
    cdef _cut_pending_writes(self, int64_t index)
    cdef _on_abstention(self)
    cdef _step_repair(self, message)
    cdef bint _knows_voter(self, node) except -1
    cdef _trusted(self, ballots, voters)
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
    cdef _begin_repair(self)
    cdef _request_repair(self, int64_t round)
    cdef _try_end_repair(self)
    cdef bint _promotable(self) except -1
    cdef _campaign(self, bint pre, bint transfer)
    cdef _end_election(self)
    cdef _count_own_vote(self)
    cdef bint _may_lead(self, node) except -1
    cdef bint _follows(self, CoreProgress peer) except -1
    cdef bint _between_memberships(self) except -1
    cdef bint _is_quorum(self, ids) except -1
    cdef bint _can_elect(self, ids) except -1
    cdef int64_t _quorum_round(self, dict acked) except? -1
    cdef int64_t _inflight_bytes(self, CoreProgress peer) except? -1
    cdef _replicate_all(self)
    cdef _advance_commit(self)
    cdef _try_transfer(self)
    cdef _check_proposal(self, int64_t count)
    cdef _hand_over_aside(self, Ready ready)
    cdef _stir(self)
