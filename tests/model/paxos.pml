/* One Multi-Paxos group, with damage, retired ids, and changes of members that take effect later.
 *
 * The rules are those of Lamport's specification "Voting", for each slot. As in raft.pml, a step of
 * an acceptor happens when its write is durable, and what it has sent stays available. A ballot
 * stands for its proposer, which may know any chosen slot.
 */

#ifdef REPLAY
#define BALLOTS 255
#define SLOTS 16383
#endif
#include "group.pml"

/* A value is a command, or a change with its set of voters. 0 is no value. */
#define command(n) (2 * (n))
#define change(set) (2 * (set) + 1)
#define is_change(value) ((value) & 1)

#define at(ballot, slot) ((ballot) * (SLOTS + 1) + (slot))
state number proposal[(BALLOTS + 1) * (SLOTS + 1)];
state number acceptors[(BALLOTS + 1) * (SLOTS + 1)];
state number promise[IDS];

state number chosen[SLOTS + 1];
state number commit; /* all slots up to this one are chosen */
state number window; /* a change in slot s governs the slots from s + window on */
state number voters[2 * SLOTS + 2]; /* of each slot up to commit + window */
state number settled_at;            /* the slot from which the last change governs */
state number taken_over_at[BALLOTS + 1]; /* the last slot of each proposer at a takeover */

hidden byte one_value_is_chosen, is_safe;
hidden int witnesses;

inline found(founders, slots) {
    window = slots;
    for (i : 1 .. window) { voters[i] = founders }
}

#define may_promise(r, ballot) (is_live(r) && (ballot) > promise[r])
inline make_promise(r, ballot) {
    printf("%d promises ballot %d\n", r, ballot);
    promise[r] = ballot
}

/* A value is safe in a ballot if a majority has promised that ballot, and has accepted nothing
 * since an earlier ballot that proposed the value, or nothing at all. */
inline find_if_safe(ballot, slot, value) {
    witnesses = 0;
    for (i : 0 .. IDS - 1) { witnesses = witnesses | (promise[i] >= ballot -> only(i) : 0) }
    i = ballot - 1;
    do
    :: i > 0 && proposal[at(i, slot)] != value ->
        witnesses = witnesses & ~acceptors[at(i, slot)];
        i--
    :: else -> break
    od;
#ifdef ANY_VALUE_IS_SAFE
    is_safe = true
#else
    is_safe = is_majority(witnesses, voters[slot]) || chosen[slot] == value
#endif
}

#define may_propose(ballot, slot) (!proposal[at(ballot, slot)] && (slot) <= commit + window)
inline propose(ballot, slot, value) {
    printf("ballot %d proposes for slot %d the value %d\n", ballot, slot, value);
    proposal[at(ballot, slot)] = value
}

#define may_accept(r, ballot, slot, value) \
    (is_live(r) && (ballot) >= promise[r] && (value) && proposal[at(ballot, slot)] == (value))
inline accept(r, ballot, slot) {
    printf("%d accepts the value of ballot %d for slot %d\n", r, ballot, slot);
    promise[r] = ballot;
    acceptors[at(ballot, slot)] = acceptors[at(ballot, slot)] | only(r)
}

#define may_choose(ballot, slot) \
    ((slot) <= commit + 1 && is_majority(acceptors[at(ballot, slot)], voters[slot]))
inline choose(ballot, slot) {
    printf("ballot %d chooses slot %d\n", ballot, slot);
    check(only_one_group_works, !is_taken_over || slot <= taken_over_at[ballot]);
    if
    :: slot <= commit -> check(one_value_is_chosen, chosen[slot] == proposal[at(ballot, slot)])
    :: else ->
        commit = slot;
        chosen[slot] = proposal[at(ballot, slot)];
        /* A change is void while another one is pending. */
        if
        :: is_change(chosen[slot]) && settled_at <= slot ->
            settled_at = slot + window;
            voters[slot + window] = chosen[slot] >> 1;
#ifdef A_CHANGE_TAKES_EFFECT_AT_ONCE
            for (i : slot + 1 .. slot + window) { voters[i] = chosen[slot] >> 1 }
#endif
        :: else -> voters[slot + window] = voters[slot + window - 1]
        fi
    fi
}

/* The replica has lost some or all of its data. Its node finds that, and retires the id. */
#define may_lose_data(r) is_live(r)
inline lose_data(r) {
    printf("%d loses data\n", r);
#if defined(AN_ID_IS_REUSED)
    for (i : 0 .. at(BALLOTS, SLOTS)) { acceptors[i] = acceptors[i] & ~only(r) }
    promise[r] = 0
#elif defined(DAMAGE_IS_A_TORN_WRITE)
    i = at(BALLOTS, SLOTS);
    do
    :: i > 0 && !has(acceptors[i], r) -> i--
    :: else -> break
    od;
    acceptors[i] = acceptors[i] & ~only(r)
#else
    retired = retired | only(r)
#endif
}

#define may_stop(r) is_live(r)
inline stop(r) {
    printf("%d stops\n", r);
    retired = retired | only(r)
}

inline take_over() {
    printf("a survivor takes over\n");
    is_taken_over = true;
    for (i : 1 .. BALLOTS) {
        for (j : 1 .. SLOTS) { taken_over_at[i] = (proposal[at(i, j)] -> j : taken_over_at[i]) }
    }
    skip
}

#ifdef REPLAY
/* --- following a trace ------------------------------------------------------------------------ */

