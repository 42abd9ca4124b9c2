/* The peers of one node remember its counters, while its disk may be put back to an image.
 *
 * raft.pml and paxos.pml assume that a node knows of its loss. This model shows when it does. Each
 * node has the same rules, and the two directions of a pair share nothing but a connection, so one
 * direction is enough.
 *
 * Each rise has a number of its own, which is also the time of its making. Only the properties read
 * `made` and `witnessed`. A clock that may be behind is switched on with CLOCK_JUMPS.
 */

#include "common.pml"

#ifdef ONE_COUNTER_FOR_ALL
#define of(peer) 0
#else
#define of(peer) (peer)
#endif

typedef Disk {
    byte own[PEERS]; /* the counter for each peer */
    byte last[PEERS]; /* the rise that it stands for */
    byte made;       /* the set of the rises that are in this disk's past */
    bool is_copy
}

Disk disk, memory, image[IMAGES];
byte image_count, now;
bool was_restored;

/* What each peer has heard: in its memory, and on its disk. */
byte heard[PEERS], witnessed[PEERS], saved_heard[PEERS], saved_witnessed[PEERS];
/* The sets of the peers that are connected, and of those whose number waits for a durable doubt. */
byte connected, behind;
/* The peers that run a release without counters. */
byte old;

hidden byte only_a_restored_node_is_doubted, an_image_is_noticed_by_its_witness;
hidden byte an_ended_doubt_stays_ended;
/* The peers for which a doubt has been raised and has ended, since the last restore. */
byte settled;

inline copy(from, to) {
    for (i : 0 .. PEERS - 1) { to.own[i] = from.own[i]; to.last[i] = from.last[i] }
    to.made = from.made;
    to.is_copy = from.is_copy
}

inline restart() {
    copy(disk, memory);
    connected = 0;
    behind = 0
}

inline rise(peer) {
    now++;
    printf("the counter for peer %d rises at time %d\n", peer, now);
    memory.own[of(peer)]++;
#ifndef THE_COUNTER_IGNORES_THE_CLOCK
    if
    :: memory.own[of(peer)] = (now > memory.own[of(peer)] -> now : memory.own[of(peer)])
#ifdef CLOCK_JUMPS
    :: skip
#endif
    fi;
#endif
    memory.last[peer] = now;
    memory.made = memory.made | only(now)
}

#ifdef A_COUNTER_IS_SENT_BEFORE_ITS_SYNC
#define sent memory
#else
#define sent disk
#endif

inline hear(peer) {
    if
    :: sent.own[of(peer)] > heard[peer] ->
        heard[peer] = sent.own[of(peer)];
        witnessed[peer] = sent.last[peer]
    :: else
    fi
}

#define has_heard_later(peer) (witnessed[peer] && !has(memory.made, witnessed[peer]))

inline connect(peer) {
    printf("the node meets peer %d\n", peer);
    connected = connected | only(peer);
    if
    :: heard[peer] > memory.own[of(peer)] ->
        check(only_a_restored_node_is_doubted, was_restored);
        check(an_ended_doubt_stays_ended, !has(settled, peer));
        memory.is_copy = true;
        behind = behind | only(peer)
    :: else
    fi;
#ifndef CLOCK_JUMPS
    check(an_image_is_noticed_by_its_witness, memory.is_copy || !has_heard_later(peer));
#endif
    hear(peer)
}

inline adopt(peer) {
    printf("the node adopts the number of peer %d\n", peer);
#ifndef THE_DOUBT_IS_NOT_SYNCED_FIRST
    disk.is_copy = true;
#endif
#ifndef THE_NUMBER_IS_NOT_ADOPTED
    memory.own[of(peer)] = (heard[peer] > memory.own[of(peer)] -> heard[peer] : memory.own[of(peer)]);
    memory.last[peer] = witnessed[peer];
#endif
    behind = behind & ~only(peer)
}

inline save() {
    printf("the node saves its counters\n");
    for (i : 0 .. PEERS - 1) { disk.own[i] = memory.own[i]; disk.last[i] = memory.last[i] }
    disk.made = disk.made | memory.made
}

/* The node has all that its groups have committed, so no rise until now is later than its data. */
inline catch_up() {
    printf("the node catches up\n");
    memory.made = only(now + 1) - 1;
    save();
    memory.is_copy = false;
    disk.is_copy = false;
    settled = settled | connected
}

#ifdef A_COUNTER_RISES_WITHOUT_ITS_PEER
#define may_rise(peer) (now < RISES && !has(behind, peer))
#else
#define may_rise(peer) (now < RISES && has(connected & ~behind, peer))
#endif

inline step_with(peer) {
    if
    :: !has(connected | old, peer) -> connect(peer)
    :: has(connected, peer) -> connected = connected & ~only(peer)
    :: has(behind, peer) -> adopt(peer)
    :: may_rise(peer) -> rise(peer)
    :: has(connected, peer) -> printf("peer %d hears the counter\n", peer); hear(peer)
    :: saved_heard[peer] != heard[peer] ->
        printf("peer %d saves its memory\n", peer);
        saved_heard[peer] = heard[peer];
        saved_witnessed[peer] = witnessed[peer]
    :: printf("peer %d restarts, with either release\n", peer);
        heard[peer] = saved_heard[peer];
        witnessed[peer] = saved_witnessed[peer];
        connected = connected & ~only(peer);
        if
        :: old = old | only(peer)
        :: old = old & ~only(peer)
        fi
    fi
}

inline restore(which) {
    printf("the disk is put back to image %d\n", which);
    copy(image[which], disk);
    was_restored = true;
    settled = 0;
    restart()
}

active proctype world() {
    do
    :: atomic {
        if
        :: step_with(0)
#if PEERS > 1
        :: step_with(1)
#endif
        :: save()
        :: memory.is_copy && !behind -> catch_up()
        :: printf("the node loses power\n"); restart()
        :: image_count < IMAGES ->
            printf("image %d is made\n", image_count);
            copy(disk, image[image_count]);
            image_count++
        :: image_count > 0 -> restore(0)
#if IMAGES > 1
        :: image_count > 1 -> restore(1)
#endif
        fi
    }
    od
}
