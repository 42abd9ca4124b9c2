/* What Raft and Multi-Paxos share: majorities, retired ids, and the order of a forced recovery. */

#ifdef REPLAY
#define IDS 20
#define SETS 1048576
#else
#define IDS 4 /* three voters and a spare id */
#define SETS 16
#define FOUNDERS 7
#define SPARE 3
#endif
#include "common.pml"

hidden byte size[SETS];
#define is_majority(set, of) (2 * size[(set) & (of)] > size[of])

inline count_sets() {
    for (i : 1 .. SETS - 1) {
        size[i] = size[i >> 1] + (i & 1)
    }
}

/* A retired id takes no step. What it has sent before may still be counted. */
state number retired;
#define is_live(r) (!has(retired, r))

/* In a forced recovery, the operator declares some replicas gone. Each other replica stops when its
 * node gets the new map, which retires its id. Then one of them takes over under a new id, and so
 * founds a new group: another instance of the model. The old group must not go on beside that one,
 * even if a replica that was declared gone still runs.
 */
state byte is_taken_over;
hidden byte only_one_group_works;

#ifdef THE_SURVIVOR_DOES_NOT_WAIT
#define have_stopped(set) true
#else
#define have_stopped(set) (!((set) & ~retired))
#endif
#define may_take_over(r, remaining) \
    (!is_taken_over && has((remaining) & retired, r) && have_stopped(remaining))

#ifndef REPLAY
byte losses;
byte remaining; /* all replicas but one, which is declared gone and still runs */

inline declare_one_gone() {
    if
    :: remaining = 15 - only(0)
    :: remaining = 15 - only(1)
    :: remaining = 15 - only(2)
    :: remaining = 15 - only(3)
    fi
}
#endif
