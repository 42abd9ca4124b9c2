/* Three first nodes found a cluster, while their directories may be lost.
 *
 * A node that is admitted votes under the first replica ids of its name. raft.pml and paxos.pml
 * assume that an id never returns without its data, so no second disk may be admitted under it.
 * The admitted nodes then commit the first map in the map group, which those two models cover.
 * Until a node is admitted, any directory may be replaced, and no node may count as lost.
 *
 * A node knows a peer only from its last HELLO, which may be arbitrarily old.
 */

#define IDS 3
#include "common.pml"

#define NEW 1
#define MEMBER 2
#define LOST 3

/* The disks of a node are numbered from 1 to 3. A list has one disk or 0 for each node. */
#define disk_in(list, node) (((list) >> 2 * (node)) & 3)
#define entry(node, disk) ((disk) << 2 * (node))
#define ALL 7

/* What a directory holds. */
state byte disk[IDS], phase[IDS];
state byte seen[IDS];    /* the list of the first disk that it has recorded of each node */
state byte initial[IDS]; /* the list of the founders. A new node lists in memory who else is new. */

/* What the process of a new node has heard. Each of the last three is a set of nodes. */
#define from(node, peer) ((node) * IDS + (peer))
state byte heard_list[IDS * IDS];
state byte met[IDS]; /* the list of the disks in the last HELLO of each peer that is not lost */
state byte connected[IDS], members[IDS], confirming[IDS];

state byte admitted; /* the nodes whose present disk is admitted */
state byte used;     /* the names whose first ids may have counted, while a member is left */
state byte ever;     /* the names under which a disk was ever admitted */
hidden byte first_ids_stay_on_one_disk, no_node_is_lost_before_the_founding, founders;

/* A new node lists disks in its HELLO only once it has met all nodes. */
#define is_full(list) (disk_in(list, 0) && disk_in(list, 1) && disk_in(list, 2))
#define listed_by(node) \
    (phase[node] == MEMBER || (phase[node] == NEW && is_full(initial[node])) -> initial[node] : 0)

inline restart(node) {
    for (i : 0 .. IDS - 1) { heard_list[from(node, i)] = 0 }
    initial[node] = (phase[node] == NEW -> entry(node, disk[node]) : initial[node]);
    met[node] = 0;
    connected[node] = 0;
    members[node] = 0;
    confirming[node] = 0
}

inline start_empty(node) {
    printf("node %d starts with an empty directory\n", node);
    disk[node]++;
    phase[node] = NEW;
    seen[node] = entry(node, disk[node]);
    restart(node);
    admitted = admitted & ~only(node);
    used = (admitted -> used : 0)
}

/* Two members can form a quorum once each has recorded the disk of the other. */
#define accepts(node, peer) (has(admitted, node) && disk_in(seen[node], peer) == disk[peer])
inline note_quorums(node) {
    for (i : 0 .. IDS - 1) {
        if
        :: i != node && accepts(node, i) && accepts(i, node) -> used = used | only(node) | only(i)
        :: else
        fi
    }
    skip /* a d_step must not end with a loop */
}

#define put(set, id, is_in) set = (set & ~only(id)) | ((is_in) -> only(id) : 0)
#define set_disk(list, node, to) list = (list & ~entry(node, 3)) | entry(node, to)

#ifdef NEW_NODES_RECORD_DISKS
#define records(node) true
#else
#define records(node) (phase[node] != NEW)
#endif

/* A complete list of the founders shows that any other disk is not the first of its name. */
#define may_be_first(list, node, its_disk) (!is_full(list) || disk_in(list, node) == its_disk)

/* `your_disk` is the first disk that the peer has recorded of this node, or 0. */
inline hear(node, peer, its_disk, its_phase, its_list, your_disk) {
    printf("node %d hears node %d\n", node, peer);
    if
    :: records(node) && !disk_in(seen[node], peer) && its_phase != LOST &&
       (its_phase != NEW || phase[node] == NEW || may_be_first(initial[node], peer, its_disk)) ->
        seen[node] = seen[node] | entry(peer, its_disk)
    :: else
    fi;
    if
    :: phase[node] == NEW && your_disk && your_disk != disk[node] ->
        check(no_node_is_lost_before_the_founding, ever);
        phase[node] = LOST;
        initial[node] = 0;
        restart(node)
    :: else ->
        if
        :: phase[node] == NEW ->
            set_disk(initial[node], peer, (its_phase == NEW -> its_disk : 0));
            set_disk(met[node], peer, (its_phase != LOST -> its_disk : 0));
            heard_list[from(node, peer)] = its_list;
            put(connected[node], peer, its_phase != LOST);
            put(members[node], peer, its_phase == MEMBER);
            put(confirming[node], peer, its_phase == MEMBER && your_disk)
        :: else
        fi
    fi;
    note_quorums(node)
}

