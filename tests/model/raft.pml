/* One Raft group, with damage, retired ids, joint changes of members and forced recovery.
 *
 * A step of a follower happens when its write is durable. So a torn write is a step that did not
 * happen, and a crash only ends a role. A leader's log is in its memory, and its own disk accepts
 * the entries as any follower does.
 *
 * Messages are not queued. What a replica has sent stays available: a follower may take any prefix
 * that the leader of a term ever had, and a vote or an acknowledgement may be counted at any later
 * time, or never. This covers loss, delay, duplication and reordering.
 *
 * Any replica may vote and accept entries, but only voters are counted. The others are learners.
 */

#ifdef REPLAY
#define TERMS 255
#define ENTRIES 16383
#endif
#ifndef CHANGES
#define CHANGES 0
#endif
#ifndef RECOVERY
#define RECOVERY 0
#endif
#include "group.pml"

#define FOLLOWER 0
#define CANDIDATE 1
#define LEADER 2

/* The log of each term's leader, which only grows. Term 0 has only entry 0, with the founders. */
#define at(t, n) ((t) * (ENTRIES + 1) + (n))
#define PLACES ((TERMS + 1) * (ENTRIES + 1))
state number length[TERMS + 1];
state number entry_term[PLACES];
state number voters[PLACES];     /* the voters from this entry on */
state number outgoing[PLACES];   /* the former voters during a joint change, or 0 */
state number removed[PLACES];    /* the voters that the last change has removed */
state number holders[PLACES];    /* who has acknowledged this entry, while its leader waits */
state number elected[TERMS + 1]; /* the set of the term's leaders */
state number commit[TERMS + 1];  /* the last entry that the term's leader has committed */
state number furthest;           /* a term with the highest commit index */

/* A replica's log is the first `last` entries of the log of `last_term`. */
state number term[IDS], last_term[IDS], last[IDS];
state byte has_voted[IDS], role[IDS];
state number votes[IDS]; /* who has voted for this candidate */
state number taken_over_at[TERMS + 1]; /* the length of each leader's log at a takeover */

hidden byte a_term_has_one_leader, committed_entries_survive, an_intact_majority_can_elect;
hidden byte the_best_survivor_has_the_commits_of_the_others;

#define log_end(r) at(last_term[r], last[r])
#define leader_end(r) at(term[r], length[term[r]])
#define holds_entry(r, t, n) \
    (last[r] >= (n) && entry_term[at(last_term[r], n)] == entry_term[at(t, n)])
#define is_up_to_date(r, other) \
    (last_term[r] > last_term[other] \
     || (last_term[r] == last_term[other] && last[r] >= last[other]))
#ifdef A_CHANGE_IS_NOT_JOINT
#define is_quorum(set, place) is_majority(set, voters[place])
#else
#define is_quorum(set, place) \
    (is_majority(set, voters[place]) && (!outgoing[place] || is_majority(set, outgoing[place])))
#endif

inline check_committed_entries() {
    for (i : 1 .. TERMS) {
        if
        :: commit[i] ->
            for (j : i + 1 .. TERMS) {
                check(committed_entries_survive, !elected[j] || entry_term[at(j, commit[i])] == i)
            }
        :: else
        fi
    }
    skip /* a d_step must not end with a loop */
}

/* --- terms and elections ---------------------------------------------------------------------- */

#define may_step_down(r) is_live(r)
inline step_down(r) {
    if
    :: role[r] == LEADER -> for (i : 1 .. length[term[r]]) { holders[at(term[r], i)] = 0 }
    :: else
    fi;
    role[r] = FOLLOWER;
    votes[r] = 0
}

#define may_enter_term(r, t) (is_live(r) && (t) >= term[r])
inline enter_term(r, t) {
    if
    :: t > term[r] -> step_down(r); term[r] = t; has_voted[r] = false
    :: else
    fi
}

/* A learner or a removed voter may have to lead, because it may have the best log. */
#ifdef A_LEARNER_NEVER_LEADS
#define may_lead(r) (has(voters[log_end(r)] | outgoing[log_end(r)] | removed[log_end(r)], r))
#else
#define may_lead(r) (last[r] || has(voters[0], r))
#endif

