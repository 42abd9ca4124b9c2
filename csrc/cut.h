/* A table in pieces of MessagePack: the map of its keys, then the map of their expiries.
 * It allocates nothing and only reads the table, so any thread may run it. */
#ifndef RL_CUT_H
#define RL_CUT_H

#include "keyspace.h"

typedef struct rl_cut {
    rl_table table;
    rl_path keys, items;
    const rl_entry *key, *item; /* the next of each, or NULL */
    rl_kind kind;               /* of the collection that `item` is in */
    rl_node *meta;              /* the metadata that follow the entries of a stream, or NULL */
    int maps;                   /* how many were begun */
    /* What is left of the current pair: head and bytes of the key, and of the value. */
    const uint8_t *parts[4];
    size_t sizes[4];
    uint8_t heads[2][32];
} rl_cut;

/* The table is borrowed, and must not change.  The cut must not move. */
void rl_cut_begin(rl_cut *cut, rl_table table);

/* Writes the next bytes.  Returns how many: less than `room` only at the end. */
size_t rl_cut_read(rl_cut *cut, uint8_t *out, size_t room);

#endif