/* --- the four ways to be admitted ------------------------------------------------------------- */

#define next_of(node) (((node) + 1) % IDS)
#define last_of(node) (((node) + 2) % IDS)

#define agrees(node, peer) (heard_list[from(node, peer)] == initial[node])
#if defined(A_MAJORITY_FOUNDS)
#define all_agree(node) (connected[node] & ~members[node])
#elif defined(THE_LISTS_ARE_NOT_COMPARED)
#define all_agree(node) is_full(initial[node])
#else
#define all_agree(node) \
    (is_full(initial[node]) && agrees(node, next_of(node)) && agrees(node, last_of(node)))
#endif

#define lists(node, peer) \
    (has(members[node], peer) && disk_in(heard_list[from(node, peer)], node) == disk[node])
#define is_listed(node) (lists(node, next_of(node)) || lists(node, last_of(node)))

#define is_confirmed(node) (confirming[node] == ALL - only(node))

#define may_admit(node) \
    (phase[node] == NEW && (all_agree(node) || is_listed(node) || is_confirmed(node)))

/* With --new, the operator vouches that the name has never held data. If the node reaches no
 * member, the operator also vouches that the cluster has never been founded. A restore vouches for
 * the same, as each restore begins a cluster of its own. */
#ifdef NEW_VOUCHES_ONLY_FOR_ONE_NODE
#define is_vouched_for(node) (!has(ever, node))
#else
#define is_vouched_for(node) (!has(ever, node) && (members[node] || !ever))
#endif
#define may_admit_by_order(node) (phase[node] == NEW && connected[node] && is_vouched_for(node))

inline admit(node) {
    printf("node %d is admitted\n", node);
    check(first_ids_stay_on_one_disk, !has(used, node));
    if
    :: lists(node, next_of(node)) -> founders = heard_list[from(node, next_of(node))]
    :: lists(node, last_of(node)) -> founders = heard_list[from(node, last_of(node))]
    :: else -> founders = (all_agree(node) || !members[node] -> initial[node] : 0)
    fi;
    initial[node] = founders;
    seen[node] = entry(node, disk[node]);
    for (i : 0 .. IDS - 1) {
        if
        :: has(members[node], i) || may_be_first(founders, i, disk_in(met[node], i)) ->
            seen[node] = seen[node] | entry(i, disk_in(met[node], i))
        :: else
        fi
    }
    phase[node] = MEMBER;
    restart(node);
    admitted = admitted | only(node);
    ever = ever | only(node);
    note_quorums(node)
}

#ifdef REPLAY
/* --- following a trace ------------------------------------------------------------------------ */

init {
    d_step {
        for_each_step
        :: is_step(start_empty) -> allow(disk[a] < 3); start_empty(a)
        :: is_step(restart) -> allow(disk[a]); restart(a)
        :: is_step(hear) -> hear(a, b, c, d, e, f)
        :: is_step(admit) -> allow(may_admit(a)); admit(a)
        /* This changes nothing. It compares a HELLO that the code sends with the model's state. */
        :: is_step(say) ->
            allow(c == disk[a] && d == phase[a] && e == listed_by(a));
            /* A lost node replaces its records with those of the cluster map. */
            allow(f == disk_in(seen[a], b) || phase[a] == LOST)
        end_of_steps
    }
}

#else
/* --- the search ------------------------------------------------------------------------------- */

byte losses;
hidden byte hello;

#define HEAR(peer) \
    :: d_step { \
        me != peer && phase[me] != LOST -> \
        hello = listed_by(peer); \
        hear(me, peer, disk[peer], phase[peer], hello, disk_in(seen[peer], me)) \
    }

proctype first_node(byte me) {
    do
    HEAR(0) HEAR(1) HEAR(2)
    :: d_step { may_admit(me) || may_admit_by_order(me) -> admit(me) }
    :: d_step { phase[me] == NEW -> restart(me) }
    :: d_step { losses < LOSSES && disk[me] < 3 -> losses++; start_empty(me) }
    od
}

init {
    d_step { start_empty(0); start_empty(1); start_empty(2) }
    atomic { run first_node(0); run first_node(1); run first_node(2) }
}
#endif