#define may_campaign(r, t) (is_live(r) && (t) > term[r] && may_lead(r))
inline campaign(r, t) {
    printf("%d campaigns in term %d\n", r, t);
    enter_term(r, t);
    has_voted[r] = true;
    role[r] = CANDIDATE;
    votes[r] = only(r)
}

/* A vote for a replica that has given up its campaign is never counted. */
#define campaigns(r, t) (role[r] == CANDIDATE && term[r] == (t))
#define may_vote(r, t, candidate) \
    (may_enter_term(r, t) && ((t) > term[r] || !has_voted[r]) \
     && (!campaigns(candidate, t) || is_up_to_date(candidate, r)))
inline vote(r, t, candidate) {
    printf("%d votes for %d\n", r, candidate);
    enter_term(r, t);
    has_voted[r] = true;
    votes[candidate] = votes[candidate] | (campaigns(candidate, t) -> only(r) : 0)
}

#define may_lead_term(r, t) (campaigns(r, t) && is_quorum(votes[r], log_end(r)))
inline lead_term(r, t) {
    printf("%d leads term %d\n", r, t);
    check(a_term_has_one_leader, !elected[t]);
    elected[t] = only(r);
    role[r] = LEADER;
    votes[r] = 0;
    length[t] = last[r];
    for (i : 0 .. last[r]) {
        entry_term[at(t, i)] = entry_term[at(last_term[r], i)];
        voters[at(t, i)] = voters[at(last_term[r], i)];
        outgoing[at(t, i)] = outgoing[at(last_term[r], i)];
        removed[at(t, i)] = removed[at(last_term[r], i)]
    }
    check_committed_entries()
}

/* --- the log and the members ------------------------------------------------------------------ */

/* A change waits until the previous one and an entry of the leader's own term are committed. */
#define has_members(place, new, old) (voters[place] == (new) && outgoing[place] == (old))
#define is_settled(r) \
    (commit[term[r]] \
     && has_members(at(term[r], commit[term[r]]), voters[leader_end(r)], outgoing[leader_end(r)]))
#define follows(place, new, old) \
    (outgoing[place] -> (new) == voters[place] && !(old) : (new) && (old) == voters[place])
#define may_append(r, new, old) \
    (role[r] == LEADER && length[term[r]] < ENTRIES \
     && (has_members(leader_end(r), new, old) \
         || (is_settled(r) && follows(leader_end(r), new, old))))
inline append(r, new, old) {
    printf("%d appends an entry with the voters %x and the outgoing voters %x\n", r, new, old);
    i = leader_end(r);
    voters[i + 1] = new;
    outgoing[i + 1] = old;
    removed[i + 1] = (has_members(i, voters[i + 1], outgoing[i + 1]) -> removed[i] : outgoing[i]);
    entry_term[i + 1] = term[r];
    length[term[r]]++
}

/* A replica takes the first n entries of the leader of term t, or a snapshot of them. */
#define may_accept(r, t, n) \
    (may_enter_term(r, t) && (n) <= length[t] && !holds_entry(r, t, n))
inline accept(r, t, n) {
    printf("%d accepts the log of term %d up to entry %d\n", r, t, n);
    enter_term(r, t);
    if
    :: role[r] == CANDIDATE -> step_down(r)
    :: else
    fi;
    last_term[r] = entry_term[at(t, n)];
    last[r] = n;
    for (j : 0 .. IDS - 1) {
        if
        :: role[j] == LEADER && term[j] == t ->
            for (i : commit[t] + 1 .. n) {
                holders[at(t, i)] = holders[at(t, i)] | (entry_term[at(t, i)] == t -> only(r) : 0)
            }
        :: else
        fi
    }
    skip
}

#define may_commit(r, n) \
    (role[r] == LEADER && (n) <= length[term[r]] \
     && is_quorum(holders[at(term[r], n)], leader_end(r)))
inline commit_to(r, n) {
    printf("%d commits entry %d\n", r, n);
    check(only_one_group_works, !is_taken_over || n <= taken_over_at[term[r]]);
    for (i : commit[term[r]] + 1 .. n) { holders[at(term[r], i)] = 0 }
    commit[term[r]] = n;
    furthest = (n > commit[furthest] -> term[r] : furthest);
    check_committed_entries()
}