/* A replica that knows a slot only from a snapshot shows no value. */
#define may_learn(r, slot, value) \
    (is_live(r) && (slot) <= commit && (!(value) || chosen[slot] == (value)))

/* A replica still has its last accepted value, unless it has replaced that with the chosen one. */
inline find_if_kept(r, ballot, slot, value) {
    is_safe = true;
    for (i : ballot + 1 .. promise[r]) { is_safe = is_safe && !has(acceptors[at(i, slot)], r) }
    is_safe = is_safe || (value && chosen[slot] == value)
}

init {
    d_step {
        count_sets();
        for_each_step
        :: is_step(found) -> allow(!window); found(a, b)
        :: is_step(promise) -> allow(may_promise(a, b)); make_promise(a, b)
        :: is_step(propose) ->
            allow(is_live(a) && may_propose(b, c));
            find_if_safe(b, c, d);
            allow(is_safe);
            propose(b, c, d)
        :: is_step(accept) -> allow(may_accept(a, b, c, d)); accept(a, b, c)
        /* A leader may also have learned that the slot is chosen. */
        :: is_step(choose) ->
            if
            :: may_choose(b, c) -> choose(b, c)
            :: else
            fi;
            allow(may_learn(a, c, d))
        :: is_step(lose_data) -> allow(may_lose_data(a)); lose_data(a)
        :: is_step(stop) -> allow(may_stop(a)); stop(a)
        :: is_step(take_over) -> allow(may_take_over(a, b)); take_over()
        /* These change nothing. They compare what the code believes with the model's state. */
        :: is_step(learn) -> allow(may_learn(a, b, c))
        :: is_step(has_promise) -> allow(is_live(a) && promise[a] == b)
        :: is_step(has_value) -> find_if_kept(a, b, c, d); allow(is_safe)
        :: is_step(has_members) -> allow(voters[b] == c)
        end_of_steps
    }
}

#else
/* --- the search ------------------------------------------------------------------------------- */

hidden byte offer;

#define SWAP change(FOUNDERS - only(0) + only(SPARE))
#define PROMISE(ballot) \
    :: d_step { \
        ballot <= BALLOTS && (me != SPARE || settled_at) && may_promise(me, ballot) -> \
        make_promise(me, ballot) \
    }
#define ACCEPT(ballot, slot) \
    :: d_step { \
        ballot < BALLOTS && slot <= SLOTS && !has(acceptors[at(ballot, slot)], me) && \
        has(voters[slot], me) && may_accept(me, ballot, slot, proposal[at(ballot, slot)]) -> \
        accept(me, ballot, slot) \
    }
#define BALLOT(ballot) PROMISE(ballot) ACCEPT(ballot, 1) ACCEPT(ballot, 2) ACCEPT(ballot, 3)

proctype acceptor(byte me) {
    do
    BALLOT(1) BALLOT(2) BALLOT(3)
    :: d_step { losses < LOSSES && promise[me] && may_lose_data(me) -> losses++; lose_data(me) }
#if RECOVERY
    :: d_step { has(remaining, me) && may_stop(me) -> stop(me); promise[me] = 0 }
    :: d_step { may_take_over(me, remaining) -> take_over() }
#endif
    od
}

/* No later ballot asks who has accepted a value of the last one. So all who have promised that
 * ballot accept in one step, and the search does not remember them. */
hidden byte each;
inline accept_and_choose(slot) {
    for (each : 0 .. IDS - 1) {
        if
        :: is_live(each) && promise[each] == BALLOTS -> accept(each, BALLOTS, slot)
        :: else
        fi
    }
    if
    :: may_choose(BALLOTS, slot) -> choose(BALLOTS, slot)
    :: else
    fi;
    acceptors[at(BALLOTS, slot)] = 0
}

/* A proposer has a command of its own, or the change, or repeats what an earlier ballot proposed. */
#define PROPOSE(slot, value) \
    :: d_step { \
        slot <= SLOTS && (value) && may_propose(my_ballot, slot) -> \
        offer = value; \
        find_if_safe(my_ballot, slot, offer); \
        if :: is_safe -> propose(my_ballot, slot, offer) :: else fi \
    }
#define SLOT(slot) \
    PROPOSE(slot, command(my_ballot)) PROPOSE(slot, proposal[at(1, slot)]) \
    PROPOSE(slot, (my_ballot > 2 -> proposal[at(2, slot)] : 0)) \
    :: d_step { slot <= SLOTS && may_choose(my_ballot, slot) -> choose(my_ballot, slot) } \
    :: d_step { \
        slot <= SLOTS && my_ballot == BALLOTS && proposal[at(BALLOTS, slot)] -> \
        accept_and_choose(slot) \
    }

proctype proposer(byte my_ballot) {
    do
    PROPOSE(1, SWAP)
    SLOT(1) SLOT(2) SLOT(3)
    od
}

/* Nothing precedes the first ballot, so the founders have promised it from the start. */
init {
    d_step {
        count_sets();
        found(FOUNDERS, WINDOW);
        promise[0] = 1; promise[1] = 1; promise[2] = 1
    }
#if RECOVERY
    declare_one_gone();
#endif
    atomic {
        run acceptor(0); run acceptor(1); run acceptor(2); run acceptor(3);
        do
        :: _nr_pr - 1 - IDS < BALLOTS -> run proposer(_nr_pr - IDS)
        :: else -> break
        od
    }
}
#endif
