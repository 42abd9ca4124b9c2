/* Multi-probe consistent hashing (Appleton & O'Reilly, "Multi-probe consistent hashing",
 * arXiv:1505.00062, 2015): a ring with one point per node. A key is looked up at several probes,
 * and belongs to the point that is closest to any of them, clockwise.
 *
 *   probe i of a key   rl_placer_rehash(its hash, i), i = 0 ... probes - 1
 *   distance           token - probe modulo 2**64
 *   owner              the smallest distance; ties go to the smallest token, then the first name
 *   replicas           the nodes by smallest distance to any probe, with the same tie-breaks
 *
 * A table gives the first point at or after each of 2**bits buckets. With 16 buckets per point,
 * one probe in 30 falls after the first point of its bucket. Those probes are set aside for the
 * ring's exact search.
 *
 * AVX2 filters with a second, smaller table. It holds how far the first two points are from the
 * start of each bucket, in *steps* of 1/2048 of a bucket. If these rough distances leave any doubt
 * about a key's closest point, the key takes the exact path: one or two in 100 with 21 probes.
 *
 * The caller owns every buffer and keeps all of it unchanged while anyone reads it. */
#ifndef RL_MULTIPROBE_H
#define RL_MULTIPROBE_H

#include "placer.h"
#include "ring.h"

#define RL_PROBES_MAX 1024

typedef struct rl_multiprobe {
    rl_placer placer;
    rl_ring ring;      /* its ids are positions; no slices */
    uint32_t probes;   /* Invariant: 1 <= probes <= RL_PROBES_MAX */
    uint64_t *firsts;  /* [2**ring.start_bits] the first token at or after each bucket, cyclically */
    uint32_t *steps;   /* [2**ring.start_bits] steps to that token in the low 16 bits, and to the
                          next in the high 16 bits; 65535 stands for that many or more.
                          Invariant: NULL unless rl_multiprobe_filters() */
} rl_multiprobe;

/* The start_bits that suit a ring of `count` points. */
uint32_t rl_multiprobe_bits(size_t count);

/* Whether such a ring is to have `steps`: the CPU has AVX2, and the filter decides most keys. */
int rl_multiprobe_filters(size_t count, uint32_t probes);

/* Sets up functions, `firsts` and `steps` over a ring that is built, and the fields set. */
void rl_multiprobe_init(rl_multiprobe *multi, uint32_t probes);

#endif