/* --- damage ----------------------------------------------------------------------------------- */

inline forget(r) {
    term[r] = 0;
    has_voted[r] = false;
    last_term[r] = 0;
    last[r] = 0
}

/* The replica has lost some or all of its data. Its node finds that, and retires the id. */
#define may_lose_data(r) is_live(r)
inline lose_data(r) {
    printf("%d loses data\n", r);
    step_down(r);
#ifdef DAMAGE_IS_A_TORN_WRITE
    last[r] = (last[r] -> last[r] - 1 : 0);
    last_term[r] = entry_term[log_end(r)]
#else
#ifndef AN_ID_IS_REUSED
    retired = retired | only(r);
#endif
    forget(r)
#endif
}

hidden int supporters;

/* If all the members that a live replica may go by have a live majority, one of them can win. */
inline check_election_is_possible() {
    an_intact_majority_can_elect = false;
    for (i : 0 .. IDS - 1) {
        supporters = 0;
        for (j : 0 .. IDS - 1) {
            supporters = supporters | (is_live(j) && is_up_to_date(i, j) -> only(j) : 0)
        }
        if
        :: is_live(i) && !is_quorum(~retired, log_end(i)) -> an_intact_majority_can_elect = true
        :: may_campaign(i, TERMS + 1) && is_quorum(supporters, log_end(i)) ->
            an_intact_majority_can_elect = true
        :: else
        fi
    }
    assert(an_intact_majority_can_elect)
}

/* --- forced recovery -------------------------------------------------------------------------- */

#define may_stop(r) is_live(r)
inline stop(r) {
    printf("%d stops\n", r);
    step_down(r);
    retired = retired | only(r)
}

inline take_over() {
    printf("a survivor takes over\n");
    is_taken_over = true;
    for (i : 1 .. TERMS) { taken_over_at[i] = length[i] }
    skip
}

#ifdef THE_LONGEST_LOG_IS_THE_BEST
#define is_better(r, other) (last[r] >= last[other])
#else
#define is_better(r, other) is_up_to_date(r, other)
#endif

/* Whichever replicas survive, the one that a forced recovery prefers has every entry that another
 * one holds and that was committed in its own term. */
hidden int best;
inline check_best_survivor() {
    for (best : 0 .. IDS - 1) {
        for (j : 0 .. IDS - 1) {
            for (i : 1 .. last[j]) {
                check(the_best_survivor_has_the_commits_of_the_others,
                      !is_live(best) || !is_better(best, j) || holds_entry(best, last_term[j], i)
                      || commit[entry_term[at(last_term[j], i)]] < i)
            }
        }
    }
    skip
}

#ifdef REPLAY
/* --- following a trace ------------------------------------------------------------------------ */

#define may_learn(r, n) (is_live(r) && (n) <= commit[furthest] && holds_entry(r, furthest, n))
#define has_state(r, t, voted, t_last, n) \
    (is_live(r) && term[r] == (t) && has_voted[r] == (voted) \
     && last_term[r] == (t_last) && last[r] == (n))

init {
    d_step {
        count_sets();
        for_each_step
        :: is_step(found) -> allow(!voters[0]); voters[0] = a
        :: is_step(step_down) -> allow(may_step_down(a)); step_down(a)
        :: is_step(enter_term) -> allow(may_enter_term(a, b)); enter_term(a, b)
        :: is_step(campaign) -> allow(may_campaign(a, b)); campaign(a, b)
        :: is_step(vote) -> allow(may_vote(a, b, c)); vote(a, b, c)
        :: is_step(lead_term) -> allow(may_lead_term(a, b)); lead_term(a, b)
        :: is_step(append) -> allow(may_append(a, b, c)); append(a, b, c)
        :: is_step(accept) -> allow(may_accept(a, b, c)); accept(a, b, c)
        :: is_step(commit) -> allow(may_commit(a, b)); commit_to(a, b)
        :: is_step(lose_data) -> allow(may_lose_data(a)); lose_data(a)
        :: is_step(stop) -> allow(may_stop(a)); stop(a)
        :: is_step(take_over) -> allow(may_take_over(a, b)); take_over()
        /* These change nothing. They compare what the code believes with the model's state. */
        :: is_step(learn) -> allow(may_learn(a, b))
        :: is_step(has_state) -> allow(has_state(a, b, c, d, e))
        :: is_step(has_members) -> allow(has_members(log_end(a), b, c))
        end_of_steps
    }
}

#else
/* --- the search ------------------------------------------------------------------------------- */

hidden byte next, each;

/* A replica's term only grows, and a step depends only on steps of its own term or earlier ones.
 * So every behaviour can be sorted by term, and the search takes one term after the other. Within a
 * term, the election comes first, then the entries, and then the losses. Only terms in which a
 * leader appends an entry are counted. A forced recovery cuts across terms, so a search with it
 * takes the steps in every order.
 */
#define ELECTING 0
#define APPENDING 1
#define OVER 2
#if RECOVERY
#define is_in(wanted, t) ((t) <= TERMS)
#define next_term(r) (term[r] + 1)
#define end_election skip
#else
byte current = 1, stage = ELECTING;
#define is_in(wanted, t) (stage == wanted && (t) == current)
#define next_term(r) current
#define end_election stage = APPENDING; forget_term(LEADER)

/* Forget what can no longer matter, so that states which differ only in that are one. */
inline forget_term(kept_role) {
    for (each : 0 .. IDS - 1) {
        if
        :: is_live(each) && (!kept_role || role[each] != kept_role) ->
            step_down(each);
            term[each] = current;
            has_voted[each] = true
        :: else
        fi
    }
    skip
}
#endif

#define takes_part(r) (CHANGES || r != SPARE)
#define VOTE(r) \
    :: d_step { \
        role[r] == CANDIDATE && is_in(ELECTING, term[r]) && takes_part(me) && \
        may_vote(me, term[r], r) -> \
        next = term[r]; \
        vote(me, next, r) \
    }
#define APPEND(condition, new, old) \
    :: d_step { \
        role[me] == LEADER && (condition) && may_append(me, new, old) -> \
        append(me, new, old); \
        end_election \
    }
#define SWAP(r) APPEND(CHANGES && voters[leader_end(me)] == FOUNDERS, 15 - only(r), FOUNDERS)
#define ACCEPT(t, n) \
    :: d_step { \
        is_in(APPENDING, t) && (n <= ENTRIES) && takes_part(me) && may_accept(me, t, n) -> \
        accept(me, t, n) \
    }
#define ENTRY(n) \
    ACCEPT(1, n) ACCEPT(2, n) ACCEPT(3, n) :: d_step { may_commit(me, n) -> commit_to(me, n) }

/* The founders are alike, so replica 0 is the first candidate. A crash only takes choices away. */
proctype replica(byte me) {
    do
    :: d_step {
        is_in(ELECTING, next_term(me)) && (me == 0 || term[0] || losses || retired) &&
        may_campaign(me, next_term(me)) ->
        next = next_term(me);
        campaign(me, next)
    }
    VOTE(0) VOTE(1) VOTE(2) VOTE(3)
    :: d_step { may_lead_term(me, term[me]) -> lead_term(me, term[me]) }
    APPEND(true, voters[leader_end(me)], outgoing[leader_end(me)])
    APPEND(outgoing[leader_end(me)], voters[leader_end(me)], 0)
    SWAP(0) SWAP(1)
    ENTRY(1) ENTRY(2) ENTRY(3)
    :: d_step {
        is_in(OVER, term[me]) && losses < LOSSES && last[me] && may_lose_data(me) ->
        losses++;
        lose_data(me)
    }
#if RECOVERY
    :: d_step { has(remaining, me) && may_stop(me) -> stop(me); forget(me) }
    :: d_step { may_take_over(me, remaining) -> take_over() }
#endif
    od
}

init {
    d_step { count_sets(); voters[0] = FOUNDERS }
#if RECOVERY
    declare_one_gone();
#endif
    atomic { run replica(0); run replica(1); run replica(2); run replica(3) }
#if !RECOVERY
    do
    :: d_step { stage == APPENDING -> forget_term(0); stage = OVER }
    :: d_step { stage == OVER && current < TERMS -> current++; stage = ELECTING }
    :: d_step { stage == OVER -> check_best_survivor() }
#if ELECTIONS
    :: d_step { stage == OVER -> check_election_is_possible() }
#endif
    od
#endif
}
#endif
